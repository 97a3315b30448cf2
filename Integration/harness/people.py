# SPDX-License-Identifier: MIT
# People at the command line: a server where they log in with the provider of the tests, and a home for each of them,
# with a browser that `piko login` opens.

import contextlib
import html
import mmap
import os
import pathlib
import re
import subprocess
import time
import unittest.mock

from peer import tls
from peer.provider import CLIENT, SECRET, Browser, Provider

from .piko import binary
from .ports import free_port
from .tokens import SECRET as TOKENS
from .tokens import bearer, ec_key, key_set
from .usage import eventually

SOURCE = pathlib.Path(__file__).parent / "clock.c"
KEY = ec_key()


class Clock:
    """The clocks of the processes that get `env`. `set` says by how many seconds their wall clock is ahead.

    A step that must precede an expiry or a timeout runs while a clock is stopped, so it may take any time. After the
    block, the clock jumps to the real time."""

    AHEAD, WALL_STOP, MONOTONIC_STOP = range(3)  # the fields of `settings` in clock.c

    def __init__(self, directory):
        library, self.file = directory / "clock.so", directory / "clock"
        subprocess.run(["clang", "-shared", "-fPIC", "-O1", SOURCE, "-o", library], check=True)
        self.file.write_bytes(bytes(24))
        with open(self.file, "r+b") as file:
            self.settings = memoryview(mmap.mmap(file.fileno(), 0)).cast("q")
        self.env = {"LD_PRELOAD": str(library), "CLOCK_AHEAD": str(self.file)}

    def set(self, seconds):
        self.settings[self.AHEAD] = seconds

    def without_expiry(self):
        """A block in which the wall clock is stopped, so no token expires."""
        return self._stopped(self.WALL_STOP, time.time_ns())

    def without_timeouts(self):
        """A block in which the monotonic clock is stopped, so no timer fires."""
        return self._stopped(self.MONOTONIC_STOP, time.monotonic_ns())

    @contextlib.contextmanager
    def _stopped(self, field, now):
        """Yields a function that lets the clock run for some seconds more. It does not wait for them."""

        def advance(seconds):
            self.settings[field] += int(seconds * 1e9)

        self.settings[field] = now
        try:
            yield advance
        finally:
            self.settings[field] = 0


class Office:
    """A node with `rules` where people log in, at `url`. `more`: further nodes with the same rules.

    With a certificate in `identity`, the port for clients speaks TLS."""

    def __init__(self, piko, rules, *flags, env=None, identity=None):
        self.piko = piko
        self.provider = Provider(KEY, key_set(one=KEY))
        self.port = free_port()
        self.domain = f"localhost:{self.port}"
        scheme = "https" if identity else "http"
        self.url = f"{scheme}://{self.domain}"
        file = piko.directory / "office.yaml"
        file.write_text(rules)
        self.flags = [
            *("--config.path", file, "--proxy.public-url", f"{scheme}://*.{self.domain}"),
            *("--login.issuer", self.provider.url, "--login.client-id", CLIENT, "--login.client-secret", SECRET),
            *("--proxy.auth.hmac-secret-key", TOKENS, *flags),
            *(identity.flags("proxy.tls") if identity else ()),
        ]
        self.node = piko.server(*self.flags, "--proxy.bind-addr", f"127.0.0.1:{self.port}", env=env)
        self.node.proxy = f"127.0.0.1:{self.port}"

    def trusted(self, authority):
        """A block in which the test's own clients speak TLS to the node."""
        return unittest.mock.patch.dict(tls.trusted, {self.node.proxy: authority.context()})

    def close(self):
        self.provider.close()


class Person:
    """Somebody with a home and a browser. `claims`: what the provider says about them."""

    def __init__(self, office, name, **claims):
        self.office = office
        self.claims = {"sub": name, "email": f"{name}@example.com", "email_verified": True, **claims}
        self.home = office.piko.directory / name
        self.home.mkdir()
        self.asked = self.home / "asked"
        opener = self.home / "xdg-open"
        opener.write_text(f'#!/bin/sh\necho "$1" >"{self.asked}.new" && mv "{self.asked}.new" "{self.asked}"\n')
        opener.chmod(0o755)
        self.env = {"HOME": str(self.home), "XDG_CONFIG_HOME": "", "PATH": f"{self.home}:{os.environ['PATH']}"}
        self.browser = Browser(office.domain, lambda: office.node.proxy)
        self.file = self.home / ".config/piko/login"
        self.prefix = []

    def run(self, *words, browser=False):
        """Starts a command in a terminal of this person."""
        env = {**os.environ, **self.env, "DISPLAY": ":0" if browser else "", "WAYLAND_DISPLAY": ""}
        env.pop("SSH_CONNECTION", None)
        return subprocess.Popen(
            [str(word) for word in (*self.prefix, binary(), *words)], env=env, text=True,
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)

    @property
    def bearer(self):
        """The login of `log_in` as a header field."""
        return bearer(self.file.read_text().split()[2], "Authorization")

    def agree(self, url, to=b"piko login"):
        """Logs in with the browser and lets the program in. Returns the page that follows."""
        self.office.provider.person = self.claims
        question = self.browser.open(url)
        if b"You have logged out" in question.body:
            link = re.search(r'href="([^"]+)"', question.body.decode())[1]
            question = self.browser.open(html.unescape(link))
        assert to in question.body and self.claims["email"].encode() in question.body, question.body
        action = html.unescape(re.search(r'action="([^"]+)"', question.body.decode())[1])
        return self.browser.send(action, "POST", [*Browser.PAGE, ("Origin", self.office.url)], b"")

    def log_in(self, url=None, *flags):
        """`piko login` opens the browser, which brings the code back. Returns what the command has printed."""
        self.asked.unlink(missing_ok=True)
        command = self.run("login", url or self.office.url, *flags, browser=True)
        try:
            eventually(self.asked.exists, what="an open browser")
            back = self.agree(self.asked.read_text().strip()).get("location").decode()
            assert back.startswith("http://127.0.0.1:")
            assert b"Go back to the terminal" in self.browser.open(back).body
            command.wait(20)  # with an open terminal
            out = command.stdout.read()
        finally:
            command.kill()
        assert command.returncode == 0, out
        return out
