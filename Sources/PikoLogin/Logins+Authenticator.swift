// SPDX-License-Identifier: MIT
// What the server asks about logins. Any thread.

import PikoControl
import PikoCore
import PikoTokens

extension Logins: Authenticator {
    func identity(ofCookie cookie: UnsafeRawBufferPointer, at place: String) -> Identity? {
        identity(cookie, at: place)
    }

    func redirect(_ head: RequestHead, at site: Site, insteadOf cookie: UnsafeRawBufferPointer?, _ names: LoginNames)
        -> ErrorResponse?
    {
        let answers = LoginAnswers(logins: self, names: names)
        return answers.redirect(to: head, at: site, insteadOf: cookie) ?? answers.redirect(to: head, at: site)
    }

    func beginDashboardLogin(_ names: LoginNames) -> (url: String, verifier: String) {
        let verifier = RandomText.make() + RandomText.make()
        let query: QueryFields = ["challenge": Self.challenge(of: verifier.utf8), "for": "dashboard"]
        return (query.added(to: names.url(of: .program)), verifier)
    }

    func finishDashboardLogin(proof: UnsafeRawBufferPointer) -> [(String, JSONValue)]? {
        identity(bringing: proof).map(fields(forProgram:))
    }
}
