# SPDX-License-Identifier: MIT
# A sticky endpoint in the office: two instances of an HTTPS service, each with an agent, and users with cookies.

import threading

from harness.background import Background
from harness.certificates import Authority
from harness.tokens import bearer
from harness.usage import eventually
from peer.client import Client
from peer.service import reply
from peer.wire import Ended
from support.sticky import Jar
from support.tls_services import SecureService

from .deployment import INGRESS
from .network import DOMAIN


class Shop(Background):
    """All users begin at the first instance. `moves` and `failures` have an element for each such request."""

    def __init__(self, deployment):
        super().__init__()
        self.deployment, self.token = deployment, deployment.issue("client", "shop")
        self.authority = Authority(deployment.office.directory)
        self.services, self.agents, self.moves, self.failures = [], [], [], []
        self.jars = [Jar() for _ in range(8)]

        self.add_instance("first")
        assert {jar.keep(self.visit(jar, "GET")) for jar in self.jars} == {b"first"}
        self.add_instance("second")

    def add_instance(self, name):
        deployment, context = self.deployment, self.authority.server_context(self.authority.identity())
        with deployment.office.entered():
            service = SecureService(context, handler=reply(200, name.encode(), [("Connection", "close")]), record=False)
        self.services.append(deployment.cleanup.enter_context(service))

        listener = {"endpoint_id": "shop", "addr": f"https://{service.addr}", "sticky": True}
        listener["tls"] = {"root_cas": str(self.authority.roots)}
        config = {"connect": {"token": deployment.issue("agent", "shop", "--name", name)}, "listeners": [listener]}
        self.agents.append(deployment.start_daemon(deployment.office, f"shop-{name}", "agent", config))
        eventually(lambda: sum(node.endpoints().get("shop", 0) for node in deployment.nodes) == 2 * len(self.agents), 60)
        deployment.settle()

    def visit(self, jar, method):
        with Client(INGRESS, timeout=30) as client:
            fields, body = [bearer(self.token), *jar.fields], b"order" if method == "POST" else None
            return client.request("shop", "/", method, fields, body, host=f"shop.{DOMAIN}").response()

    def browse(self, number):
        jar, home = self.jars[number], b"first"
        while not self.stopped.wait(0.4 + 0.3 * number):
            try:
                response = self.visit(jar, "POST" if number % 2 else "GET")
            except (Ended, OSError) as error:
                self.failures.append(repr(error))
                continue
            if response.status != 200:
                self.failures.append(response.body)
            elif jar.keep(response) != home:
                home = response.body
                self.moves.append(number)

    def run(self):
        users = [threading.Thread(target=self.browse, args=(number,)) for number in range(len(self.jars))]
        for user in users:
            user.start()
        for user in users:
            user.join()
