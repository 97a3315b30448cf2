# SPDX-License-Identifier: MIT
# Fixtures and helpers of test_agent_tunnels.py that other tests use, too.

import threading

from peer.server import ask


def request(session, **options):
    """Sends one request on its own stream, as a node does."""
    stream = session.open()
    try:
        return ask(stream, **options)
    finally:
        stream.close()


def in_background(call):
    """Runs the call on a thread and returns a function that waits for its result."""
    answers = []
    thread = threading.Thread(target=lambda: answers.append(call()), daemon=True)
    thread.start()

    def result(timeout=10.0):
        thread.join(timeout)
        assert answers, "no answer"
        return answers[0]
    return result
