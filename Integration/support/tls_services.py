# SPDX-License-Identifier: MIT
# Fixtures and helpers of test_tls_services.py that other tests use, too.



from peer import tls
from peer.service import Service


class SecureService(Service):
    """A scripted service that speaks TLS."""

    def __init__(self, context, **options):
        self.context = context
        self.names = []   # server names that the clients sent, or None
        self.serials = []   # serial numbers of the clients' certificates
        self.refused = []   # errors of failed handshakes
        self.drops = 0   # so many of the next handshakes get no response
        context.sni_callback = lambda sock, name, context: self.names.append(name)
        super().__init__(**options)

    def run(self, conn):
        if self.drops:
            self.drops -= 1
            conn.read_some()
            return conn.close()
        try:
            conn.sock = tls.TLSSocket(conn.sock, self.context, server=True)
        except OSError as error:
            self.refused.append(str(error))
            return conn.close()
        if shown := conn.sock.tls.getpeercert():
            self.serials.append(shown["serialNumber"].lstrip("0"))
        super().run(conn)
