# SPDX-License-Identifier: MIT
# The differential test: h11 and httptools must accept every head that Piko accepts, with the same meaning.
# The same holds for the head that Piko forwards.

import functools

import pytest

from differential import heads
from differential.ours import dump
from differential.reading import Reading
from differential.verdict import judge

MUTATIONS = 20_000


@functools.cache
def written(kind):
    return list(heads.requests() if kind == "Q" else heads.responses())


@functools.cache
def mutated(kind):
    """Mutations of valid heads only, since most mutations of an invalid head are refused for the same reason."""
    fine = [
        head
        for head, ours in zip(written(kind), dump(kind, written(kind)))
        if isinstance(ours, Reading) and len(head) < 2000
    ]
    return heads.mutations(fine, MUTATIONS, seed=2)


def check(kind, given, capsys):
    verdict = judge(kind, given)
    with capsys.disabled():
        print(f"\n  {kind}: {verdict}")
    assert verdict.accepted, "nothing was accepted: nothing was compared"
    assert not verdict.wrong, verdict.explain()


def test_all_parsers_agree_on_hand_written_requests(capsys):
    check("Q", written("Q"), capsys)


def test_all_parsers_agree_on_the_fuzzing_corpus(capsys):
    check("Q", list(heads.corpus()), capsys)


@pytest.mark.slow
def test_all_parsers_agree_on_mutated_requests(capsys):
    check("Q", mutated("Q"), capsys)


@pytest.mark.parametrize("kind", ["R", "H", "C", "U"])
def test_all_parsers_agree_on_hand_written_responses(kind, capsys):
    check(kind, written(kind), capsys)


@pytest.mark.slow
def test_all_parsers_agree_on_mutated_responses(capsys):
    check("R", mutated("R"), capsys)
