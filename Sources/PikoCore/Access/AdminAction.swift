// SPDX-License-Identifier: MIT
// What requests to the admin port do, and which tokens may do it. Pure.

public enum AdminAction: Sendable {
    case read
    /// Revoke or restore a name, swap two devices, release a route, or dismiss a node.
    case order
    /// Revoke or restore a tenant, or revoke one of its recorded tokens.
    case revokeTenant
    /// Add, change or remove a tenant.
    case changeTenants
    /// Let a new secret vouch for the tenants' tokens.
    case keepTokens

    /// Why an operator may not do this; nil if it is allowed. A token without a scope may do everything except change
    /// tenants, as in releases without scopes.
    public func denialMessage(for grant: TokenGrant) -> String? {
        if grant.identity != nil { return nil }
        switch (self, grant.scope) {
        case (.read, _), (.order, nil), (.revokeTenant, nil), (.revokeTenant, .tenants), (.changeTenants, .tenants):
            return nil
        case (_, .all): return nil
        case (.keepTokens, _): return "keeping tokens needs the scope all"
        case (.changeTenants, _):
            return "changing tenants needs single sign-on (SSO) with admin.allow, "
                + "or 'piko token admin --scope tenants'"
        case (_, .tenants): return "the scope tenants changes only existing tenants, and revokes their recorded tokens"
        case (_, .read): return "the scope read changes nothing"
        }
    }
}
