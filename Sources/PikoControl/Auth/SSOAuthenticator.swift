// SPDX-License-Identifier: MIT
// The hook for single sign-on: it turns a cookie or a login into an identity. Without one, no request has an identity,
// so a rule that needs a login denies all requests. Any thread.

import PikoCluster
import PikoCore

package protocol SSOAuthenticator: AnyObject, Sendable {
    /// Returns the user that a browser's login cookie identifies; nil if the cookie is not valid for this host name.
    /// - Parameter place: the first label of the host name.
    func identity(ofCookie cookie: UnsafeRawBufferPointer, at place: String) -> SSOIdentity?
    /// The user of a command such as `piko forward`, which sends its login as a bearer token; nil if it is invalid.
    func identity(ofProgram login: UnsafeRawBufferPointer) -> SSOIdentity?

    /// Returns the redirect to the login page; nil if this host name does not support logins.
    /// - Parameter cookie: the cookie that this node has rejected, if any.
    func loginRedirect(
        for head: RequestHead, at site: Site, rejectedCookie cookie: UnsafeRawBufferPointer?, names: LoginHostClassifier
    )
        -> LocalResponse?

    /// The page at which an operator allows the dashboard to log in, and the PKCE verifier for the resulting code.
    func beginDashboardLogin(_ names: LoginHostClassifier) -> (url: String, verifier: String)
    /// Exchanges a verifier and its code for the JSON fields of a login; nil if the code is invalid or was used before.
    func finishDashboardLogin(proof: UnsafeRawBufferPointer) -> [(String, JSONValue)]?
}

/// Stores the SSO logouts of the cluster. The server owns this store, because it checks open connections against it.
package protocol LogoutStore: Sendable {
    func hasLoggedOut(_ identity: SSOIdentity) -> Bool
    /// When the user last logged out; `.epoch` for never.
    func lastLogout(of subject: String) -> WallTime
    /// Ends the user's logins that began at or before `time`. The record of the logout expires at `end`.
    func logOut(_ subject: String, at time: WallTime, until end: WallTime) throws(TableWriteError)
    /// Why a restart of all nodes would undo a logout; nil if it would not, or with `insecure`.
    var storageFault: String? { get }
}
