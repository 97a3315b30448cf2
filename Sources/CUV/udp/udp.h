// SPDX-License-Identifier: MIT
// What only the engine needs of UDP sockets. Loop thread only.
#ifndef UDP_H
#define UDP_H

#include "cuv_udp.h"

cuv_loop *udp_loop(const cuv_udp *udp);

#endif
