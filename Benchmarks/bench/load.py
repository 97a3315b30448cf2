# SPDX-License-Identifier: MIT
# Runs a load generator once, for a limited time, and returns its results as numbers. A run with errors raises an error.
"""Runs load generators."""

import json
import re
import subprocess
import time

from .process import BenchError
from .subjects import GRPC_CALLS

UNITS = {"us": 1e-6, "ms": 1e-3, "s": 1.0, "m": 60.0}


def wrk(url, connections, seconds, host, threads=1, script=None, headers=()):
    """Returns requests, seconds, p50, p99 (seconds) of one run."""
    command = ["wrk", "-t", str(threads), "-c", str(connections), "-d", f"{seconds}s", "--latency", "--timeout", "10s"]
    command += ["-H", f"Host: {host}"] if script is None else ["-s", script]
    command += [word for header in headers for word in ("-H", header)]
    text = _run(command + [url], seconds + 30)
    if "Socket errors" in text or "Non-2xx" in text:
        raise BenchError("wrk saw errors: " + " ".join(re.findall(r"(?:Socket errors|Non-2xx).*", text)))
    requests, took = re.search(r"(\d+) requests in ([\d.]+[a-z]+)", text).groups()
    if int(requests) == 0:
        raise BenchError("wrk got no answer")
    return {
        "requests": int(requests),
        "seconds": _duration(took),
        "p50": percentile(text, 50),
        "p99": percentile(text, 99),
    }


def h2load(url, connections, streams, seconds, host):
    """Requests over HTTP/2, `streams` at once on each connection. Returns what wrk() returns."""
    command = ["h2load", "-c", str(connections), "-m", str(streams), "-D", str(seconds), "-H", f":authority: {host}"]
    text = _run(command + [url], seconds + 30)
    total, failed = re.search(r"requests: .* (\d+) succeeded, (\d+) failed", text).groups()
    if int(failed) or int(total) == 0 or re.search(r"[1-9]\d* [345]xx", text):
        raise BenchError("h2load saw errors: " + " ".join(re.findall(r"(?:requests|status codes): .*", text)))
    took = re.search(r"^time for request: +\S+ +(\S+) +(\S+)", text, re.MULTILINE)
    return {
        "requests": int(total),
        "seconds": seconds,
        "p50": _duration(took.group(2)),
        "p99": _duration(took.group(1)),
    }


class Steady:
    """A load of 200 requests a second over four connections on one core, until it is stopped."""

    def __init__(self, url, host, log, core):
        self.log = log
        command = ["taskset", "-c", str(core), "h2load", "--h1", "--rps", "50", "-c", "4", "-D", "600", "--log-file", log]
        self.process = subprocess.Popen(
            [*command, "-H", f":authority: {host}", url], stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL
        )

    def stop(self, since=0):
        """Returns how many requests failed, and how many seconds each one after `since` took."""
        self.process.terminate()
        self.process.wait(10)
        with open(self.log, encoding="ascii") as file:
            rows = [line.split() for line in file if line.endswith("\n")]
        times = [int(row[2]) / 1e6 for row in rows if int(row[0]) > since * 1e6]
        if not times:
            raise BenchError("h2load got no answer")
        return sum(row[1] != "200" for row in rows), times


def grpc(port, seconds, host):
    """Unary gRPC calls, one after the other. Returns what wrk() returns."""
    sample = json.loads(_run([*GRPC_CALLS, "call", str(port), str(seconds), host], seconds + 30))
    return {**sample, "seconds": seconds}


def iperf3(port, seconds, reverse):
    """Returns the received bytes and the seconds of one stream. `reverse`: the service sends."""
    command = ["iperf3", "-J", "-c", "127.0.0.1", "-p", str(port), "-t", str(seconds)] + (["-R"] if reverse else [])
    for _ in range(20):
        answer = json.loads(_run(command, seconds + 30, accept_failure=True))
        if "busy" not in answer.get("error", ""):
            break
        time.sleep(0.1)  # The server still handles the end of the previous run.
    if "error" in answer:
        raise BenchError("iperf3: " + answer["error"])
    received = answer["end"]["sum_received"]
    return {"bytes": received["bytes"], "seconds": received["seconds"]}


def handshakes(port, seconds, clients):
    """Each client makes full TLS handshakes, one after the other. Returns their total number and the seconds."""
    command = ["openssl", "s_time", "-connect", f"127.0.0.1:{port}", "-new", "-time", str(seconds)]
    running = [
        subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        for _ in range(clients)
    ]
    began, total = time.monotonic(), 0
    for client in running:
        text = client.communicate(timeout=seconds + 30)[0]
        found = re.search(r"(\d+) connections in [\d.]+ real seconds", text)
        if client.returncode != 0 or not found:
            raise BenchError("openssl s_time: " + text.strip()[-200:])
        total += int(found.group(1))
    return {"requests": total, "seconds": time.monotonic() - began, "p50": 0, "p99": 0}


def _run(command, timeout, accept_failure=False):
    try:
        done = subprocess.run(
            command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=timeout, check=False
        )
    except subprocess.TimeoutExpired as late:
        raise BenchError(f"{command[0]} did not end within {timeout} s") from late
    if done.returncode != 0 and not accept_failure:
        raise BenchError(f"{command[0]}: {(done.stderr or done.stdout).strip()}")
    return done.stdout


def percentile(text, percent):
    """Returns the seconds within which this share of wrk's requests was answered."""
    return _duration(re.search(rf"^\s+{percent}%\s+(\S+)", text, re.MULTILINE).group(1))


def _duration(text):
    number, unit = re.fullmatch(r"([\d.]+)([a-z]+)", text).groups()
    return float(number) * UNITS[unit]
