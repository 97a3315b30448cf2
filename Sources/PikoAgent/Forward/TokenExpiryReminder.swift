// SPDX-License-Identifier: MIT
// Warns in the last week of a forward's token: at the start, and then once a day. Control loop only.

import PikoClient
import PikoCore
import PikoEngine
import PikoRuntime

final class TokenExpiryReminder {
    /// Far less than a day, because timers stand still while a laptop sleeps.
    private static let checkInterval: TimeAmount = .minutes(10)

    private let log: Log
    private let isSaved: Bool
    private var timer: Timer?
    private var next: (expiry: WallTime, warning: WallTime)?

    init(_ connect: ForwardConnectConfiguration, loops: LoopGroup<ForwardLoop>, log: Log, on loop: EventLoop) {
        self.log = log
        isSaved = !connect.loginFile.isEmpty
        timer = Timer(on: loop) { [unowned self] in
            LoopQuery.start(from: loops, to: loop) {
                $0.status.connect
            } completion: { [weak self] settings in
                if let connect = settings.first { self?.check(UnverifiedToken(of: connect)) }
            }
        }
        check(UnverifiedToken(of: connect))
    }

    func stop() { timer = nil }

    private func check(_ token: UnverifiedToken) {
        timer?.arm(Self.checkInterval)
        let now = WallTime.now
        guard let expiry = token.expiry, now < expiry else { return }
        if next?.expiry != expiry {
            next = (expiry, TokenExpiryWarning.start(expiry: expiry, issuedAt: token.issuedAt, firstSeen: now))
        }
        guard let warning = next?.warning, now >= warning else { return }

        next = (expiry, now + .days(1))
        log.warn("token expires soon") {
            $0.add("expires", ISO8601.format(expiry))
            let save: String = isSaved ? ", and save it with 'piko login --connect.token-file FILE'" : ""
            $0.add("hint", "get a new token with the same name from the server's operator\(save)")
        }
    }
}
