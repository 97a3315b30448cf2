// SPDX-License-Identifier: MIT
// What the stream core tells a recorder. Only for streams with a recorder. Loop thread only.
#ifndef CUV_RECORD_INTERNAL_H
#define CUV_RECORD_INTERNAL_H

#include "cuv_record.h"

/// Adds bytes to the stream's record.
void cuv_record_add(cuv_stream *stream, cuv_side side, const cuv_span *spans, int count);
/// The stream has closed.
void cuv_record_end(cuv_stream *stream);

#endif
