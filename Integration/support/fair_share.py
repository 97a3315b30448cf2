# SPDX-License-Identifier: MIT
# Fixtures and helpers of test_fair_share.py that other tests use, too.




def hang(conn, head):
    conn.service.requests.put(head)
    conn.read_to_end()
