// SPDX-License-Identifier: MIT
// Where the redirect of a key set may lead.

import PikoCore
import Testing

@Suite struct KeySetRedirectTests {
    @Test(
        "a redirect is resolved against the URL, and never leads to less protection",
        arguments: [
            ("https://a.example/x/y?q", "https://b.example/k#f", "https://b.example/k"),
            ("https://a.example:8443/x/y?q", "/k?next=http://c", "https://a.example:8443/k?next=http://c"),
            ("https://a.example/x/y?q=/", "k", "https://a.example/x/k"),
            ("https://a.example/x/y?q", "?r", "https://a.example/x/y?r"),
            ("https://a.example/", "//b.example/k", "https://b.example/k"),
            ("http://localhost/", "https://b.example/k", "https://b.example/k"),
            ("http://localhost/", "http://127.0.0.1:81/k", "http://127.0.0.1:81/k"),
            ("http://a.example/", "http://b.example/k", "http://b.example/k"),
            ("https://a.example/", "http://a.example/k", ""), ("https://a.example/", "HTTP://localhost/k", ""),
            ("http://localhost/", "http://b.example/k", ""), ("http://localhost/", "file:///keys", ""),
        ])
    func redirect(from url: String, location: String, to expected: String) throws {
        #expect(try #require(KeySetLocation(url)).following(redirect: location) == KeySetLocation(expected))
    }
}
