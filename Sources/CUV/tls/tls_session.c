// SPDX-License-Identifier: MIT
// Stores a client's sessions, one for each server name. Resuming a session needs no certificates and no signatures (RFC
// 8446 2.2). Sessions are stored by name, because the certificate was verified for that name. Any thread: the context's
// lock protects them.
#include <openssl/ssl.h>
#include <stdlib.h>
#include <string.h>

#include "tls_stream.h"

static cuv_tls_session *find(const cuv_tls_context *context, const char *name) {
    for (int i = 0; context->sessions && i < CUV_TLS_SESSIONS; i++) {
        cuv_tls_session *at = &context->sessions[i];
        if (at->name && strcmp(at->name, name) == 0) return at;
    }
    return NULL;
}

static void clear(cuv_tls_session *at) {
    free(at->name);
    SSL_SESSION_free(at->session);
    *at = (cuv_tls_session){0};
}

// Returns a slot for `name`: a free one, or the least recently used one. Returns NULL when out of memory.
static cuv_tls_session *make_room(cuv_tls_context *context, const char *name) {
    if (!context->sessions) context->sessions = calloc(CUV_TLS_SESSIONS, sizeof *context->sessions);
    if (!context->sessions) return NULL;
    cuv_tls_session *oldest = context->sessions;
    for (int i = 0; i < CUV_TLS_SESSIONS; i++) {
        if (context->sessions[i].used < oldest->used) oldest = &context->sessions[i];
    }
    clear(oldest);
    oldest->name = strdup(name);
    return oldest->name ? oldest : NULL;
}

SSL_SESSION *cuv_tls_session_take(cuv_tls_context *context, const char *name) {
    SSL_SESSION *session = NULL;
    pthread_mutex_lock(&context->lock);
    cuv_tls_session *at = find(context, name);
    if (at && SSL_SESSION_is_resumable(at->session)) {
        session = at->session;
        SSL_SESSION_up_ref(session);
        at->used = ++context->clock;
    }
    pthread_mutex_unlock(&context->lock);
    return session;
}

// Stores the session of a server, in place of an older one. Takes ownership of the reference.
static void keep(cuv_tls_context *context, const char *name, SSL_SESSION *session) {
    pthread_mutex_lock(&context->lock);
    cuv_tls_session *at = find(context, name);
    if (!at) at = make_room(context, name);
    if (at) {
        SSL_SESSION_free(at->session);
        at->session = session;
        at->used = ++context->clock;
    } else {
        SSL_SESSION_free(session);
    }
    pthread_mutex_unlock(&context->lock);
}

void cuv_tls_session_forget(cuv_tls_context *context, const char *name) {
    pthread_mutex_lock(&context->lock);
    cuv_tls_session *at = find(context, name);
    if (at) clear(at);
    pthread_mutex_unlock(&context->lock);
}

void cuv_tls_sessions_free(cuv_tls_context *context) {
    for (int i = 0; context->sessions && i < CUV_TLS_SESSIONS; i++) clear(&context->sessions[i]);
    free(context->sessions);
}

int cuv_tls_on_session(SSL *ssl, SSL_SESSION *session) {
    tls_stream *tls = SSL_get_app_data(ssl);
    if (!tls->name) return 0;
    tls->ticketed = true;
    keep(tls->context, tls->name, session);
    return 1;
}
