// SPDX-License-Identifier: MIT
// A TLS stream, and what move.c needs of it. Loop thread only.
#ifndef CUV_TLS_STREAM_H
#define CUV_TLS_STREAM_H

#include "core/buf.h"
#include "core/stream_core.h"
#include "cuv_timer.h"
#include "tls_context.h"

struct x509_st;
struct x509_store_ctx_st;

/// Which certificate a server's stream presents.
typedef enum tls_choice {
    TLS_CHOICE_NONE,      // that of its context, or not asked yet
    TLS_CHOICE_ASKED,     // the handshake waits for the answer
    TLS_CHOICE_MADE,
    TLS_CHOICE_REFUSED,   // there is no certificate for the name
} tls_choice;

/// A server waits for its turn with each message of a client's handshake, because the answer takes long.
typedef enum tls_turn {
    TLS_TURN_OVER,
    TLS_TURN_NEEDED,
    TLS_TURN_AWAITED,
} tls_turn;

typedef struct tls_stream {
    cuv_stream base;
    cuv_tls_context *context;  // holds a reference
    struct ssl_st *ssl;        // NULL after the stream has moved to another loop
    char *name;                // client: the server's name; server: NULL
    cuv_tls_rejection *rejection;  // client: why the handshake has failed, otherwise NULL
    cuv_timer *deadline;       // timeout of the handshake, otherwise NULL
    cuv_span in;               // bytes from the carrier's on_read that OpenSSL has not read yet
    cuv_buf *out;              // records that the current call has produced
    size_t expected;           // payload bytes that the current call still has to encrypt
    cuv_queue pending;         // payload that waits for the handshake or for the end of the iteration
    cuv_hook flush;            // sends it at the end of the iteration; before that, continues the handshake
    cuv_tls_asked asked;       // NULL: the context's certificate is presented
    uint64_t answers;          // bytes that OpenSSL wrote in response to the peer since the carrier's queue was empty
    int carrier_error;         // error of a write to the carrier; returned instead of OpenSSL's error
    uint8_t choice;            // tls_choice
    uint8_t turn;              // tls_turn
    bool http2;                // HTTP/2 is accepted beside HTTP/1.1
    bool handshaking;
    bool keeps_buffers;        // OpenSSL does not free its buffers after each record
    bool fresh;                // nothing was received from the peer yet
    bool ticketed;             // a session ticket was received since OpenSSL's buffers were freed
    bool notified;             // our close_notify was sent
    bool peer_ended;           // the peer's close_notify was received
} tls_stream;

extern const cuv_stream_ops cuv_tls_ops;

static inline tls_stream *tls_of(const cuv_stream *stream) { return (tls_stream *)(uintptr_t)stream; }

/// Creates a stream on `carrier`, without OpenSSL's object. Returns NULL only when out of memory.
tls_stream *tls_new(cuv_stream *carrier, cuv_tls_context *context, const cuv_owner *owner, void *ctx);
/// Connects OpenSSL's object to the stream; called again after a move. Returns false when out of memory.
bool tls_connect_bio(tls_stream *tls);
/// Becomes the user of the carrier.
void tls_take_carrier(tls_stream *tls);
/// Encrypts and sends all pending payload. Returns 0 or an error. Runs no callbacks.
int tls_send_pending(tls_stream *tls, bool more);
/// Writes the records of the current call to the carrier. Returns 0 or the carrier's error.
int tls_flush_output(tls_stream *tls, bool more);
/// Fails the stream with `error`. Sends what OpenSSL has written (an alert), then closes the carrier.
void tls_fail(tls_stream *tls, int error);

/// Makes a client's ClientHello fit into one packet, if its groups allow that. Call it before the handshake.
void tls_shrink_hello(tls_stream *tls);

/// Keeps the first line of `in`, the first bytes from a server, if they are text.
void tls_record_plain_text(tls_stream *tls);
/// Writes the pin of a certificate's public key. Returns false if there is none.
bool tls_write_pin(const struct x509_st *certificate, char out[CUV_TLS_PIN_SIZE]);
/// Keeps the facts of a server's certificate that has failed verification.
void tls_record_certificate(struct x509_store_ctx_st *verification);

#endif
