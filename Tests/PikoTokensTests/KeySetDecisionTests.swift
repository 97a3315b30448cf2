// SPDX-License-Identifier: MIT
// Key sets: when they are read again, and their location. No sockets, no clock.

import PikoCore
import TestSupport
import Testing

@testable import PikoTokens

@Suite(.blocking) struct KeySetDecisionTests {
    @Test("key set: it is read at the start and again when it is old")
    func age() {
        var refresh = KeySetRefresh(age: 60_000)
        #expect(refresh.handle(.started, now: 0) == [.read])
        #expect(refresh.handle(.read, now: 5) == [.wait(60_000), .settle])
        #expect(refresh.handle(.due, now: 60_005) == [.read])
        var usual = KeySetRefresh(age: 0)
        _ = usual.handle(.started, now: 0)
        #expect(usual.handle(.read, now: 0) == [.wait(KeySetRefresh.usualAge), .settle])
    }

    @Test("key set: unknown keys cause at most one read in ten seconds")
    func unknownKey() {
        var refresh = KeySetRefresh(age: 60_000)
        _ = refresh.handle(.started, now: 0)
        #expect(refresh.handle(.unknownKey, now: 1) == [], "a read is under way: its end settles")
        _ = refresh.handle(.read, now: 2)
        #expect(refresh.handle(.unknownKey, now: 3) == [.read])
        _ = refresh.handle(.read, now: 4)
        #expect(refresh.handle(.unknownKey, now: 10_002) == [.settle])
        #expect(refresh.handle(.unknownKey, now: 10_003) == [.read])
    }

    @Test("key set: a failed read is repeated soon")
    func failure() {
        var refresh = KeySetRefresh(age: 3_600_000)
        _ = refresh.handle(.started, now: 0)
        #expect(refresh.handle(.failed, now: 100) == [.wait(10_000), .settle])
        #expect(refresh.handle(.due, now: 10_100) == [.read])
        #expect(refresh.handle(.due, now: 10_101) == [], "one read at a time")
    }

    @Test("key set: a file that has changed is read at once")
    func changed() {
        var refresh = KeySetRefresh(age: 60_000)
        _ = refresh.handle(.started, now: 0)
        _ = refresh.handle(.read, now: 0)
        #expect(refresh.handle(.changed, now: 1) == [.read])
    }

    @Test("key set: a change during a read causes one more read before pending requests are answered")
    func changedMeanwhile() {
        for end in [KeySetRefresh.Event.read, .failed] {
            var refresh = KeySetRefresh(age: 60_000)
            _ = refresh.handle(.started, now: 0)
            #expect(refresh.handle(.changed, now: 1) == [] && refresh.handle(.changed, now: 2) == [])
            #expect(refresh.handle(end, now: 3) == [.read])
            #expect(refresh.handle(.unknownKey, now: 4) == [])
            #expect(refresh.handle(.read, now: 5) == [.wait(60_000), .settle])
        }
    }

    @Test("key set: valid locations")
    func place() throws {
        #expect(KeySetLocation("file:///etc/a%20b.json") == .file(path: "/etc/a b.json"))
        #expect(KeySetLocation("file://localhost/k") == .file(path: "/k"))
        let url = ConfiguredURL(host: "idp", port: 8080)
        #expect(KeySetLocation("http://idp:8080/keys/?p=1&q=2") == .page(url, target: "/keys/?p=1&q=2"))
        #expect(KeySetLocation("http://idp:8080") == .page(url, target: "/"))
        #expect(KeySetLocation("http://idp:8080?p=1") == .page(url, target: "/?p=1"))
        #expect(
            KeySetLocation("https://idp/k")
                == .page(ConfiguredURL(scheme: .https, host: "idp", port: 443), target: "/k"))
    }

    @Test(
        "key set: invalid locations",
        arguments: [
            "", "keys.json", "/keys.json", "ftp://h/k", "file://other/k", "file://", "file:///a%00b", "http://",
            "http:///k", "http://u@h/k",
            "http://h/k#f", "http://h/a b", "ws://h/k",
        ])
    func noPlace(_ text: String) { #expect(KeySetLocation(text) == nil) }
}
