// SPDX-License-Identifier: MIT
// The node's table of sites, shared by all loops. The registry of tunnels and the view of the cluster keep it up to
// date. The lock is held for one lookup or change.

import PikoCore
import Synchronization

/// Resolves host names and endpoints to `Site` values. Any thread.
public final class SiteRegistry: Sendable {
    private let table = Mutex(SiteTable())
    private let areNamesRead = Atomic(false)
    /// A copy of `SiteTable.version`, which can be read without the lock.
    private let version = Atomic<UInt64>(0)

    /// A result of `SiteTable.resolveSite`.
    private struct Resolution {
        let names: RequestRoutingHeaders.OwnedCopy
        let version: UInt64
        let sites: SiteTable.Candidates
    }

    /// The most recently resolved sites with many routes, oldest first.
    private let largeSites = Mutex<[Resolution]>([])
    private let hasLargeSites = Atomic(false)
    private static let maxLargeSites = 64

    public init() {}

    /// Whether a site that was resolved earlier is still the one for these names.
    func isCurrent(_ site: Site, for names: RequestRoutingHeaders) -> Bool {
        site.isValid(for: names, version: version.load(ordering: .relaxed))
    }

    /// The site that a request is for.
    /// - Parameter keepsHostName: whether the endpoint with exactly this name is served, or still holds its host name.
    func site(of names: RequestRoutingHeaders, keepsHostName: (String) -> Bool) -> Site {
        let found = cachedSites(of: names) ?? resolveSites(of: names)
        if let holder = found.offlineHolder, keepsHostName(holder.endpoint) { return holder }
        guard let other = found.otherwise, !keepsHostName(found.exact.endpoint) else { return found.exact }
        return other
    }

    private func cachedSites(of names: RequestRoutingHeaders) -> SiteTable.Candidates? {
        guard hasLargeSites.load(ordering: .relaxed) else { return nil }
        let version = version.load(ordering: .relaxed)
        return largeSites.withLock { $0 }.first { $0.version == version && $0.names.isSame(as: names) }?.sites
    }

    private func resolveSites(of names: RequestRoutingHeaders) -> SiteTable.Candidates {
        let (sites, version) = table.withLock { ($0.resolveSite(of: names), $0.version) }
        guard sites.exact.isLarge || sites.otherwise?.isLarge == true else { return sites }

        let new = Resolution(names: RequestRoutingHeaders.OwnedCopy(names), version: version, sites: sites)
        largeSites.withLock { $0 = $0.filter { $0.version == version }.suffix(Self.maxLargeSites - 1) + [new] }
        hasLargeSites.store(true, ordering: .relaxed)
        return sites
    }

    /// The site of an endpoint that a path or a public port names exactly.
    func site(serving endpoint: String, at named: Site = .none) -> Site {
        table.withLock { $0.site(serving: endpoint, at: named) }
    }

    /// The routes below an endpoint or a route.
    func routes(of endpoint: String) -> [String] { table.withLock { $0.routes(of: endpoint) } }

    /// All spellings of an endpoint or route: agents may write the endpoint in different letter case.
    func caseVariants(of endpoint: String) -> [String] { table.withLock { $0.caseVariants(of: endpoint) } }

    func servedHolder(of label: String) -> String? { table.withLock { $0.servedHolder(of: label) } }

    func updateTable(_ body: (inout SiteTable) -> Void) {
        table.withLock {
            body(&$0)
            areNamesRead.store($0.readsServerNames, ordering: .relaxed)
            version.store($0.version, ordering: .relaxed)
        }
    }

    /// Whether any path route has an agent of its own.
    var hasPathRoutes: Bool { table.withLock { $0.hasRoutes } }

    /// Whether the node must read a client's SNI before it decides to terminate TLS.
    var readsServerNames: Bool { areNamesRead.load(ordering: .relaxed) }

    /// Whether the endpoint uses TLS passthrough. While it is offline, the setting of its last agent applies.
    func usesTLSPassthrough(to endpoint: String, isServed: (String) -> Bool = { _ in true }) -> Bool {
        guard readsServerNames else { return false }
        let (passes, passedLast) = table.withLock {
            ($0.usesTLSPassthrough(endpoint: endpoint), $0.lastAgentUsedTLSPassthrough(endpoint: endpoint))
        }
        return passes || passedLast && !isServed(endpoint)
    }

    /// Whether the TLS clients of a site pass through to a service that has its own certificate.
    func usesTLSPassthrough(at site: Site) -> Bool {
        readsServerNames && table.withLock { $0.usesTLSPassthrough(at: site) }
    }

    /// Returns the host's site if this node must not terminate its TLS; otherwise nil. That applies to a service with
    /// TLS passthrough. It also applies to an offline endpoint whose last agent used passthrough, and to an offline
    /// custom domain for which the node has no certificate.
    func passthroughSite(
        of host: String, isServed: (String) -> Bool, keepsHostName: (String) -> Bool, hasCertificate: (String) -> Bool
    ) -> Site? {
        guard !table.withLock({ $0.isServerDomain(host) }) else { return nil }
        let site = Array(host.utf8).withUnsafeBytes {
            self.site(of: RequestRoutingHeaders(host: $0, endpoint: nil), keepsHostName: keepsHostName)
        }

        if usesTLSPassthrough(at: site) { return site }
        let passedLast: Bool = table.withLock { $0.lastAgentUsedTLSPassthrough(at: site) }
        guard passedLast || site.isConfigured, !isServed(site.endpoint) else { return nil }
        return passedLast || !hasCertificate(host) ? site : nil
    }

    /// Whether a custom domain in `hosts` leads to the endpoint.
    func hasCustomDomain(_ endpoint: String) -> Bool { table.withLock { $0.hasCustomDomain(endpoint) } }

    /// The endpoints that a host name can resolve to.
    func endpoints(of host: String) -> [String] { table.withLock { $0.endpoints(of: host) } }
}
