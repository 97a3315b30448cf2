// SPDX-License-Identifier: MIT
// Selection of a node for endpoints that need a feature which some peers lack.

import Foundation
import PikoCore
import Synchronization
import Testing

@testable import PikoCluster

struct ReservedEndpointTests {
    /// Each selection once wrapped the predicate in another thunk, until the stack of a busy node overflowed.
    @Test func theStackDoesNotGrowWithTheNumberOfSelections() {
        let depths = Mutex<[Int]>([])
        let cluster = Cluster(localID: "a")
        cluster.require(["tenants"]) { endpoint in
            let depth = Thread.callStackReturnAddresses.count
            depths.withLock { $0.append(depth) }
            return endpoint == "acme-app"
        }
        cluster.apply(.added(id: "b"))
        cluster.apply(.proxyAddress(id: "b", "10.0.0.2:8000"))
        cluster.apply(.adminAddress(id: "b", "10.0.0.2:8002"))
        for endpoint in ["acme-app", "shop"] { cluster.apply(.endpoint(id: "b", endpoint: endpoint, listeners: 1)) }

        #expect(cluster.select(endpoint: "acme-app") == nil)
        depths.withLock { $0 = [] }
        let nodes = (0..<10).map { _ in cluster.select(endpoint: "shop")?.id }
        #expect(Set(nodes) == ["b"])
        #expect(depths.withLock { Set($0).count } == 1)
    }
}
