// SPDX-License-Identifier: MIT
// How a feature adds a policy to the proxy port. It names a stage, and PolicyList.swift says where that stage is.

import PikoCore
import PikoEngine

/// A named position in the list of policies.
enum PolicyStage: CaseIterable, Sendable {
    /// Challenges of a certificate authority. Before the redirect to HTTPS, because they arrive without TLS.
    case challenge
    /// The pages of single sign-on. Before access control, because their users are not authenticated yet.
    case login
}

/// What a policy of a feature is made from. Loop-confined.
struct PolicyContext {
    let configuration: ServerConfiguration
    let permissions: Permissions
    /// The worker loop that will run the policy.
    let loop: EventLoop
    let refusals: Refusals
}

/// A policy of a feature. Those of one stage run in the order of the list of features.
struct PolicyHook: Sendable {
    let stage: PolicyStage
    let make: @Sendable (PolicyContext) -> (any Policy)?

    /// - Parameter make: runs on each worker loop, at the start and after each reload. nil adds no policy.
    init(at stage: PolicyStage, _ make: @escaping @Sendable (PolicyContext) -> (any Policy)?) {
        self.stage = stage
        self.make = make
    }
}
