// SPDX-License-Identifier: MIT
// Memory and processors of a process in a control group. The test provides the files.

import Testing

@testable import PikoRuntime

@Suite struct SystemLimitsTests {
    private let machine = SystemLimits(memory: 8 << 30, processors: 64)

    private func limits(_ files: [String: String]) -> SystemLimits { machine.inControlGroup { files[$0] } }

    @Test("without control groups, the machine's limits apply")
    func none() {
        #expect(limits([:]) == machine)
    }

    @Test("a container with cgroup v2 sees its limits at the root")
    func version2() {
        let found = limits([
            "/proc/self/cgroup": "0::/\n", "/sys/fs/cgroup/memory.max": "67108864\n",
            "/sys/fs/cgroup/cpu.max": "10000 100000\n",
        ])
        #expect(found == SystemLimits(memory: 64 << 20, processors: 1))
    }

    @Test("a service with cgroup v2 has the lowest limit of all groups around it")
    func nested() {
        let found = limits([
            "/proc/self/cgroup": "0::/system.slice/piko.service\n",
            "/sys/fs/cgroup/system.slice/piko.service/memory.max": "max\n",
            "/sys/fs/cgroup/system.slice/piko.service/cpu.max": "max 100000\n",
            "/sys/fs/cgroup/system.slice/memory.max": "1073741824\n",
            "/sys/fs/cgroup/system.slice/cpu.max": "250000 100000\n",
        ])
        #expect(found == SystemLimits(memory: 1 << 30, processors: 3))
    }

    @Test("a container with cgroup v1 sees its limits at the root, though its path names the host's group")
    func version1() {
        let found = limits([
            "/proc/self/cgroup": "5:memory:/docker/abc\n3:cpu,cpuacct:/docker/abc\n0::/docker/abc\n",
            "/sys/fs/cgroup/memory/memory.limit_in_bytes": "134217728\n",
            "/sys/fs/cgroup/cpu/cpu.cfs_quota_us": "200000\n", "/sys/fs/cgroup/cpu/cpu.cfs_period_us": "100000\n",
        ])
        #expect(found == SystemLimits(memory: 128 << 20, processors: 2))
    }

    @Test("cgroup v1 without limits changes nothing")
    func unlimited() {
        let found = limits([
            "/proc/self/cgroup": "5:memory:/\n3:cpu,cpuacct:/\n",
            "/sys/fs/cgroup/memory/memory.limit_in_bytes": "9223372036854771712\n",
            "/sys/fs/cgroup/cpu/cpu.cfs_quota_us": "-1\n", "/sys/fs/cgroup/cpu/cpu.cfs_period_us": "100000\n",
        ])
        #expect(found == machine)
    }
}
