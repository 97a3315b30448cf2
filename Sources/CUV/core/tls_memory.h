// SPDX-License-Identifier: MIT
// Memory for OpenSSL's large buffers. Any thread.
#ifndef CUV_TLS_MEMORY_H
#define CUV_TLS_MEMORY_H

/// Makes OpenSSL allocate its large buffers outside the heap. Measured with 500 tunnels at once: in the heap, the
/// buffers of the handshakes leave holes, and an idle tunnel costs an agent 54 KiB instead of 22. Call it before the
/// process uses OpenSSL, and only in a process that belongs to Piko alone. Later calls have no effect.
void cuv_tls_memory_prepare(void);

/// Returns the memory of all free slots to the system.
void cuv_tls_memory_trim(void);

#endif
