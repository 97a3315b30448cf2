# SPDX-License-Identifier: MIT
# `cuv_trim_heap` with the heap of glibc. The tests in Tests/EngineC cannot cover it: AddressSanitizer replaces malloc.

import subprocess

import pytest
from harness.piko import ROOT

# The small blocks fill the thread's cache, so the last one goes to a fast bin. It pins the buffers below it.
# Freeing `earlier` raises the default trim threshold to twice its size. A burst above that would hide the bug.
PROGRAM = r"""
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
void cuv_trim_heap(void);

static void *burst(void *unused) {
    void *buffers[400], *small[8];
    for (int i = 0; i < 7; i++) small[i] = malloc(40);
    for (int i = 0; i < 400; i++) buffers[i] = memset(malloc(70000), 1, 70000);
    small[7] = malloc(40);
    for (int i = 0; i < 400; i++) free(buffers[i]);
    for (int i = 0; i < 8; i++) free(small[i]);
    cuv_trim_heap();
    return unused;
}

int main(int count, char **arguments) {
    void *volatile earlier = malloc(atoi(arguments[1]));
    free(earlier);

    pthread_t thread;
    pthread_create(&thread, NULL, burst, NULL);
    pthread_join(thread, NULL);
    char line[200];
    for (FILE *file = fopen("/proc/self/status", "r"); fgets(line, sizeof line, file);) fputs(line, stdout);
}
"""


@pytest.mark.linux("it needs glibc and /proc")
@pytest.mark.parametrize("in_program, earlier", [(False, 1), (True, 16 << 20)], ids=["first", "after a large buffer"])
def test_the_heap_of_a_worker_thread_shrinks_after_a_burst(tmp_path, in_program, earlier):
    (tmp_path / "burst.c").write_text(PROGRAM)
    shim = ROOT / "Sources/CUV"
    options = ["-ffunction-sections", "-Wl,--gc-sections", "-pthread", f"-I{shim}", f"-I{shim}/include"]
    sources = ["burst.c", shim / "system/process_linux.c"]
    if in_program:
        sources.append(ROOT / "scripts/static/program.c")
    subprocess.run(["cc", *options, *sources, "-o", "burst"], cwd=tmp_path, check=True)

    status = subprocess.check_output([tmp_path / "burst", str(earlier)], text=True)
    kibibytes = int(status.partition("RssAnon:")[2].split()[0])
    assert kibibytes < 4096
