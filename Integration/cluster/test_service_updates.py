# SPDX-License-Identifier: MIT
# Rolling updates of two slowly starting services with `health` and `sticky`, in the reference deployment.

import contextlib
import itertools
import signal
import socket
import time

import pytest
from harness.background import Background
from harness.ports import free_port
from harness.tokens import bearer
from harness.usage import eventually
from peer import http1
from peer.client import Client
from peer.service import Service
from peer.wire import Ended
from support.sticky import Jar

from .reference.deployment import INGRESS
from .reference.network import DOMAIN

pytestmark = [pytest.mark.namespaces, pytest.mark.long, pytest.mark.timeout(600)]
WARM_UP = 4


class Instance(Service):
    """One run of an application. It answers 503 while it warms up, and finishes its requests when it stops."""

    def __init__(self, name, port, warm_up):
        self.name, self.ready_at, self.is_stopping = name, time.monotonic() + warm_up, False
        super().__init__(self.answer, port=port, record=False)

    def answer(self, conn, head):
        conn.read_body(head)
        status = 200 if time.monotonic() > self.ready_at else 503
        conn.reply(status, self.name, [("Connection", "close")] if self.is_stopping else [])

    def stop(self):
        self.is_stopping = True
        self.listener.shutdown(socket.SHUT_RDWR)
        time.sleep(1)
        self.close()


class User(Background):
    """A browser that sends GET and POST requests through the ingress. `path` has the services that it has met."""

    def __init__(self, token):
        super().__init__()
        self.token, self.jar, self.path, self.failed, self.count = token, Jar(), [], [], 0

    def request(self, method):
        fields = [("Host", f"shop.{DOMAIN}"), self.token, ("Content-Length", "0"), *self.jar.fields]
        with Client(INGRESS, timeout=30) as client:
            client.send(http1.head_bytes(f"{method} /app/ HTTP/1.1", fields))
            response = client.response()
        name = self.jar.keep(response)
        self.count += 1
        if response.status != 200:
            self.failed.append((response.status, name))
        elif self.path[-1:] != [name]:
            self.path.append(name)

    def run(self):
        for method in itertools.cycle(["GET", "POST"]):
            try:
                self.request(method)
            except (Ended, OSError) as error:
                self.failed.append(error)
            if self.stopped.wait(0.1):
                return


class Newcomer(User):
    """Each request is the first one of a browser, so it can reach any service."""

    def request(self, method):
        self.jar = Jar()
        super().request(method)


class Replica:
    """A service and its agent at a site."""

    def __init__(self, deployment, site, token, warm_up=WARM_UP):
        self.deployment, self.site, self.token, self.port = deployment, site, token, free_port()
        self.start_service(warm_up)
        listener = {"endpoint_id": "shop/app", "addr": self.service.addr, "strip_path": True}
        config = {"connect": {"token": token}, "listeners": [{**listener, "health": "/healthz", "sticky": True}]}
        self.agent = deployment.start_daemon(site, f"shop-{self.port}", "agent", config)

    def start_service(self, warm_up=WARM_UP):
        with self.site.entered():
            self.service = Instance(f"{self.port} {time.monotonic():.1f}".encode(), self.port, warm_up)
        self.deployment.cleanup.callback(self.service.close)

    def stop(self):
        """Both get SIGTERM at once, as in a pod."""
        self.agent.process.signal(signal.SIGTERM)
        self.service.stop()
        assert self.agent.process.wait(30) == 0


def surge(replica, serves):
    """Kubernetes starts the new pod before it stops the old one."""
    new = Replica(replica.deployment, replica.site, replica.token)
    serves(new)
    replica.stop()
    return new


def recreate(replica, serves):
    replica.stop()
    new = Replica(replica.deployment, replica.site, replica.token)
    serves(new)
    return new


def in_place(replica, serves):
    """The agent stays. It learns of the restart from a failed dial, so the service stays down until there was one."""

    def failed_dials():
        return sum(replica.agent.process.log.count(text) for text in ("service not reached", "accepts no connections"))

    before = failed_dials()
    replica.service.stop()
    eventually(lambda: failed_dials() > before, 30, "a failed dial")
    replica.start_service()
    serves(replica)
    return replica


@pytest.mark.parametrize("update", [surge, recreate, in_place])
def test_a_rolling_update_fails_no_request_and_moves_only_the_browsers_of_a_service_that_stops(
    deployment, result, update
):
    deployment = deployment(grace=3)
    client = bearer(deployment.production.token("proxy"))

    def serves(replica):
        def reached():
            user = User(client)
            user.request("GET")
            return user.path == [replica.service.name]

        eventually(reached, 60, "a new browser at the new service")

    token = deployment.issue("agent", "shop")
    replicas = [Replica(deployment, site, token, warm_up=0) for site in (deployment.office, deployment.plant)]
    for replica in replicas:
        serves(replica)
    users, stopped = [], []
    with contextlib.ExitStack() as running:
        newcomer = running.enter_context(Newcomer(client))
        for _, index in itertools.product(range(2), range(2)):
            users.extend(running.enter_context(User(client)) for _ in range(4))
            eventually(lambda: all(user.path or user.failed for user in users))
            stopped.append(replicas[index].service.name)
            replicas[index] = update(replicas[index], serves)
            for user in users:
                assert set(user.path[:-1]) <= set(stopped), f"it has left a service that runs: {user.path}"
    result.update(requests=sum(user.count for user in [*users, newcomer]), moves=sum(len(user.path) - 1 for user in users))
    assert [failure for user in [*users, newcomer] for failure in user.failed] == []
    assert all(len(set(user.path)) == len(user.path) for user in users), [user.path for user in users]
