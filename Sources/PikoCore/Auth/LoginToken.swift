// SPDX-License-Identifier: MIT
// What every node knows about logins, even without single sign-on: it must not mistake one for a JWT, and it keeps the
// logouts of its peers.

public enum LoginToken {
    /// Starts the login of a program, which is sent like a token.
    public static let prefix = "login_"
    /// How long a login is valid: a working day.
    public static let lifetime: TimeAmount = .hours(12)

    /// Whether a program has sent a login instead of a token.
    public static func isLogin(_ token: UnsafeRawBufferPointer) -> Bool { token.starts(with: prefix.utf8) }
}
