// SPDX-License-Identifier: MIT
// Closes the carriers that a resumable stream no longer needs. It does so gracefully, because nodes would log a reset
// as a failure. Loop thread only.
#ifndef RESUME_CLOSING_H
#define RESUME_CLOSING_H

#include "core/stream_core.h"

/// `is_delivered`: the peer has acknowledged all bytes.
void resume_end_carrier(cuv_stream *carrier, bool is_delivered);
void resume_end_replaced_carrier(cuv_stream *carrier);

#endif
