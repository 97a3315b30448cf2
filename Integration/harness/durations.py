# SPDX-License-Identifier: MIT
# Upper bounds on durations hold only on an idle machine, so only `make test-all` asserts them.

import math

import pytest


def timed(seconds: float) -> pytest.MarkDecorator:
    """Runs a test twice: with an infinite `limit`, and alone with a `limit` of `seconds`."""
    cases = [pytest.param(math.inf, id="untimed"), pytest.param(seconds, id="timed", marks=pytest.mark.alone)]
    return pytest.mark.parametrize("limit", cases)
