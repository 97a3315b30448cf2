// SPDX-License-Identifier: MIT
// The checks between the selection of a tunnel and its new stream. Pure.

/// What a tunnel's loop knows about it, as far as it concerns one request.
public struct StreamAdmission: Sendable {
    public let isSilent: Bool
    /// The agent's own `allow` list.
    public var allowsClient: Bool = true
    /// The client of a network listener has no token or login. A rule can change after the agent has connected.
    public var lacksCredentials: Bool = false
    public let isDisabled: Bool
    public let isRestarting: Bool
    public var isTenantFull: Bool = false

    @inlinable
    public init(_ condition: borrowing TunnelCondition) {
        isSilent = condition.isSilent
        isDisabled = condition.isDisabled
        isRestarting = condition.isRestarting
    }

    /// Why the request gets no stream; nil if it gets one.
    /// - Parameter isResuming: the session has its connection to the service already, and has been counted.
    @inlinable
    public func refusal(isResuming: Bool) -> ProxyError? {
        if isSilent { return .noUpstreams }
        if !allowsClient { return .refusedByPolicy }
        if lacksCredentials { return .anonymous }
        if isDisabled { return .disabled }
        if isResuming { return nil }
        if isRestarting { return .restarting }
        return isTenantFull ? .tenantLimit : nil
    }
}
