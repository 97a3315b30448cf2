// SPDX-License-Identifier: MIT
// Resolves names to addresses. A task calls the system's resolver, which cannot be interrupted; a query can be
// cancelled anyway. Numeric addresses and `localhost` need no resolver: a hook returns them in the same loop iteration.
//
// All loops share one table of names. A query joins the pending lookup of its name, or starts one. The table also keeps
// each name's last good answer, but only as a fallback for a lookup that is slow or fails temporarily (RFC 8767). So a
// changed address takes effect at once while DNS works.
#ifndef _GNU_SOURCE
#define _GNU_SOURCE 1   // EAI_NODATA
#endif

#include <errno.h>
#include <netdb.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <time.h>
#include <uv.h>

#include "core/loop_uv.h"
#include "core/task.h"
#include "cuv_resolve.h"
#include "tcp.h"

enum {
    MAX_ADDRESSES = 64,   // kept for one host name
    MAX_NAMES = 1024,     // beyond this, the least recently used name without a pending lookup is evicted
    SLOW_MS = 1000,       // age of a lookup at which its queries take the last good answer
    MAX_STALE_S = 3600,   // age up to which that answer is used
};

typedef struct address_list {
    cuv_address *items;
    size_t count;
} address_list;

// All fields but `host` need the lock.
typedef struct name_entry {
    cuv_link link;           // in the table
    cuv_task task;
    cuv_link queries;        // the queries that wait for the lookup
    bool is_pending;
    uint64_t started_ns;     // when the pending lookup started
    address_list last_good;
    time_t resolved_at;      // by the wall clock, which also runs while a laptop sleeps
    char host[];
} name_entry;

struct cuv_query {
    cuv_hook answer;              // calls on_resolved in this loop iteration if the addresses are known
    cuv_hook stop;                // runs when the loop is asked to stop
    cuv_timer *slow;              // NULL if the name has no last good answer
    cuv_loop *loop;
    cuv_on_resolved on_resolved;  // NULL after a cancel
    void *ctx;
    uint16_t port;
    // The fields below need the lock while the query waits for a lookup.
    name_entry *entry;            // NULL if it does not wait
    cuv_link link;                // in the entry's queries
    bool is_posted;               // the result was posted to the loop's mailbox
    int status;
    address_list addresses;
};

static struct {
    pthread_mutex_t lock;
    cuv_link entries;        // the least recently used first
    size_t count;
} table = {.lock = PTHREAD_MUTEX_INITIALIZER, .entries = {&table.entries, &table.entries}};

// Replaces the list by a copy of `items`. It is empty when out of memory.
static void copy_addresses(address_list *list, const cuv_address *items, size_t count) {
    free(list->items);
    list->items = count > 0 ? malloc(count * sizeof *items) : NULL;
    list->count = list->items ? count : 0;
    if (list->items) memcpy(list->items, items, count * sizeof *items);
}

static void set_addresses(cuv_query *query, const cuv_address *items, size_t count) {
    copy_addresses(&query->addresses, items, count);
    for (size_t i = 0; i < query->addresses.count; i++) query->addresses.items[i].port = query->port;
    query->status = query->addresses.count > 0 ? 0 : CUV_E_NO_MEMORY;
}

// The table. These functions need the lock.

static bool has_fallback_answer(const name_entry *entry) {
    time_t age = time(NULL) - entry->resolved_at;
    return entry->last_good.count > 0 && age >= 0 && age <= MAX_STALE_S;
}

static void remove_entry(name_entry *entry) {
    CUV_ASSERT(table.count > 0 && cuv_list_is_empty(&entry->queries));
    cuv_link_remove(&entry->link);
    table.count--;
    free(entry->last_good.items);
    free(entry);
}

static void evict_unused_entries(void) {
    cuv_link *at = table.entries.next;
    while (table.count >= MAX_NAMES && at != &table.entries) {
        name_entry *entry = CUV_CONTAINER(at, name_entry, link);
        at = at->next;
        if (!entry->is_pending) remove_entry(entry);
    }
}

// Finds or adds the entry of a name. Returns NULL when out of memory.
static name_entry *find_or_add_entry(const char *host) {
    for (cuv_link *at = table.entries.previous; at != &table.entries; at = at->previous) {
        name_entry *entry = CUV_CONTAINER(at, name_entry, link);
        if (strcasecmp(entry->host, host) != 0) continue;
        cuv_link_remove(at);
        cuv_list_add(&table.entries, at);
        return entry;
    }

    evict_unused_entries();
    size_t length = strlen(host) + 1;
    name_entry *entry = calloc(1, sizeof *entry + length);
    if (!entry) return NULL;
    memcpy(entry->host, host, length);
    cuv_list_init(&entry->queries);
    cuv_list_add(&table.entries, &entry->link);
    table.count++;
    return entry;
}

static void stop_waiting(cuv_query *query) {
    cuv_link_remove(&query->link);
    query->entry = NULL;
}

// The end of a query. Loop thread only.

static void free_query(cuv_query *query) {
    free(query->addresses.items);
    free(query);
}

static void detach_from_loop(cuv_query *query) {
    cuv_hook_cancel(&query->answer);
    cuv_hook_cancel(&query->stop);
    cuv_timer_free(&query->slow);
    cuv_loop_tally(query->loop)->requests--;
}

static void complete_query(void *ctx) {
    cuv_query *query = ctx;
    if (query->on_resolved) {
        detach_from_loop(query);
        query->on_resolved(query->ctx, query->status, query->addresses.items, query->addresses.count);
    }
    free_query(query);
}

static void on_answer(cuv_hook *hook) { complete_query(CUV_CONTAINER(hook, cuv_query, answer)); }

// Answers a query with the last good addresses. The lookup continues, and updates the table for later queries.
static void on_slow_lookup(void *ctx) {
    cuv_query *query = ctx;
    pthread_mutex_lock(&table.lock);
    const name_entry *entry = query->entry;
    if (entry) {
        set_addresses(query, entry->last_good.items, entry->last_good.count);
        stop_waiting(query);
    }
    bool is_posted = query->is_posted;
    pthread_mutex_unlock(&table.lock);

    if (!is_posted) complete_query(query);
}

static void on_stop(cuv_hook *hook) {
    cuv_query *query = CUV_CONTAINER(hook, cuv_query, stop);
    cuv_on_resolved on_resolved = query->on_resolved;
    void *ctx = query->ctx;
    cuv_resolve_cancel(query);
    on_resolved(ctx, CUV_E_CLOSED, NULL, 0);
}

void cuv_resolve_cancel(cuv_query *query) {
    detach_from_loop(query);
    query->on_resolved = NULL;

    pthread_mutex_lock(&table.lock);
    name_entry *entry = query->entry;
    stop_waiting(query);
    // Cancels a lookup that no query waits for. Otherwise such lookups would pile up behind a resolver that hangs.
    bool is_useless = entry && cuv_list_is_empty(&entry->queries) && !has_fallback_answer(entry);
    if (is_useless && cuv_task_cancel(&entry->task)) remove_entry(entry);
    bool is_posted = query->is_posted;
    pthread_mutex_unlock(&table.lock);

    if (!is_posted) free_query(query);
}

// The lookup. It runs on a thread of task.c.

static int uv_error_of_status(int status) {
    switch (status) {
    case 0: return 0;
    case EAI_AGAIN: return UV_EAI_AGAIN;
    case EAI_MEMORY: return UV_EAI_MEMORY;
    case EAI_NONAME: return UV_EAI_NONAME;
    case EAI_FAMILY: return UV_EAI_FAMILY;
    case EAI_SYSTEM: return errno ? -errno : UV_EAI_FAIL;
    case EAI_NODATA: return UV_EAI_NODATA;
    default: return UV_EAI_FAIL;
    }
}

static int call_getaddrinfo(const char *host, cuv_address out[MAX_ADDRESSES], size_t *count) {
    struct addrinfo hints = {.ai_family = AF_UNSPEC, .ai_socktype = SOCK_STREAM};
    struct addrinfo *list = NULL;
    errno = 0;
    int status = uv_error_of_status(getaddrinfo(host, NULL, &hints, &list));
    if (status < 0) return status;

    for (const struct addrinfo *info = list; info && *count < MAX_ADDRESSES; info = info->ai_next) {
        if (cuv_address_from_socket(&out[*count], info->ai_addr) == 0) *count += 1;
    }
    freeaddrinfo(list);
    return *count > 0 ? 0 : UV_EAI_NODATA;
}

static void run_lookup(cuv_task *task) {
    name_entry *entry = CUV_CONTAINER(task, name_entry, task);
    cuv_address found[MAX_ADDRESSES] = {0};
    size_t count = 0;
    int status = call_getaddrinfo(entry->host, found, &count);
    bool is_final = status == 0 || status == UV_EAI_NONAME || status == UV_EAI_NODATA;

    pthread_mutex_lock(&table.lock);
    CUV_ASSERT(entry->is_pending);
    entry->is_pending = false;
    if (is_final) {
        copy_addresses(&entry->last_good, found, count);
        entry->resolved_at = time(NULL);
    }

    bool succeeds = status == 0 || has_fallback_answer(entry);
    while (!cuv_list_is_empty(&entry->queries)) {
        cuv_query *query = CUV_CONTAINER(entry->queries.next, cuv_query, link);
        stop_waiting(query);
        query->status = status;
        if (succeeds) set_addresses(query, entry->last_good.items, entry->last_good.count);
        // The lock keeps the loop from cancelling the query and ending. After the post, it may free the query at once.
        query->is_posted = true;
        if (cuv_loop_post(query->loop, complete_query, query) < 0) query->is_posted = false;
    }
    if (!succeeds) remove_entry(entry);
    pthread_mutex_unlock(&table.lock);
}

// The start of a query. Loop thread only.

// RFC 6761 6.3: localhost and all names below it mean this machine, also without an /etc/hosts.
static bool is_localhost(const char *host) {
    static const char name[] = "localhost";
    size_t length = strlen(host);
    size_t own = sizeof name - 1;
    if (length > 0 && host[length - 1] == '.') length -= 1;
    if (length < own || strncasecmp(host + length - own, name, own) != 0) return false;
    return length == own || host[length - own - 1] == '.';
}

// Returns the number of addresses that are known without the system's resolver.
static size_t resolve_without_dns(const char *host, cuv_address out[2]) {
    if (cuv_address_parse(&out[0], host, 0) == 0) return 1;
    if (!is_localhost(host)) return 0;
    cuv_address_parse(&out[0], "127.0.0.1", 0);
    cuv_address_parse(&out[1], "::1", 0);
    return 2;
}

// Needs the lock. Returns 0 or an error.
static int join_lookup(cuv_query *query, const char *host) {
    name_entry *entry = find_or_add_entry(host);
    if (!entry) return CUV_E_NO_MEMORY;

    if (!entry->is_pending) {
        entry->task.work = run_lookup;
        int error = cuv_task_start(&entry->task);
        if (error < 0) return error;
        entry->is_pending = true;
        entry->started_ns = cuv_now_ns();
    }

    query->entry = entry;
    cuv_list_add(&entry->queries, &query->link);

    uint64_t age_ms = (cuv_now_ns() - entry->started_ns) / 1000000;
    if (has_fallback_answer(entry)) query->slow = cuv_timer_new(query->loop, on_slow_lookup, query);
    if (query->slow) cuv_timer_arm(query->slow, age_ms < SLOW_MS ? SLOW_MS - age_ms : 0);
    return 0;
}

static int start_query(cuv_query *query, const char *host) {
    cuv_address known[2];
    size_t count = resolve_without_dns(host, known);
    if (count > 0) {
        set_addresses(query, known, count);
        cuv_loop_soon(query->loop, &query->answer);
        return 0;
    }

    pthread_mutex_lock(&table.lock);
    int error = join_lookup(query, host);
    pthread_mutex_unlock(&table.lock);
    return error;
}

cuv_query *cuv_resolve(
    cuv_loop *loop, const char *host, uint16_t port, cuv_on_resolved on_resolved, void *ctx, int *error) {
    *error = CUV_E_CLOSED;
    if (cuv_loop_is_stopping(loop)) return NULL;
    cuv_query *query = malloc(sizeof *query);
    *error = CUV_E_NO_MEMORY;
    if (!query) return NULL;
    *query = (cuv_query){
        .answer.run = on_answer, .stop.run = on_stop, .loop = loop, .on_resolved = on_resolved, .ctx = ctx,
        .port = port};

    *error = start_query(query, host);
    if (*error < 0) {
        free_query(query);
        return NULL;
    }
    cuv_list_add(&loop->at_stop, &query->stop.link);
    cuv_loop_tally(loop)->requests++;
    return query;
}
