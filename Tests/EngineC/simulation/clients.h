// SPDX-License-Identifier: MIT
// The service and the clients of the simulation. Both check each byte that they get.
#ifndef SIMULATION_CLIENTS_H
#define SIMULATION_CLIENTS_H

#include "network.h"

enum { CLIENT_MAX_CALLS = 1024 };

/// Makes calls, one after the other. Set the first group of fields, and leave the rest 0.
typedef struct client {
    uint32_t up, down;     ///< bytes of each body
    uint64_t pause;        ///< between two calls
    uint64_t until;        ///< no further call begins after this time
    bool keeps;            ///< all calls use one connection
    bool is_chunked;       ///< the request has short writes between its pieces

    cuv_stream *stream;
    cuv_timer *timer;
    uint64_t began, sent, received;
    bool is_calling;
    size_t count;
    uint64_t times[CLIENT_MAX_CALLS];
} client;

/// Returns a client with these settings, whose first call begins after `delay`; UINT64_MAX: with client_call.
client *client_start(cuv_loop *loop, const client *settings, uint64_t delay);
/// Makes one more call now.
void client_call(client *c);

void service_accept(cuv_stream *stream);
/// Returns the bytes of all bodies that have arrived, in both directions.
uint64_t body_bytes(void);

#endif
