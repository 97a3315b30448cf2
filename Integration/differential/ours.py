# SPDX-License-Identifier: MIT
# Parses heads with Piko's own parser, by running HeadDump once for each batch.

import json
import os
import pathlib
import struct
import subprocess

from .reading import Reading, Refusal

ROOT = pathlib.Path(__file__).resolve().parents[2]


def binary():
    """The path of HeadDump: PIKO_HEADDUMP, else the one that `make programs` builds."""
    path = pathlib.Path(os.environ.get("PIKO_HEADDUMP") or ROOT / ".build/tests/debug/HeadDump").resolve()
    if not path.exists():
        raise FileNotFoundError(f"no {path}: run `make programs`, or set PIKO_HEADDUMP")
    return path


def dump(kind, inputs):
    """Piko's readings of `inputs`, in order. `kind` is Q for requests, and R, H, C or U for responses to GET, HEAD,
    CONNECT or an upgrade."""
    records = b"".join(kind.encode() + struct.pack(">I", len(one)) + one for one in inputs)
    done = subprocess.run([binary()], input=records, stdout=subprocess.PIPE, timeout=120, check=True)
    lines = done.stdout.splitlines()
    assert len(lines) == len(inputs), f"HeadDump answered {len(lines)} of {len(inputs)}"
    return [reading(json.loads(line)) for line in lines]


def reading(told):
    if not told["ok"]:
        return Refusal(told["fault"])
    raw = {key: value.encode("latin-1") for key, value in told.items() if isinstance(value, str)}
    start = (raw["method"], raw["target"]) if "method" in raw else (told["code"], raw["reason"])
    return Reading(
        start=start,
        version=raw["version"],
        framing=told["framing"],
        keepalive=told["keepalive"],
        upgrade=told["upgrade"],
        fields=[(name.encode("latin-1").lower(), value.encode("latin-1")) for name, value in told["fields"]],
        consumed=told["consumed"],
        path=raw.get("path", b""),
        out=raw["out"],
    )
