// SPDX-License-Identifier: MIT
// Which tokens get a warning before they expire, and from when. Pure.

public enum TokenExpiryWarning {
    /// How long before its expiry a token gets the warning.
    public static let period: TimeAmount = .days(7)
    /// Tokens with a shorter lifetime are presumably renewed automatically, so they get no warning.
    public static let minLifetime: TimeAmount = .days(14)
    /// The lifetime of a token without `iat` is unknown. It counts as long if more than this was left at first sight.
    private static let minRemainder: TimeAmount = .hours(25)

    /// Returns `.distantFuture` if the token gets no warning.
    public static func start(expiry: WallTime, issuedAt: WallTime?, firstSeen: WallTime) -> WallTime {
        guard expiry < .distantFuture else { return .distantFuture }
        let isLongLived = issuedAt.map { expiry - $0 > minLifetime } ?? (expiry - firstSeen > minRemainder)
        return isLongLived ? expiry - period : .distantFuture
    }
}
