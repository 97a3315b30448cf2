// SPDX-License-Identifier: MIT
// Resolves names to addresses. A task calls the system's resolver, which cannot be interrupted; a query can be
// cancelled anyway. Numeric addresses and `localhost` need no resolver: a hook returns them in the same loop iteration.
// Loop thread only, except `ask` and `drop`.
#ifndef _GNU_SOURCE
#define _GNU_SOURCE 1   // EAI_NODATA
#endif

#include <errno.h>
#include <netdb.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <uv.h>

#include "core/loop_uv.h"
#include "core/task.h"
#include "cuv_resolve.h"
#include "tcp.h"

enum { MOST = 64 };   // maximum number of addresses for a name

struct cuv_query {
    cuv_task task;
    cuv_hook answer;         // calls on_resolved in this loop iteration if the addresses are known
    cuv_hook stop;           // runs when the loop is asked to stop
    cuv_loop *loop;
    cuv_on_resolved on_resolved;
    void *ctx;
    bool is_known;           // without the system's resolver
    uint16_t port;
    int status;              // the task owns this field and those below until it is done
    size_t count;
    cuv_address *addresses;
    char host[];
};

static void free_query(cuv_query *query) {
    free(query->addresses);
    free(query);
}

static void leave(cuv_query *query) {
    cuv_hook_cancel(&query->answer);
    cuv_hook_cancel(&query->stop);
    cuv_loop_tally(query->loop)->requests--;
}

static void finish(cuv_query *query) {
    leave(query);
    query->on_resolved(query->ctx, query->status, query->addresses, query->count);
    free_query(query);
}

static void on_answer(cuv_hook *hook) { finish(CUV_CONTAINER(hook, cuv_query, answer)); }
static void on_done(cuv_task *task) { finish(CUV_CONTAINER(task, cuv_query, task)); }

// Runs on a thread of the tasks or on the loop's thread.
static void drop(cuv_task *task) { free_query(CUV_CONTAINER(task, cuv_query, task)); }

static void on_stop(cuv_hook *hook) {
    cuv_query *query = CUV_CONTAINER(hook, cuv_query, stop);
    cuv_on_resolved on_resolved = query->on_resolved;
    void *ctx = query->ctx;
    cuv_resolve_cancel(query);
    on_resolved(ctx, CUV_E_CLOSED, NULL, 0);
}

static int error_of(int status) {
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

static void collect(cuv_query *query, const struct addrinfo *list) {
    query->addresses = calloc(MOST, sizeof *query->addresses);
    if (!query->addresses) {
        query->status = CUV_E_NO_MEMORY;
        return;
    }
    for (const struct addrinfo *entry = list; entry && query->count < MOST; entry = entry->ai_next) {
        cuv_address *out = &query->addresses[query->count];
        if (cuv_address_from_socket(out, entry->ai_addr) < 0) continue;
        out->port = query->port;
        query->count++;
    }
    if (query->count == 0) query->status = UV_EAI_NODATA;
}

// Runs on a thread of the tasks.
static void ask(cuv_task *task) {
    cuv_query *query = CUV_CONTAINER(task, cuv_query, task);
    struct addrinfo hints = {.ai_family = AF_UNSPEC, .ai_socktype = SOCK_STREAM}, *list = NULL;
    errno = 0;
    query->status = error_of(getaddrinfo(query->host, NULL, &hints, &list));
    if (query->status == 0) collect(query, list);
    if (list) freeaddrinfo(list);
}

// RFC 6761 6.3: localhost and all names below it mean this machine, also without an /etc/hosts.
static bool is_localhost(const char *host) {
    static const char name[] = "localhost";
    size_t length = strlen(host), own = sizeof name - 1;
    if (length > 0 && host[length - 1] == '.') length -= 1;
    if (length < own || strncasecmp(host + length - own, name, own) != 0) return false;
    return length == own || host[length - own - 1] == '.';
}

// Returns the number of addresses that are known without the system's resolver.
static size_t find_known(const char *host, uint16_t port, cuv_address out[2]) {
    if (cuv_address_parse(&out[0], host, port) == 0) return 1;
    if (!is_localhost(host)) return 0;
    cuv_address_parse(&out[0], "127.0.0.1", port);
    cuv_address_parse(&out[1], "::1", port);
    return 2;
}

static cuv_query *new_query(cuv_loop *loop, const char *host, uint16_t port) {
    size_t length = strlen(host) + 1;
    cuv_query *query = calloc(1, sizeof *query + length);
    cuv_address known[2];
    if (!query) return NULL;
    memcpy(query->host, host, length);
    query->loop = loop;
    query->port = port;
    query->answer.run = on_answer;
    query->stop.run = on_stop;
    query->task.work = ask;
    query->task.done = on_done;
    query->task.drop = drop;
    query->count = find_known(host, port, known);
    query->is_known = query->count > 0;
    if (!query->is_known) return query;
    query->addresses = malloc(sizeof known);
    if (query->addresses) memcpy(query->addresses, known, query->count * sizeof *known);
    else query->count = 0;
    query->status = query->addresses ? 0 : CUV_E_NO_MEMORY;
    return query;
}

cuv_query *cuv_resolve(
    cuv_loop *loop, const char *host, uint16_t port, cuv_on_resolved on_resolved, void *ctx, int *error) {
    *error = CUV_E_CLOSED;
    if (cuv_loop_is_stopping(loop)) return NULL;
    cuv_query *query = new_query(loop, host, port);
    *error = CUV_E_NO_MEMORY;
    if (!query) return NULL;
    query->on_resolved = on_resolved;
    query->ctx = ctx;
    *error = query->is_known ? 0 : cuv_task_start(&query->task, loop);
    if (*error < 0) {
        free_query(query);
        return NULL;
    }
    if (query->is_known) cuv_loop_soon(loop, &query->answer);
    cuv_list_add(&loop->at_stop, &query->stop.link);
    cuv_loop_tally(loop)->requests++;
    return query;
}

void cuv_resolve_cancel(cuv_query *query) {
    leave(query);
    if (query->is_known || cuv_task_give_up(&query->task)) free_query(query);
}
