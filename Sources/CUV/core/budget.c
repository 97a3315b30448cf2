// SPDX-License-Identifier: MIT
// One buffer budget for the process, shared fairly between accounts. Any loop.
#include "budget.h"

#include <stdatomic.h>
#include <stdlib.h>
#include <uv.h>

#include "loop_uv.h"
#include "stream_core.h"
#include "system/system.h"

// Slow readers make streams buffer bytes, and one tenant's streams could use up the memory of all. So each stream with
// a backlog, or with fresh window credit, registers a claim under its account. Short requests have no claim, and take
// the lock only while memory is short. The load is the memory of all buffers plus that credit, because credit cannot be
// taken back. An account is heavy if its backlog is at least the average, unless another account is far larger.
// Backpressure comes before any abort. As the load rises:
//
//   1/2 of the budget   each account gets an equal share, which its streams divide: windows, queues and reads shrink
//   the budget          streams of heavy accounts get one small buffer, and are aborted after 30 s without progress
//   3/2 of the budget   long transfers lose the extra allowance that keeps them fast beside stalled ones
//   7/4 of the budget   new streams of heavy accounts wait
//   twice the budget    (buffers alone) the largest backlog of the largest account is aborted, on whichever loop it is
//
// Under cgroups v2, socket buffers count against the memory limit too. Each TCP stream then charges its socket to its
// claim (net/tcp_memory.c). The budget is a quarter of the memory limit, so half of the memory never holds buffers.
// Sockets may use nearly one budget of that half; their excess adds to the load. Both stay below 3/4 of the memory.
// Sockets are tight once they hold half a budget, and a whole one together with the load. Only then do they count for
// their account, and stalled streams are aborted first. With an excess, that begins at 7/4 of the budget, after a few
// seconds, so that stalled streams do not keep new ones waiting. A socket's charge can include a forecast of what it
// will receive. That throttles streams and shrinks buffers, but only measured bytes cause an abort.

enum {
    STALL_MS = 30000,
    SHORT_STALL_MS = 5000,
    GRACE_MS = 2000,              // what each tick with progress adds to that: slow readers progress in large steps
    TICK_MS = 1000,
    FILLING_TICK_MS = 100,
    LIMIT_CHECK_MS = 2000,
    MIN_BACKLOG = CUV_SMALL_BUFFER / 4,
    PROVEN_BYTES = 1024 * 1024,   // more than socket buffers hold, so a stream that moved this much has a live reader
    NEW_CONNECTION_BYTES = 4 * CUV_SCRATCH,   // what a first read and a growing receive buffer can take
    PROGRAM_BYTES = 8 * 1024 * 1024,          // what a small memory limit must leave for everything else
    BUCKETS = 256,
};
#define UNLIMITED (INT64_MAX / 8)

// The claims of one owner, such as a tenant. It is freed with its last claim.
typedef struct budget_account {
    struct budget_account *next;  // in its bucket
    uint64_t id;
    cuv_link claims;
    _Atomic int64_t claim_count;   // those that are buffering
    _Atomic int64_t backlog;
    _Atomic int64_t socket_bytes;
    _Atomic int64_t forecast;
} budget_account;

// The memory that one stream holds, or has allowed its peer to send.
typedef struct cuv_memory_claim {
    // Other loops use these under the lock.
    cuv_link in_account;
    budget_account *account;
    cuv_loop *loop;
    bool is_session;
    _Atomic int64_t backlog;
    _Atomic int64_t socket_bytes;
    _Atomic int64_t forecast;  // the part of socket_bytes that has not arrived
    _Atomic int64_t doomed;    // its size when it was chosen for an abort; otherwise 0
    _Atomic uint32_t staleness;  // 0: the stream is live; otherwise 1 plus its seconds without progress

    cuv_link in_loop;
    cuv_stream *stream;
    bool is_buffering;         // false: the claim is for a socket only, and takes no share from other streams
    bool is_filling;           // see cuv_memory_set_socket_bytes
    void (*measure)(cuv_stream *stream);
    size_t held;               // see cuv_memory_set_extra_bytes
    int64_t credit;
    uint64_t credit_end;       // the stream's bytes_read when the credit is used up
    uint64_t progress;         // a sum of positions; only its changes matter
    uint64_t progress_ms;
    uint32_t progress_ticks;   // ticks at which `progress` had changed; the first tick is always one
    bool is_steady;            // at one of them, its size had grown by at most an eighth
    int64_t size_at_tick;
} cuv_memory_claim;

static struct {
    _Atomic int64_t limit;
    _Atomic bool counts_sockets;
    _Atomic uint64_t stalled_aborts;
    _Atomic uint64_t ceiling_aborts;
    void (*_Atomic on_abort)(void);
    void (*_Atomic on_load)(void);
    _Atomic uint64_t load_due_ms;
    budget_account *accounts[BUCKETS];
    pthread_mutex_t lock;      // for the accounts and their lists
    _Atomic int64_t account_count;   // those with a claim that is buffering
    _Atomic int64_t peak;      // the largest size of an account since the last tick
    // Sums over all claims.
    _Atomic int64_t backlog;
    _Atomic int64_t socket_bytes;
    _Atomic int64_t forecast;
    _Atomic int64_t credit;
    _Atomic int64_t doomed;
    _Atomic int64_t fixed;     // see cuv_memory_add_fixed
    _Atomic int64_t pending;   // see cuv_memory_add_pending
} budget = {.limit = UNLIMITED, .lock = PTHREAD_MUTEX_INITIALIZER};

void cuv_memory_set_limit(int64_t bytes) {
    budget.limit = bytes > 0 ? bytes : UNLIMITED;
    cuv_buf_set_plentiful_limit(budget.limit / 4);
    budget.counts_sockets = bytes > 0 && cuv_memory_limit_counts_sockets();
}

bool cuv_memory_counts_sockets(void) { return budget.counts_sockets; }
void cuv_memory_set_counts_sockets(bool counts) { budget.counts_sockets = counts; }

void cuv_memory_set_abort_handler(void (*handler)(void)) { budget.on_abort = handler; }

void cuv_memory_set_load_handler(void (*handler)(void)) { budget.on_load = handler; }

// The first claim of a burst reports it too, because a burst can exceed a lowered limit before the first tick.
static void report_load(uint64_t now_ms) {
    uint64_t due_ms = budget.load_due_ms;
    if (now_ms < due_ms || !budget.on_load) return;
    if (atomic_compare_exchange_strong(&budget.load_due_ms, &due_ms, now_ms + LIMIT_CHECK_MS)) budget.on_load();
}

cuv_memory_usage cuv_memory_read_usage(void) {
    return (cuv_memory_usage){cuv_buf_allocated(), budget.stalled_aborts, budget.ceiling_aborts};
}

static int64_t socket_excess(int64_t socket_bytes) {
    int64_t allowance = budget.limit - (int64_t)cuv_smaller(PROGRAM_BYTES, (uint64_t)budget.limit / 2);
    return socket_bytes > allowance ? socket_bytes - allowance : 0;
}

static int64_t measured_excess(void) { return socket_excess(budget.socket_bytes - budget.forecast); }
// Idle connections may take half a budget of the memory that never holds buffers. Buffers must yield to the rest.
static int64_t fixed_excess(void) { return budget.fixed > budget.limit / 2 ? budget.fixed - budget.limit / 2 : 0; }
static int64_t buffer_bytes(void) { return cuv_buf_allocated() + fixed_excess() - budget.doomed; }
static int64_t committed_bytes(void) { return buffer_bytes() + socket_excess(budget.socket_bytes) + budget.credit; }
static bool is_memory_short(void) { return committed_bytes() >= budget.limit / 2; }
static bool is_over_ceiling(void) { return buffer_bytes() + measured_excess() > 2 * budget.limit; }

static bool is_tight_with(int64_t socket_bytes) {
    return socket_bytes >= budget.limit / 2 && socket_bytes + cuv_buf_allocated() + budget.credit >= budget.limit;
}

static bool are_sockets_tight(void) { return is_tight_with(budget.socket_bytes); }

// The size of a claim, an account or the whole budget.
#define SIZE_OF(holder, with_sockets) ((holder)->backlog + ((with_sockets) ? (holder)->socket_bytes : 0))
#define MEASURED(holder, with_sockets) (SIZE_OF(holder, with_sockets) - ((with_sockets) ? (holder)->forecast : 0))

// Shares.

// Returns the hash table slot for this account id. The slot holds NULL if there is no such account. The caller holds
// the lock.
static budget_account **find_account_slot(uint64_t id) {
    budget_account **slot = &budget.accounts[id % BUCKETS];
    while (*slot && (*slot)->id != id) slot = &(*slot)->next;
    return slot;
}

typedef struct budget_share {
    int64_t per_stream;
    bool is_heavy;
} budget_share;

static budget_share share_of_account(const budget_account *owner) {
    int64_t accounts = budget.account_count;
    if (!owner) return (budget_share){.per_stream = budget.limit / 2 / (accounts + 1)};

    // Compares with 7/8 of the average, because other loops can change the backlogs between the two reads.
    bool is_tight = are_sockets_tight();
    int64_t total = SIZE_OF(&budget, is_tight);
    int64_t size = SIZE_OF(owner, is_tight);
    int64_t claims = owner->claim_count;
    if (claims == 0 || accounts == 0) accounts += 1;
    bool is_heavy = (claims > 0 || size > 0) && size >= total / accounts / 8 * 7;

    // Many small accounts lower the average. A modest account must not count as heavy while another one takes half of
    // the budget.
    int64_t largest = budget.peak < total ? budget.peak : total;
    if (largest >= budget.limit / 2 && size < largest / 2) is_heavy = false;
    return (budget_share){budget.limit / 2 / accounts / (claims > 0 ? claims : 1), is_heavy};
}

static budget_share share_of_stream(const cuv_stream *stream) {
    if (stream->claim) return share_of_account(stream->claim->account);

    pthread_mutex_lock(&budget.lock);
    budget_share found = share_of_account(*find_account_slot(cuv_stream_account(stream)));
    pthread_mutex_unlock(&budget.lock);
    return found;
}

uint32_t cuv_memory_buffer_limit(const cuv_stream *stream) {
    return stream->flags & CUV_S_SHARED ? UINT32_MAX : cuv_memory_fair_share(stream);
}

uint32_t cuv_memory_fair_share(const cuv_stream *stream) {
    if (!is_memory_short()) return UINT32_MAX;

    budget_share own = share_of_stream(stream);
    int64_t bytes = own.is_heavy && committed_bytes() >= budget.limit ? 0 : own.per_stream;
    // Stalled sockets must not take the allowance of the tunnel, which the other streams need.
    int64_t ignored = stream->flags & CUV_S_SHARED ? socket_excess(budget.socket_bytes) : 0;
    int64_t reserve = (budget.limit / 2 * 3 - committed_bytes() + ignored) / 32;
    if (stream->bytes_read + stream->bytes_written >= PROVEN_BYTES && reserve > bytes) bytes = reserve;
    return bytes < CUV_SMALL_BUFFER ? CUV_SMALL_BUFFER : (uint32_t)cuv_smaller((uint64_t)bytes, UINT32_MAX);
}

// Limits the receive window only if a flow reads the stream. Other readers may need a whole head or packet before they
// consume anything, so a small window could block them forever.
uint32_t cuv_memory_max_window(const cuv_stream *stream) {
    return stream->manual_grant ? cuv_memory_buffer_limit(stream) : UINT32_MAX;
}

bool cuv_memory_has_budget_for(const cuv_stream *stream, uint32_t count, uint32_t bytes) {
    return (int64_t)count * bytes <= budget.limit / 2 && bytes <= cuv_memory_buffer_limit(stream);
}

bool cuv_memory_is_relaxed(void) { return cuv_buf_is_plentiful() && !is_memory_short() && !are_sockets_tight(); }

bool cuv_memory_has_headroom(const cuv_stream *stream) {
    return !is_memory_short() || !share_of_stream(stream).is_heavy;
}
bool cuv_memory_admits_stream(const cuv_stream *stream) {
    return committed_bytes() < budget.limit / 4 * 7 || !share_of_stream(stream).is_heavy;
}

cuv_socket_pressure cuv_memory_socket_pressure(const cuv_stream *stream, size_t bytes) {
    int64_t growth = (int64_t)bytes - (stream->claim ? stream->claim->socket_bytes : 0);
    int64_t socket_bytes = budget.socket_bytes + growth;
    if (!is_tight_with(socket_bytes)) return CUV_PRESSURE_NONE;
    if (growth < budget.limit / 4 && !share_of_stream(stream).is_heavy) return CUV_PRESSURE_NONE;
    return socket_bytes + cuv_buf_allocated() >= 2 * budget.limit ? CUV_PRESSURE_CRITICAL : CUV_PRESSURE_TIGHT;
}

int64_t cuv_memory_socket_room(void) { return are_sockets_tight() ? 0 : budget.limit; }

void cuv_memory_add_fixed(int64_t bytes) { budget.fixed += bytes; }
void cuv_memory_add_pending(int64_t bytes) { budget.pending += bytes; }

// The kernel charges a connection only when it is accepted. So listeners wait until earlier connections are measured,
// and until other loops have carried out their aborts. Both add to the ceiling, so the headroom is small.
bool cuv_memory_admits_connection(int count) {
    if (!budget.counts_sockets) return true;
    int64_t unmeasured = budget.pending + (int64_t)count * NEW_CONNECTION_BYTES;
    return are_sockets_tight() ? unmeasured + budget.doomed < budget.limit / 8 : unmeasured < budget.limit / 2;
}

// Aborts. The backlog of a stream that is marked for an abort (doomed) counts as free already, so that one shortage
// does not abort more streams than needed.

// The caller holds the lock.
static void mark_for_abort(cuv_memory_claim *claim, _Atomic uint64_t *counter) {
    bool is_tight = are_sockets_tight();
    int64_t size = MEASURED(claim, is_tight);
    if (claim->doomed || size <= 0) return;
    claim->doomed = size;
    budget.doomed += size;
    *counter += 1;
}

static void abort_marked_streams(void *ctx) {
    cuv_loop *loop = ctx;
    void (*report)(void) = NULL;
    for (cuv_link *at = loop->claims.next; at != &loop->claims; at = at->next) {
        cuv_memory_claim *claim = CUV_CONTAINER(at, cuv_memory_claim, in_loop);
        cuv_stream *stream = claim->stream;
        if (!claim->doomed || (stream->flags & CUV_S_BROKEN)) continue;
        stream->flags |= CUV_S_ABORT_DUE;
        cuv_loop_soon(loop, &stream->hook);
        report = budget.on_abort;
    }

    if (report) report();
}

static bool is_worse(const cuv_memory_claim *claim, const cuv_memory_claim *other, bool is_tight) {
    if (is_tight && claim->staleness != other->staleness) return claim->staleness > other->staleness;
    return MEASURED(claim, is_tight) > MEASURED(other, is_tight);
}

static cuv_memory_claim *worst_claim(budget_account *owner, bool is_session, bool is_tight) {
    cuv_memory_claim *worst = NULL;
    for (cuv_link *at = owner->claims.next; at != &owner->claims; at = at->next) {
        cuv_memory_claim *claim = CUV_CONTAINER(at, cuv_memory_claim, in_account);
        if (claim->doomed || claim->is_session != is_session || MEASURED(claim, is_tight) < MIN_BACKLOG) continue;
        if (!worst || is_worse(claim, worst, is_tight)) worst = claim;
    }
    return worst;
}

// Chooses the claim to abort, and prefers that of a single stream. A whole session is aborted only if the account fills
// half of the budget even without its single streams, which means that the sessions' peers do not read.
static cuv_memory_claim *victim_in_account(budget_account *owner, bool is_tight) {
    cuv_memory_claim *victim = worst_claim(owner, false, is_tight);
    if (victim || MEASURED(owner, is_tight) - budget.doomed < budget.limit / 2) return victim;
    return worst_claim(owner, true, is_tight);
}

// Returns the claim to abort next, from the account with the largest backlog that has a candidate; or NULL.
static cuv_memory_claim *choose_claim_to_abort(void) {
    bool is_tight = are_sockets_tight();
    cuv_memory_claim *victim = NULL;
    for (int i = 0; i < BUCKETS; i++) {
        for (budget_account *at = budget.accounts[i]; at; at = at->next) {
            bool is_larger = !victim || MEASURED(at, is_tight) > MEASURED(victim->account, is_tight);
            cuv_memory_claim *candidate = is_larger ? victim_in_account(at, is_tight) : NULL;
            if (candidate) victim = candidate;
        }
    }
    return victim;
}

static void abort_streams_over_ceiling(void) {
    pthread_mutex_lock(&budget.lock);
    while (is_over_ceiling()) {
        cuv_memory_claim *victim = choose_claim_to_abort();
        if (!victim) break;
        mark_for_abort(victim, &budget.ceiling_aborts);
        cuv_loop_post(victim->loop, abort_marked_streams, victim->loop);   // if this fails, the next tick aborts it
    }
    pthread_mutex_unlock(&budget.lock);
}

// Claims.

static int64_t backlog_of(const cuv_stream *stream, size_t held) {
    if (stream->flags & CUV_S_BROKEN) return 0;
    return (int64_t)(stream->queued + held + (stream->kept ? stream->kept->capacity : 0));
}

static void update_peak(const budget_account *owner) {
    int64_t size = SIZE_OF(owner, are_sockets_tight());
    if (size > budget.peak) budget.peak = size;
}

static void update_forecast(cuv_memory_claim *claim, int64_t bytes) {
    int64_t change = bytes - claim->forecast;
    if (change == 0) return;
    claim->forecast = bytes;
    claim->account->forecast += change;
    budget.forecast += change;
}

// A forecast rises before the total and falls after it, so that other loops never take it for measured bytes.
static void update_socket_totals(cuv_memory_claim *claim, int64_t bytes, int64_t forecast) {
    if (forecast > claim->forecast) update_forecast(claim, forecast);
    int64_t change = bytes - claim->socket_bytes;
    if (change == 0) return update_forecast(claim, forecast);
    claim->socket_bytes = bytes;
    claim->account->socket_bytes += change;
    budget.socket_bytes += change;
    update_forecast(claim, forecast);
    update_peak(claim->account);
}

// The caller holds the lock.
static void set_buffering(cuv_memory_claim *claim, bool is_buffering) {
    if (claim->is_buffering == is_buffering) return;
    claim->is_buffering = is_buffering;
    if (is_buffering && claim->account->claim_count++ == 0) budget.account_count += 1;
    if (!is_buffering && --claim->account->claim_count == 0) budget.account_count -= 1;
}

static void update_totals(cuv_memory_claim *claim, int64_t backlog, int64_t credit) {
    CUV_ASSERT(backlog >= 0 && credit >= 0);
    if (credit != claim->credit) budget.credit += credit - claim->credit;
    claim->credit = credit;

    int64_t change = backlog - claim->backlog;
    if (change == 0) return;
    claim->backlog = backlog;
    claim->account->backlog += change;
    budget.backlog += change;
    update_peak(claim->account);
}

static void recompute_claim(cuv_memory_claim *claim) {
    if (!claim->is_buffering) return;
    const cuv_stream *stream = claim->stream;
    uint64_t credit = claim->credit_end > stream->bytes_read ? claim->credit_end - stream->bytes_read : 0;
    update_totals(claim, backlog_of(stream, claim->held), (int64_t)credit);
}

// Saves the system call if no bytes can be waiting.
static uint64_t sent_position(const cuv_stream *stream) {
    if (!stream) return 0;
    const cuv_stream *bottom = cuv_stream_bottom(stream);
    bool may_wait = stream->queued > 0 || (bottom->claim && bottom->claim->socket_bytes > 0);
    return stream->bytes_written - stream->queued + (may_wait ? progress_of_stream(stream) : 0);
}

static bool is_stalled_briefly(const cuv_memory_claim *claim, uint64_t now_ms) {
    uint64_t grace_ms = claim->progress_ticks > 1 ? (uint64_t)(claim->progress_ticks - 1) * GRACE_MS : 0;
    return now_ms - claim->progress_ms >= cuv_smaller(SHORT_STALL_MS + grace_ms, STALL_MS);
}

static void record_progress(cuv_memory_claim *claim, uint64_t now_ms) {
    const cuv_stream *stream = claim->stream;
    uint64_t consumed = stream->bytes_read - (stream->kept ? cuv_buf_count(stream->kept) : 0);
    bool has_unread = stream->kept || claim->socket_bytes > 0;
    uint64_t progress = consumed + sent_position(stream) + (has_unread ? sent_position(stream->sink) : 0);
    if (progress != claim->progress || claim->progress_ticks == 0) claim->progress_ticks += 1;
    if (progress != claim->progress) claim->progress_ms = now_ms;

    // Filling the queues on the way to a stalled reader looks like progress too, for seconds if the tunnel is busy.
    int64_t size = MEASURED(claim, true);
    if (progress != claim->progress && size <= claim->size_at_tick / 8 * 9) claim->is_steady = true;
    claim->size_at_tick = size;
    claim->progress = progress;

    bool is_live = claim->is_steady && claim->progress_ticks > 2 && !is_stalled_briefly(claim, now_ms);
    claim->staleness = is_live ? 0 : 1 + (uint32_t)((now_ms - claim->progress_ms) / 1000);
}

static bool has_stalled_too_long(const cuv_memory_claim *claim, uint64_t now_ms) {
    bool is_tight = are_sockets_tight();
    if (claim->is_session || MEASURED(claim, is_tight) < MIN_BACKLOG) return false;
    int64_t load = buffer_bytes() + budget.credit;
    int64_t excess = measured_excess();
    if (now_ms - claim->progress_ms >= STALL_MS && load >= budget.limit) return true;
    return excess > 0 && is_stalled_briefly(claim, now_ms) && load + excess >= budget.limit / 4 * 7;
}

static void stop_buffering(cuv_memory_claim *claim) {
    if (claim->socket_bytes == 0) return cuv_memory_release_claim(claim->stream);
    if (!claim->is_buffering) return;
    claim->held = 0;
    update_totals(claim, 0, 0);
    pthread_mutex_lock(&budget.lock);
    set_buffering(claim, false);
    pthread_mutex_unlock(&budget.lock);
}

static void check_claim(cuv_memory_claim *claim, uint64_t now_ms) {
    cuv_stream *stream = claim->stream;
    record_progress(claim, now_ms);

    // Credit expires with each tick. Otherwise idle connections would fill the budget.
    bool had_credit = claim->credit_end > 0;
    recompute_claim(claim);
    claim->credit_end = 0;
    if (claim->backlog < MIN_BACKLOG && !had_credit && !claim->doomed) stop_buffering(claim);

    if (!stream->claim || !has_stalled_too_long(claim, now_ms) || !share_of_stream(stream).is_heavy) return;
    pthread_mutex_lock(&budget.lock);
    mark_for_abort(claim, &budget.stalled_aborts);
    pthread_mutex_unlock(&budget.lock);
}

static void reset_peak_backlog(void) {
    bool is_tight = are_sockets_tight();
    int64_t largest = 0;
    pthread_mutex_lock(&budget.lock);
    for (int i = 0; i < BUCKETS; i++) {
        for (budget_account *at = budget.accounts[i]; at; at = at->next)
            if (SIZE_OF(at, is_tight) > largest) largest = SIZE_OF(at, is_tight);
    }
    budget.peak = largest;
    pthread_mutex_unlock(&budget.lock);
}

static uint64_t tick_interval_ms(void) { return budget.counts_sockets ? FILLING_TICK_MS : TICK_MS; }

static void check_claims_on_timer(uv_timer_t *timer) {
    cuv_loop *loop = timer->data;
    uint64_t now_ms = cuv_loop_now_ms(loop);
    bool is_due = now_ms >= loop->claims_due_ms;
    for (cuv_link *at = loop->claims.next; budget.socket_bytes > 0 && at != &loop->claims; at = at->next) {
        cuv_memory_claim *claim = CUV_CONTAINER(at, cuv_memory_claim, in_loop);
        if (claim->socket_bytes > 0 && (is_due || claim->is_filling)) claim->measure(claim->stream);
    }
    if (!is_due) return;

    loop->claims_due_ms = now_ms + TICK_MS;
    report_load(now_ms);
    uv_timer_set_repeat(timer, tick_interval_ms());
    reset_peak_backlog();
    for (cuv_link *at = loop->claims.next, *next; at != &loop->claims; at = next) {
        next = at->next;
        check_claim(CUV_CONTAINER(at, cuv_memory_claim, in_loop), now_ms);
    }
    abort_marked_streams(loop);
    if (!cuv_list_is_empty(&loop->claims)) return;

    // This loop has no claims left. Its free buffers count against the budget, so it releases them.
    uv_timer_stop(timer);
    cuv_pool_clear_buffers(&loop->pool);
}

// Returns false when out of memory. The caller holds the lock.
static bool add_claim_to_account(cuv_memory_claim *claim, uint64_t id) {
    budget_account **slot = find_account_slot(id);
    if (!*slot) {
        *slot = calloc(1, sizeof **slot);
        if (!*slot) return false;
        (*slot)->id = id;
        cuv_list_init(&(*slot)->claims);
    }

    claim->account = *slot;
    cuv_list_add(&claim->account->claims, &claim->in_account);
    return true;
}

// Returns NULL when out of memory.
static cuv_memory_claim *create_claim(cuv_stream *stream, bool is_buffering) {
    cuv_loop *loop = stream->loop;
    cuv_memory_claim *claim = cuv_object_take(loop, sizeof *claim);
    if (!claim) return NULL;
    report_load(cuv_loop_now_ms(loop));
    claim->loop = loop;
    claim->stream = stream;
    claim->is_session = stream->flags & CUV_S_SHARED;
    claim->progress_ms = cuv_loop_now_ms(loop);
    claim->staleness = 1;

    pthread_mutex_lock(&budget.lock);
    bool has_joined = add_claim_to_account(claim, cuv_stream_account(stream));
    if (has_joined) set_buffering(claim, is_buffering);
    pthread_mutex_unlock(&budget.lock);
    if (!has_joined) {
        cuv_object_give(loop, claim, sizeof *claim);
        return NULL;
    }

    cuv_list_add(&loop->claims, &claim->in_loop);
    if (!uv_is_active((uv_handle_t *)&loop->claim_timer)) {
        loop->claims_due_ms = cuv_loop_now_ms(loop) + TICK_MS;
        uv_timer_start(&loop->claim_timer, check_claims_on_timer, tick_interval_ms(), tick_interval_ms());
    }
    stream->claim = claim;
    return claim;
}

static cuv_memory_claim *buffering_claim(const cuv_stream *stream) {
    return stream->claim && stream->claim->is_buffering ? stream->claim : NULL;
}

// Returns NULL when out of memory, or if the stream's buffers are not charged to it, such as those of a carrier, which
// are charged to the stream on top of it.
static cuv_memory_claim *find_or_create_claim(cuv_stream *stream) {
    if (buffering_claim(stream)) return stream->claim;
    if (!(stream->flags & CUV_S_ACCOUNTED) || (stream->flags & CUV_S_BROKEN) || budget.limit == UNLIMITED) return NULL;
    if (!stream->claim) return create_claim(stream, true);

    pthread_mutex_lock(&budget.lock);
    set_buffering(stream->claim, true);
    pthread_mutex_unlock(&budget.lock);
    return stream->claim;
}

void cuv_memory_release_claim(cuv_stream *stream) {
    cuv_memory_claim *claim = stream->claim;
    if (!claim) return;
    budget_account *owner = claim->account;
    update_totals(claim, 0, 0);
    update_socket_totals(claim, 0, 0);

    pthread_mutex_lock(&budget.lock);
    set_buffering(claim, false);
    budget.doomed -= claim->doomed;
    cuv_link_remove(&claim->in_account);
    if (cuv_list_is_empty(&owner->claims)) {
        CUV_ASSERT(owner->claim_count == 0 && owner->backlog == 0 && owner->socket_bytes == 0);
        *find_account_slot(owner->id) = owner->next;
        free(owner);
    }
    pthread_mutex_unlock(&budget.lock);

    cuv_link_remove(&claim->in_loop);
    cuv_object_give(stream->loop, claim, sizeof *claim);
    stream->claim = NULL;
}

static bool needs_claim(int64_t backlog) {
    return backlog >= MIN_BACKLOG && (backlog > CUV_SMALL_BUFFER || !cuv_buf_is_plentiful());
}

void cuv_memory_set_extra_bytes(cuv_stream *stream, size_t bytes) {
    bool is_needed = needs_claim(backlog_of(stream, bytes));
    cuv_memory_claim *claim = is_needed ? find_or_create_claim(stream) : buffering_claim(stream);
    if (!claim) return;
    claim->held = bytes;
    recompute_claim(claim);
    if (is_over_ceiling()) abort_streams_over_ceiling();
}

void cuv_memory_update_backlog(cuv_stream *stream) {
    cuv_memory_set_extra_bytes(stream, stream->claim ? stream->claim->held : 0);
}

void cuv_memory_set_socket_bytes(
    cuv_stream *stream, size_t bytes, size_t forecast, bool is_filling, void (*measure)(cuv_stream *)) {
    CUV_ASSERT(forecast <= bytes);
    cuv_memory_claim *claim = stream->claim || bytes == 0 ? stream->claim : create_claim(stream, false);
    if (!claim) return;
    claim->is_filling = is_filling;
    claim->measure = measure;
    // Sockets cannot reuse what the heap has freed.
    if ((int64_t)bytes > claim->socket_bytes && socket_excess(budget.socket_bytes) > 0) cuv_buf_return_freed_memory();
    update_socket_totals(claim, (int64_t)bytes, (int64_t)forecast);
    if (is_over_ceiling()) abort_streams_over_ceiling();
}

void cuv_memory_record_window_credit(cuv_stream *stream, uint32_t credit) {
    cuv_memory_claim *claim = stream->manual_grant ? find_or_create_claim(stream) : NULL;
    if (!claim) return;
    claim->credit_end = stream->bytes_read + credit;
    recompute_claim(claim);
}

void cuv_memory_mark_shared_carrier(cuv_stream *carrier) {
    for (cuv_stream *at = carrier; at; at = at->carrier) {
        cuv_memory_release_claim(at);
        at->flags = (at->flags | CUV_S_SHARED) & ~(uint32_t)CUV_S_ACCOUNTED;
    }
    carrier->flags |= CUV_S_ACCOUNTED;
}

uint64_t cuv_stream_account(const cuv_stream *stream) { return cuv_stream_bottom(stream)->account; }

void cuv_stream_set_account(cuv_stream *stream, uint64_t id) {
    for (cuv_stream *at = stream; at; at = at->carrier) at->account = id;
    for (cuv_stream *at = stream; at; at = at->carrier) {
        if (!at->claim || at->claim->account->id == id) continue;
        void (*measure)(cuv_stream *) = at->claim->measure;
        cuv_memory_release_claim(at);
        cuv_memory_update_backlog(at);
        if (measure) measure(at);
    }
}
