// SPDX-License-Identifier: MIT
// Memory and processors of a process in a control group. The test provides the files, below a temporary folder.
#include <limits.h>
#include <sys/stat.h>

#include "check.h"
#include "system/system.h"

#define MACHINE_MEMORY (8ULL << 30)
enum { MACHINE_PROCESSORS = 64 };

// Writes a file, and the folders that lead to it.
static void write_file(char *path, const char *text) {
    for (char *slash = path; (slash = strchr(slash + 1, '/'));) {
        *slash = 0;
        mkdir(path, 0700);
        *slash = '/';
    }
    FILE *file = fopen(path, "w");
    CHECK(file && fputs(text, file) >= 0 && fclose(file) == 0);
}

// Removes a file, and the folders that are empty without it, up to the first `kept` bytes of the path.
static void remove_file(char *path, size_t kept) {
    while (strlen(path) > kept && remove(path) == 0) *strrchr(path, '/') = 0;
}

// `files` has paths and their texts in turn, up to a NULL.
// Returns whether the limit counts sockets.
static bool expect(uint64_t expected_memory, uint32_t expected_processors, const char *files[]) {
    char root[] = "/tmp/piko-limits-XXXXXX", path[PATH_MAX];
    CHECK(mkdtemp(root));
    for (const char **file = files; *file; file += 2) {
        snprintf(path, sizeof path, "%s%s", root, file[0]);
        write_file(path, file[1]);
    }

    uint64_t memory = MACHINE_MEMORY;
    uint32_t processors = MACHINE_PROCESSORS;
    bool counts_sockets = cuv_clamp_to_cgroup_limits(root, &memory, &processors);

    for (const char **file = files; *file; file += 2) {
        snprintf(path, sizeof path, "%s%s", root, file[0]);
        remove_file(path, strlen(root));
    }
    rmdir(root);
    CHECK_EQUAL(memory, expected_memory);
    CHECK_EQUAL(processors, expected_processors);
    return counts_sockets;
}

int main(void) {
    // Without control groups, the machine's limits apply.
    expect(MACHINE_MEMORY, MACHINE_PROCESSORS, (const char *[]){NULL});

    // A container with cgroup v2 sees its limits at the root.
    bool counts_sockets = expect(64 << 20, 1, (const char *[]){
        "/proc/self/cgroup", "0::/\n",
        "/sys/fs/cgroup/memory.max", "67108864\n",
        "/sys/fs/cgroup/cpu.max", "10000 100000\n", NULL});
    CHECK(counts_sockets);

    // A service with cgroup v2 has the lowest limit of all groups around it.
    expect(1 << 30, 3, (const char *[]){
        "/proc/self/cgroup", "0::/system.slice/piko.service\n",
        "/sys/fs/cgroup/system.slice/piko.service/memory.max", "max\n",
        "/sys/fs/cgroup/system.slice/piko.service/cpu.max", "max 100000\n",
        "/sys/fs/cgroup/system.slice/memory.max", "1073741824\n",
        "/sys/fs/cgroup/system.slice/cpu.max", "250000 100000\n", NULL});

    // A container with cgroup v1 sees its limits at the root, though its path names the host's group.
    counts_sockets = expect(128 << 20, 2, (const char *[]){
        "/proc/self/cgroup", "5:memory:/docker/abc\n3:cpu,cpuacct:/docker/abc\n0::/docker/abc\n",
        "/sys/fs/cgroup/memory/memory.limit_in_bytes", "134217728\n",
        "/sys/fs/cgroup/cpu/cpu.cfs_quota_us", "200000\n",
        "/sys/fs/cgroup/cpu/cpu.cfs_period_us", "100000\n", NULL});
    CHECK(!counts_sockets);

    // The lower of MemoryHigh= and MemoryMax= applies.
    counts_sockets = expect(64 << 20, MACHINE_PROCESSORS, (const char *[]){
        "/proc/self/cgroup", "0::/piko.service\n",
        "/sys/fs/cgroup/piko.service/memory.high", "67108864\n",
        "/sys/fs/cgroup/piko.service/memory.max", "max\n", NULL});
    CHECK(counts_sockets);
    expect(64 << 20, MACHINE_PROCESSORS, (const char *[]){
        "/proc/self/cgroup", "0::/\n",
        "/sys/fs/cgroup/memory.high", "134217728\n",
        "/sys/fs/cgroup/memory.max", "67108864\n", NULL});

    // A container of an ECS task cannot see the group that has the limit.
    expect(64 << 20, MACHINE_PROCESSORS, (const char *[]){
        "/proc/self/cgroup", "5:memory:/ecs/task/container\n",
        "/sys/fs/cgroup/memory/memory.stat", "cache 4096\nhierarchical_memory_limit 67108864\ntotal_rss 8192\n",
        "/sys/fs/cgroup/memory/memory.limit_in_bytes", "9223372036854771712\n", NULL});

    // Only the innermost memory.stat is read, and never that of the host's root. Real ones could not have these limits.
    expect(128 << 20, MACHINE_PROCESSORS, (const char *[]){
        "/proc/self/cgroup", "5:memory:/piko\n",
        "/sys/fs/cgroup/memory/piko/memory.stat", "hierarchical_memory_limit 134217728\n",
        "/sys/fs/cgroup/memory/memory.stat", "hierarchical_memory_limit 4096\n", NULL});
    expect(MACHINE_MEMORY, MACHINE_PROCESSORS, (const char *[]){
        "/proc/self/cgroup", "5:memory:/\n", "/sys/fs/cgroup/memory/release_agent", "\n",
        "/sys/fs/cgroup/memory/memory.stat", "hierarchical_memory_limit 4096\n", NULL});

    // cgroup v2 without a limit leaves sockets alone.
    counts_sockets = expect(MACHINE_MEMORY, MACHINE_PROCESSORS, (const char *[]){
        "/proc/self/cgroup", "0::/\n", "/sys/fs/cgroup/memory.max", "max\n", NULL});
    CHECK(!counts_sockets);

    // cgroup v1 without limits changes nothing.
    expect(MACHINE_MEMORY, MACHINE_PROCESSORS, (const char *[]){
        "/proc/self/cgroup", "5:memory:/\n3:cpu,cpuacct:/\n",
        "/sys/fs/cgroup/memory/memory.stat", "hierarchical_memory_limit 9223372036854771712\n",
        "/sys/fs/cgroup/memory/memory.limit_in_bytes", "9223372036854771712\n",
        "/sys/fs/cgroup/cpu/cpu.cfs_quota_us", "-1\n",
        "/sys/fs/cgroup/cpu/cpu.cfs_period_us", "100000\n", NULL});
    return 0;
}
