# SPDX-License-Identifier: MIT
# What the service and its clients must agree on.

import base64
import hashlib
import random

# Takes 0.4 s at 20 Mbit/s, so it ends well within a grace period of 3 s.
DOWNLOAD = random.Random(0).randbytes(1 << 20)


def accept_key(key):
    return base64.b64encode(hashlib.sha1(key + b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11").digest())
