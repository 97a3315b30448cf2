// SPDX-License-Identifier: MIT
// What the program needs because it contains the C library, and its report of a crash. The linker puts this file into
// every program of `make build` and `make dist`, with resolver.c and openssl.c.
#define _GNU_SOURCE 1
#include <dlfcn.h>
#include <link.h>
#include <malloc.h>
#include <nss.h>
#include <setjmp.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>
#include <stddef.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#ifndef PIKO_VERSION
#define PIKO_VERSION "unknown"
#endif

// On a fatal signal, the program writes one log line, and dies by that signal. The line has the offsets of the failed
// instruction and its callers, which the symbol file of `make dist` resolves. Only addresses in the program's code are
// printed, so a damaged stack reveals no data. The handler takes no lock and allocates nothing. It has no stack of its
// own: after a stack overflow, the kernel kills the process at once.

enum { MAX_FRAMES = 32, MAX_FRAME_BYTES = 1024 * 1024, MAX_SEARCHED_WORDS = 1024, REPORT_SECONDS = 1 };

static const char *const fatal_signals[] = {
    [SIGILL] = "SIGILL", [SIGTRAP] = "SIGTRAP", [SIGABRT] = "SIGABRT", [SIGBUS] = "SIGBUS", [SIGFPE] = "SIGFPE",
    [SIGSEGV] = "SIGSEGV", [SIGSYS] = "SIGSYS"};

extern const ElfW(Ehdr) __ehdr_start;

static _Atomic int crash_signal;
static _Thread_local sigjmp_buf *volatile end_of_walk;
static char line[1024];   // at most PIPE_BUF, so that it does not mix with other lines
static volatile size_t line_length;

static void put_text(const char *text) {
    while (*text && line_length < sizeof line) line[line_length++] = *text++;
}

static void put_number(const char *prefix, uint64_t number, unsigned base, int min_digits) {
    char digits[24] = {0};
    char *at = digits + sizeof digits - 1;
    for (; number > 0 || min_digits > 0; number /= base, min_digits--) *--at = "0123456789abcdef"[number % base];
    put_text(prefix);
    put_text(at);
}

// gmtime_r takes a lock.
static void put_time(void) {
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    int64_t day = now.tv_sec / 86400;
    int year = 1970;
    int month = 0;
    for (;;) {
        bool is_leap = year % 4 == 0 && (year % 100 != 0 || year % 400 == 0);
        int length = (const int[]){31, 28 + is_leap, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31}[month];
        if (day < length) break;
        day -= length;
        month = (month + 1) % 12;
        year += month == 0;
    }

    put_number("", year, 10, 4);
    put_number("-", month + 1, 10, 2);
    put_number("-", day + 1, 10, 2);
    put_number("T", now.tv_sec / 3600 % 24, 10, 2);
    put_number(":", now.tv_sec / 60 % 60, 10, 2);
    put_number(":", now.tv_sec % 60, 10, 2);
    put_number(".", now.tv_nsec / 1000000, 10, 3);
    put_text("Z");
}

static const ElfW(Phdr) *segment_at(int index) {
    return (const ElfW(Phdr) *)((const char *)&__ehdr_start + __ehdr_start.e_phoff) + index;
}

static void put_build_id(void) {
    for (int i = 0; i < __ehdr_start.e_phnum; i++) {
        if (segment_at(i)->p_type != PT_NOTE) continue;
        const uint8_t *at = (const uint8_t *)&__ehdr_start + segment_at(i)->p_vaddr;
        for (const uint8_t *end = at + segment_at(i)->p_memsz; at < end;) {
            const ElfW(Nhdr) *note = (const ElfW(Nhdr) *)at;
            const uint8_t *value = at + sizeof *note + ((note->n_namesz + 3) & ~3u);
            bool is_id = note->n_type == NT_GNU_BUILD_ID && memcmp(note + 1, "GNU", 4) == 0;
            for (size_t byte = 0; is_id && byte < note->n_descsz; byte++) put_number("", value[byte], 16, 2);
            at = value + ((note->n_descsz + 3) & ~3u);
        }
    }
}

// Returns 0 unless the address is in the program's code. ARM signs return addresses in their upper bits.
static uintptr_t code_offset(uintptr_t address) {
    uintptr_t offset = (address & ((1ULL << 48) - 1)) - (uintptr_t)&__ehdr_start;
    for (int i = 0; i < __ehdr_start.e_phnum; i++) {
        const ElfW(Phdr) *segment = segment_at(i);
        bool is_code = segment->p_type == PT_LOAD && segment->p_flags & PF_X;
        if (is_code && offset - segment->p_vaddr < segment->p_memsz) return offset;
    }
    return 0;
}

// A frame is two words: the caller's frame and the return address. Swift marks asynchronous frames in the top bits.
static const uintptr_t *frame_above(uintptr_t pointer, const void *below) {
    pointer &= (1ULL << 56) - 1;
    bool is_near = pointer >= (uintptr_t)below && pointer - (uintptr_t)below < MAX_FRAME_BYTES;
    const uintptr_t *frame = (const uintptr_t *)pointer;
    return is_near && pointer % sizeof pointer == 0 && code_offset(frame[1]) ? frame : NULL;
}

// The libraries for x86-64 use the frame pointer for other values, as `abort` does. Then the walk begins at the first
// frame on the stack that leads to another.
static void put_callers(uintptr_t frame_pointer, const uintptr_t *stack) {
    const uintptr_t *frame = frame_above(frame_pointer, stack);
    for (const uintptr_t *at = stack; !frame && at < stack + MAX_SEARCHED_WORDS; at++)
        if (code_offset(at[1]) && frame_above(at[0], at + 2)) frame = at;

    // The byte before a return address belongs to the call.
    for (int count = 1; frame && count < MAX_FRAMES; count++) {
        put_number(" 0x", code_offset(frame[1]) - 1, 16, 1);
        frame = frame_above(frame[0], frame + 2);
    }
}

static void put_offsets(const mcontext_t *registers) {
#ifdef __aarch64__
    uintptr_t instruction = registers->pc, frame = registers->regs[29], stack = registers->sp;
#else
    uintptr_t instruction = registers->gregs[REG_RIP], frame = registers->gregs[REG_RBP];
    uintptr_t stack = registers->gregs[REG_RSP];
#endif
    put_number("0x", code_offset(instruction), 16, 1);

    // A pointer into unmapped memory faults, and the handler comes back here.
    sigjmp_buf end;
    end_of_walk = &end;
    if (!sigsetjmp(end, false)) put_callers(frame, (const uintptr_t *)stack);
    end_of_walk = NULL;
}

static void unblock(int number) {
    sigset_t signals;
    sigemptyset(&signals);
    sigaddset(&signals, number);
    sigprocmask(SIG_UNBLOCK, &signals, NULL);
}

static void die(int ignored) {
    (void)ignored;
    signal(crash_signal, SIG_DFL);
    unblock(crash_signal);
    raise(crash_signal);
    _exit(128 + crash_signal);   // the first process of a container cannot kill itself
}

static void report_crash(int number, siginfo_t *info, void *context) {
    if (end_of_walk) siglongjmp(*end_of_walk, 1);
    // If several threads crash, the first one ends the process.
    if (!atomic_compare_exchange_strong(&crash_signal, &(int){0}, number))
        for (;;) pause();

    // The alarm ends a write to a full pipe.
    signal(SIGPIPE, SIG_IGN);
    signal(SIGALRM, die);
    unblock(SIGALRM);
    alarm(REPORT_SECONDS);

    put_text("{\"level\":\"error\",\"ts\":\"");
    put_time();
    put_text("\",\"subsystem\":\"main\",\"msg\":\"crashed\",\"signal\":\"");
    put_text(fatal_signals[number]);
    put_text("\",\"version\":\"" PIKO_VERSION "\",\"build_id\":\"");
    put_build_id();
    put_text("\",\"offsets\":\"");
    put_offsets(&((const ucontext_t *)context)->uc_mcontext);
    put_text("\"}\n");
    (void)!write(STDERR_FILENO, line, line_length);

    // A fault that repeats also kills the first process of a container, with a core dump.
    if (info->si_code <= 0 || number == SIGTRAP || number == SIGSYS) die(0);
    signal(number, SIG_DFL);
}

static void report_crashes(void) {
    struct sigaction action = {.sa_sigaction = report_crash, .sa_flags = SA_SIGINFO | SA_NODEFER};
    for (size_t number = 0; number < sizeof fatal_signals / sizeof *fatal_signals; number++)
        if (fatal_signals[number]) sigaction((int)number, &action, NULL);
}

// Runs before everything else in the program.
static void prepare(void) {
    // The runtime needs milliseconds before `main`, and a reload that is requested meanwhile must not end the process.
    // OwnProcess.swift goes on from here.
    sigset_t signals;
    sigemptyset(&signals);
    sigaddset(&signals, SIGHUP);
    sigprocmask(SIG_BLOCK, &signals, NULL);
    report_crashes();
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
