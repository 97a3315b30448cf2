// SPDX-License-Identifier: MIT
// CWire: parsers and writers for wire formats. Umbrella header.
//
// All functions are pure: they do not allocate memory, do not read globals or the clock, and do not use libuv.
// Any thread.
// A parser returns > 0: the number of consumed bytes; 0: it needs more bytes and has changed nothing; or < 0: an error
// CW_E_... Errors are permanent: the same bytes give the same error, also with more bytes behind them.
#ifndef CWIRE_H
#define CWIRE_H

#include "cw_big_endian.h"
#include "cw_error.h"
#include "cw_ws_frame.h"
#include "cw_ws_mask.h"
#include "cw_yamux_frame.h"
#include "cw_chunked.h"
#include "cw_head_scan.h"
#include "cw_hello.h"
#include "cw_resume.h"
#include "cw_lane_frame.h"

#endif
