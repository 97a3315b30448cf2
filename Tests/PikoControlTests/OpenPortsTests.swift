// SPDX-License-Identifier: MIT
// Which ports a server warns about.

import PikoCore
import Testing

@testable import PikoCluster
@testable import PikoControl

struct OpenPortsTests {
    private func keys(_ hosts: [String], _ change: (inout ServerConfiguration) -> Void = { _ in }) -> [String] {
        var configuration = ServerConfiguration()
        change(&configuration)
        return OpenPorts.ports(of: configuration, publicHosts: hosts).map(\.key)
    }

    @Test("the warning names each unprotected port on a public address and the key that protects it")
    func open() {
        #expect(keys([]) == [])
        #expect(keys(["8.8.4.4"]) == ["proxy.auth", "upstream.auth", "admin.auth"])
        #expect(keys(["8.8.4.4"]) { $0.cluster.join = ["other"] }.contains("cluster.gossip.keys"))
        #expect(keys([]) { $0.admin.bindAddr = HostPort(host: "8.8.4.4", port: 8002) } == ["admin.auth"])
        #expect(keys(["8.8.4.4"]) { $0.proxy.auth.hmacSecretKey = "s" } == ["upstream.auth", "admin.auth"])
        #expect(keys(["8.8.4.4"]) { $0.upstream.tls.clientCAs = "ca.pem" } == ["proxy.auth", "admin.auth"])
    }

    @Test(
        "addresses of private networks are not public",
        arguments: [
            "127.0.0.1", "10.1.2.3", "192.168.1.1", "172.20.0.1", "169.254.1.1", "::1", "fe80::1", "fd00::1", "piko",
        ])
    func privateHosts(_ host: String) { #expect(!MachineAddress.isPublic(host)) }
}
