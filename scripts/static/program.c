// SPDX-License-Identifier: MIT
// What the program needs because it contains the C library. The linker puts this file into every program of
// `make build` and `make dist`, with resolver.c and openssl.c.
#define _GNU_SOURCE 1
#include <dlfcn.h>
#include <malloc.h>
#include <nss.h>
#include <signal.h>
#include <stdint.h>
#include <stddef.h>
#include <unistd.h>

// Runs before everything else in the program.
static void prepare(void) {
    // The runtime needs milliseconds before `main`, and a reload that is requested meanwhile must not end the process.
    // OwnProcess.swift goes on from here.
    sigset_t signals;
    sigemptyset(&signals);
    sigaddset(&signals, SIGHUP);
    sigprocmask(SIG_BLOCK, &signals, NULL);
    // The heap can begin inside a page. If it cannot grow at first, and can later, `sysmalloc` aborts. That happens
    // under emulators, which put other memory behind the program.
    sbrk(-(intptr_t)sbrk(0) & (getpagesize() - 1));
}
__attribute__((section(".preinit_array"), used)) static void (*const first)(void) = prepare;

// When a mapped block is freed, glibc raises its trim threshold to twice that size, and never lowers it. After one
// large download, each loop would keep up to 16 MiB that malloc_trim cannot return. Fixed thresholds turn that off.
// This is not in the engine, because the SDK must not configure the allocator of its host.
__attribute__((constructor)) static void pin_malloc_thresholds(void) {
    enum { THRESHOLD = 512 * 1024 };   // above the size of every pooled buffer
    mallopt(M_MMAP_THRESHOLD, THRESHOLD);
    mallopt(M_TRIM_THRESHOLD, THRESHOLD);
}

// /etc/nsswitch.conf can name modules, such as `myhostname`. They need exactly the C library that they were built for,
// so the program would abort. resolver.c asks them through another process.
__attribute__((constructor)) static void use_no_modules(void) {
    __nss_configure_lookup("hosts", "files dns");
    __nss_configure_lookup("passwd", "files");
    __nss_configure_lookup("group", "files");
}

// The same is true of modules that a configuration of OpenSSL names.
void *dlopen(const char *path, int mode) {
    (void)path, (void)mode;
    return NULL;
}

// The Swift runtime asks for the path of its library. Without an answer it reads /proc, and aborts if there is none.
int dladdr(const void *address, Dl_info *info) {
    (void)address;
    *info = (Dl_info){.dli_fname = "/piko"};
    return 1;
}

// The names of Unicode's characters, such as "SNOWMAN", take 0.5 MB, and nobody asks for them.
intptr_t __wrap__swift_stdlib_getScalarName(uint32_t, uint8_t *, intptr_t);
intptr_t __wrap__swift_stdlib_getScalarName(uint32_t scalar, uint8_t *out, intptr_t room) {
    (void)scalar, (void)out, (void)room;
    return 0;
}
