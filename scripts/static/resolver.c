// SPDX-License-Identifier: MIT
// Resolves the host names that only a module of /etc/nsswitch.conf knows. A static program cannot load these modules,
// so it runs `getent`, and caches the result to avoid a process for each connection. Any thread.
#define _GNU_SOURCE 1
#include <errno.h>
#include <fcntl.h>
#include <netdb.h>
#include <pthread.h>
#include <spawn.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

enum { CACHE_MS = 5000, CACHE_NAMES = 128, MAX_NAME = 255, MAX_ADDRESSES = 1024 };

// Numeric addresses, each followed by a space. Empty: getent does not know the name.
typedef struct {
    char text[MAX_ADDRESSES];
} addresses;

typedef struct {
    char name[MAX_NAME + 1];
    bool is_pending;   // a thread is running getent, and others wait for it
    uint64_t expiry;
    addresses found;
} cache_entry;

static cache_entry cache[CACHE_NAMES];
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static pthread_cond_t finished = PTHREAD_COND_INITIALIZER;

// --wrap=getaddrinfo gives these names to the C library's function and to the one that the program calls.
int __real_getaddrinfo(const char *, const char *, const struct addrinfo *, struct addrinfo **);
int __wrap_getaddrinfo(const char *, const char *, const struct addrinfo *, struct addrinfo **);

static uint64_t now_ms(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return (uint64_t)time.tv_sec * 1000 + (uint64_t)time.tv_nsec / 1000000;
}

// getaddrinfo cannot be limited to the file for one call.
static bool is_in_hosts_file(const char *name) {
    FILE *file = fopen("/etc/hosts", "re");
    if (!file) return false;
    char *line = NULL, *rest, *word;
    size_t size = 0;
    bool is_listed = false;
    while (!is_listed && getline(&line, &size, file) > 0) {
        line[strcspn(line, "#")] = '\0';
        if (!strtok_r(line, " \t\r\n", &rest)) continue;
        while (!is_listed && (word = strtok_r(NULL, " \t\r\n", &rest))) is_listed = strcasecmp(word, name) == 0;
    }
    free(line);
    fclose(file);
    return is_listed;
}

// A line of its output is such as "192.0.2.1       STREAM printer.local".
static void run_getent(const char *name, addresses *out) {
    char *words[] = {"getent", "ahosts", (char *)name, NULL}, line[512];
    int ends[2];
    pid_t child;
    out->text[0] = '\0';
    if (pipe2(ends, O_CLOEXEC) < 0) return;
    posix_spawn_file_actions_t actions;
    posix_spawn_file_actions_init(&actions);
    posix_spawn_file_actions_adddup2(&actions, ends[1], STDOUT_FILENO);
    posix_spawn_file_actions_addopen(&actions, STDERR_FILENO, "/dev/null", O_WRONLY, 0);
    int status = posix_spawnp(&child, words[0], &actions, NULL, words, environ);
    posix_spawn_file_actions_destroy(&actions);
    close(ends[1]);
    FILE *output = fdopen(ends[0], "r");
    while (output && fgets(line, sizeof line, output)) {
        size_t length = strcspn(line, " ") + 1;
        if (strstr(line, " STREAM") && strlen(out->text) + length < sizeof out->text) strncat(out->text, line, length);
    }
    if (output) fclose(output);
    else close(ends[0]);
    while (status == 0 && waitpid(child, NULL, 0) < 0 && errno == EINTR) {}
}

// The pending or valid entry of a name. Needs the lock.
static cache_entry *find_entry(const char *name) {
    uint64_t now = now_ms();
    for (cache_entry *entry = cache; entry < cache + CACHE_NAMES; entry++) {
        if ((entry->is_pending || now < entry->expiry) && strcasecmp(entry->name, name) == 0) return entry;
    }
    return NULL;
}

// Replaces the entry that expires first. Returns NULL if all are pending. Needs the lock.
static cache_entry *claim_entry(const char *name) {
    cache_entry *oldest = NULL;
    for (cache_entry *entry = cache; entry < cache + CACHE_NAMES; entry++) {
        if (!entry->is_pending && (!oldest || entry->expiry < oldest->expiry)) oldest = entry;
    }
    if (!oldest) return NULL;
    strcpy(oldest->name, name);
    oldest->is_pending = true;
    return oldest;
}

static void read_cache(const char *name, addresses *out) {
    pthread_mutex_lock(&lock);
    cache_entry *entry = find_entry(name);
    strcpy(out->text, entry && !entry->is_pending ? entry->found.text : "");
    pthread_mutex_unlock(&lock);
}

static void ask_modules(const char *name, addresses *out) {
    pthread_mutex_lock(&lock);
    cache_entry *entry;
    while ((entry = find_entry(name)) && entry->is_pending) pthread_cond_wait(&finished, &lock);
    if (entry) {
        *out = entry->found;
    } else {
        entry = claim_entry(name);
        pthread_mutex_unlock(&lock);
        run_getent(name, out);
        if (!entry) return;
        pthread_mutex_lock(&lock);
        entry->found = *out;
        entry->expiry = now_ms() + CACHE_MS;
        entry->is_pending = false;
        pthread_cond_broadcast(&finished);
    }
    pthread_mutex_unlock(&lock);
}

// Returns whether an address matches the hints.
static bool convert(addresses *found, const char *service, const struct addrinfo *hints, struct addrinfo **out) {
    struct addrinfo numeric = hints ? *hints : (struct addrinfo){0}, **end = out;
    char *rest;
    numeric.ai_flags |= AI_NUMERICHOST;
    *out = NULL;
    for (char *address = strtok_r(found->text, " ", &rest); address; address = strtok_r(NULL, " ", &rest)) {
        if (__real_getaddrinfo(address, service, &numeric, end) != 0) *end = NULL;
        while (*end) end = &(*end)->ai_next;
    }
    return *out != NULL;
}

// The order is /etc/hosts, DNS, modules. For `.local`, modules come before DNS: mDNS often runs without a DNS server.
int __wrap_getaddrinfo(const char *name, const char *service, const struct addrinfo *hints, struct addrinfo **out) {
    size_t length = name ? strlen(name) : 0;
    if (length == 0 || length > MAX_NAME || name[0] == '-') return __real_getaddrinfo(name, service, hints, out);
    addresses found;
    // A cached result also saves the wait for a DNS server that is down.
    read_cache(name, &found);
    bool is_local = length > 6 && strcasecmp(name + length - 6, ".local") == 0;
    if (!found.text[0] && is_local && !is_in_hosts_file(name)) ask_modules(name, &found);
    if (convert(&found, service, hints, out)) return 0;
    int status = __real_getaddrinfo(name, service, hints, out);
    if (is_local || (status != EAI_NONAME && status != EAI_NODATA && status != EAI_AGAIN)) return status;
    ask_modules(name, &found);
    return convert(&found, service, hints, out) ? 0 : status;
}
