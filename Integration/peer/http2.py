# SPDX-License-Identifier: MIT
# A service that speaks HTTP/2: records the requests, and sends exactly the given fields.

import h2.config
import h2.connection
import h2.events

from . import tls
from .service import Service


class Request:
    """A received request. `fields` and `trailers` are lists of pairs, with the pseudo fields."""

    def __init__(self, fields):
        self.fields, self.body, self.trailers = fields, b"", []

    def get(self, name):
        return next((value for key, value in self.fields if key == name), None)


class HTTP2Service(Service):
    """`answer(request)` returns the parts of the response: a list of fields becomes HEADERS, and bytes become DATA. The
    last part ends the stream. With a context, the service speaks TLS."""

    def __init__(self, answer, context=None, **where):
        self.answer, self.context = answer, context
        if context:
            context.set_alpn_protocols(["h2"])
        super().__init__(self.speak, raw=True, **where)

    def speak(self, conn):
        if self.context:
            conn.sock = tls.TLSSocket(conn.sock, self.context, server=True)
        config = h2.config.H2Configuration(client_side=False, header_encoding="utf-8", validate_outbound_headers=False)
        state = h2.connection.H2Connection(config)
        state.initiate_connection()
        conn.send(state.data_to_send())
        streams = {}
        while data := conn.read_some():
            for event in state.receive_data(data):
                self.take(state, streams, event)
            conn.send(state.data_to_send())

    def take(self, state, streams, event):
        if isinstance(event, h2.events.RequestReceived):
            streams[event.stream_id] = Request(event.headers)
        elif isinstance(event, h2.events.DataReceived):
            streams[event.stream_id].body += event.data
            state.acknowledge_received_data(event.flow_controlled_length, event.stream_id)
        elif isinstance(event, h2.events.TrailersReceived):
            streams[event.stream_id].trailers = event.headers
        elif isinstance(event, h2.events.StreamEnded):
            request = streams.pop(event.stream_id)
            self.requests.put(request)
            self.send(state, event.stream_id, self.answer(request))

    def send(self, state, stream, parts):
        for number, part in enumerate(parts, 1):
            put = state.send_data if isinstance(part, bytes) else state.send_headers
            put(stream, part, end_stream=number == len(parts))
