// SPDX-License-Identifier: MIT
// The functions that listeners use to take sockets from the file descriptor store (cuv_fd_store.h) and to add them. Any
// thread.
#ifndef FD_STORE_H
#define FD_STORE_H

#include "cuv_tcp.h"

/// Whether an adopted socket listens at this address.
bool cuv_fd_store_has(const cuv_address *at);

/// Returns the adopted socket that listens at this address, or -1. The caller owns it.
int cuv_fd_store_take(const cuv_address *at);

/// Closes the adopted sockets with this port, so that another address can bind it. Returns whether there were any.
bool cuv_fd_store_release_port(uint16_t port);

/// Adds a new listening socket to the store; before cuv_fd_store_commit, it only queues it. Returns false if the socket
/// will not be stored.
bool cuv_fd_store_add(int fd);

/// Closes a stored socket. Its duplicate in the store keeps listening, unless cuv_fd_store_set_retain_closed(false) was
/// called.
void cuv_fd_store_close(int fd);

#endif
