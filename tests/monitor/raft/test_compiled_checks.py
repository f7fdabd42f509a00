"""The compiled checks give the same reports and counts as their source, also for numbers that C cannot hold."""

from __future__ import annotations

import contextlib
import dataclasses
from collections.abc import Iterable
from random import Random
from typing import Any

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from raftmon.monitor.raft.checks import MessageChecks
from raftmon.monitor.raft.codecs.table import variants_of
from raftmon.monitor.raft.conformance.checker import ConformanceChecker
from raftmon.monitor.raft.message import RaftMessage
from tests.monitor.raft.conformance.raft_model import WRONG, Model
from tests.monitor.raft.wire import DATA, decode
from tests.support.machine import needs_compiler

pytestmark = needs_compiler

Told = tuple[RaftMessage, str | None, bool | None]


def same(told: Iterable[Told]) -> None:
    compiled, interpreted = (MessageChecks({"b": "n2"}, variants=variants_of()) for _ in range(2))
    assert not isinstance(compiled.conformance, ConformanceChecker)
    interpreted.conformance = ConformanceChecker({"b": "n2"}, variants=variants_of())
    for message, comment, delivered in told:
        assert compiled.feed(message, comment, delivered) == interpreted.feed(message, comment, delivered)
    assert compiled.summary() == interpreted.summary()


@pytest.mark.parametrize(
    "name", ["etcd-3.5.30", "etcd-3.7.4", "hashicorp-raft-1.1.2", "kafka-4.1.1", "nats-2.10.27", "zookeeper-3.9.3"]
)
def test_captures_are_judged_the_same(name: str) -> None:
    _, messages = decode(DATA / f"{name}.pcap.gz")
    assert messages
    same((message, None, None) for message in messages)


@pytest.mark.slow
@settings(max_examples=40, deadline=None)
@given(st.integers(0, 2**32), st.sampled_from(["", *WRONG]))
def test_any_run_of_a_raft_is_judged_the_same(seed: int, wrong: str) -> None:
    random, messages = Random(seed), []
    with contextlib.suppress(IndexError):  # the model ends where breaking its rule leaves a node with a shorter log
        messages += Model(Random(seed), wrong).run(1000)
    same((message, None, random.choice([None, True, False])) for message in messages)


_, STEADY = decode(DATA / "etcd-3.4.23-head.pcap.gz")


numbers = st.sampled_from([0, 1, 2, 3, (1 << 63) - 1, (1 << 63), (1 << 64) - 1])
changes = st.one_of(
    st.tuples(st.sampled_from(["term", "log_term", "index", "commit", "snapshot_index"]), numbers),
    st.tuples(st.sampled_from(["term", "log_term", "index", "commit"]), st.integers(-3, 3).map(lambda by: (by,))),
    st.tuples(st.sampled_from(["source", "target"]), st.sampled_from(["n0", "n1", "n2", "b", "new", None])),
    st.tuples(st.just("kind"), st.sampled_from(["MsgApp", "MsgAppResp", "MsgProp", "MsgHeartbeat", "MsgVote"])),
    st.tuples(st.just("reject"), st.booleans()),
    st.tuples(st.just("extra"), st.sampled_from([None, {"request_term": 1}, {"stored": True}])),
    st.tuples(st.just("entries"), st.integers(0, len(STEADY) - 1).map(lambda place: STEADY[place].entries)),
)


def changed(message: RaftMessage, field: str, value: Any) -> RaftMessage:
    if isinstance(value, tuple) and field != "entries":
        value = max(0, getattr(message, field) + value[0])
    return dataclasses.replace(message, **{field: value})


@pytest.mark.slow
@settings(max_examples=40, deadline=None)
@given(
    st.dictionaries(
        st.integers(50, 450), st.tuples(changes, st.sampled_from([None, "drop r1", "drop MsgApp term 2"])), max_size=12
    ),
    st.sampled_from([None, True, False]),
)
@example({50: (("kind", "MsgApp"), "drop r1"), 54: (("target", "n0"), None)}, None)
def test_messages_that_contradict_are_judged_the_same(wrong: dict[int, Any], delivered: bool | None) -> None:
    told = []
    for place, message in enumerate(STEADY[:500]):
        if place in wrong:
            (field, value), comment = wrong[place]
            told.append((changed(message, field, value), comment, delivered))
        told.append((message, None, delivered))
    same(told)


def test_a_heartbeat_that_commits_more_than_there_can_be_is_judged_the_same() -> None:
    place = next(number for number, one in enumerate(STEADY) if number > 100 and one.kind == "MsgHeartbeat")
    told = [*STEADY[:place], changed(STEADY[place], "commit", (1 << 63) - 1), *STEADY[place:500]]
    same((message, None, None) for message in told)
