# SPDX-License-Identifier: MIT
# Fixtures and helpers of test_inspector.py that other tests use, too.

import http.client
import json
import re

from harness.usage import eventually


class Inspector:
    """The address that the agent shows, and its API."""

    def __init__(self, agent):
        line = agent.wait_line(lambda line: line["msg"] == "inspector")
        self.host, self.secret = re.fullmatch(r"http://([^/]+)/#(\w{20,})", line["url"]).groups()

    def ask(self, path, body=None, secret=None, host=None):
        """The response to a request of the page: its status, headers and body."""
        connection = http.client.HTTPConnection(self.host, timeout=30)
        headers = {"Authorization": f"Bearer {self.secret if secret is None else secret}", "Host": host or self.host}
        connection.request("GET" if body is None else "POST", path, body, headers)
        response = connection.getresponse()
        data = response.read()
        connection.close()
        return response.status, response.headers, data

    def get(self, path, body=None):
        status, _, data = self.ask(path, body)
        assert status == 200, (path, status, data)
        return json.loads(data)

    def rows(self, text="", since=0):
        """The requests that fit and have changed after `since`, oldest first."""
        news = self.get(f"/requests?since={since}&text={text}")
        self.changes, rows = news["changes"], news["requests"]
        while news["more"]:
            news = self.get(f"/requests?before={rows[-1]['id']}&text={text}")
            rows += news["requests"]
        return rows[::-1]

    def row(self, target, state="done"):
        """Waits until the last request for the target has this state."""

        def last():
            rows = [row for row in self.get("/requests")["requests"][::-1] if row["target"] == target]
            return rows[-1] if rows and rows[-1]["state"] == state else None

        return eventually(last, what=f"{target} {state}")

    def body(self, row, side):
        return self.ask(f"/requests/{row['id']}/{side}")[2]
