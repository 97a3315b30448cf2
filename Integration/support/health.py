# SPDX-License-Identifier: MIT
# Fixtures and helpers of test_health.py that other tests use, too.


from peer import http1
from peer.service import Connection, Service


class Patient(Service):
    """A service that answers its health check with `status`, and knows the headers of the last one."""

    def __init__(self, name: str, status: int = 200, port: int = 0) -> None:
        self.name = name
        self.status = status
        self.checks = 0
        self.checked: http1.Head | None = None
        super().__init__(self.answer, port=port)

    def answer(self, conn: Connection, head: http1.Head) -> None:
        if head.target == b"/healthz":
            self.checked = head
            self.checks += 1
            return conn.reply(self.status, b"", [("Location", "/elsewhere")])
        conn.reply(200 if self.status < 400 else 500, self.name.encode())
