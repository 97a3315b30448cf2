// SPDX-License-Identifier: MIT
// The Events that report warnings about Services.

import Foundation
import Testing

@testable import PikoKubernetes

struct ServiceEventTests {
    @Test func replicasOfAllReleasesGiveAnEventTheSameName() throws {
        let json = #"{"metadata": {"name": "shop", "namespace": "default", "uid": "u1"}, "spec": {}}"#
        let service = try JSONDecoder().decode(KubernetesService.self, from: Data(json.utf8))
        #expect(ServiceWatchState.ServiceWarning(service: service, text: "no port").id == "shop.2a2437b4181900f5")
    }
}
