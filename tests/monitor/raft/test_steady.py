"""Steady traffic judged in one step: the same reports, counts and tables as the checkers' own ``feed`` gives."""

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
from raftmon.monitor.raft.conformance.rules import ALL_RULES
from raftmon.monitor.raft.message import RaftMessage
from raftmon.monitor.raft.steady import SteadyTraffic
from raftmon.setup.speedups.loader import fastest
from tests.monitor.raft.conformance.raft_model import WRONG, Model
from tests.monitor.raft.wire import DATA, decode

Told = tuple[RaftMessage, str | None, bool | None]


def state(checks: MessageChecks) -> dict[str, Any]:
    """Everything that both remember."""

    def slots(groups: dict[str, Any]) -> dict[str, Any]:
        return {name: {slot: getattr(group, slot) for slot in group.__slots__} for name, group in groups.items()}

    summary = checks.summary()
    tracker, conformance = (dict(vars(one)) for one in (checks.tracker, checks.conformance))
    conformance["_in_sync"] = vars(conformance["_in_sync"])
    del conformance["_incarnations"]  # nothing that a message changes
    conformance["_groups"] = slots(conformance["_groups"])
    return {"summary": summary, "tracker": tracker, "conformance": conformance}


def list_starved(fast: MessageChecks, complete: MessageChecks) -> list[str]:
    """Describe each rule that is checked, or at stake, another number of times if the fast path takes its messages."""
    starved = []
    for name in ALL_RULES:
        counts = [checks.conformance.checked[name] for checks in (fast, complete)]
        occasions = [checks.conformance.stakes.occasions[name] for checks in (fast, complete)]
        for what, (with_fast_path, without) in (("checked", counts), ("at stake", occasions)):
            if with_fast_path != without:
                starved.append(f"{name} was {what} {with_fast_path} of {without} times")
    return starved


def same(told: Iterable[Told]) -> int:
    """Both ways over the messages, interpreted and (if that was built) compiled; how many went the short way."""
    told = list(told)
    (short,) = {same_by(kind, told) for kind in {SteadyTraffic, fastest(SteadyTraffic)}}
    return short


def same_by(kind: type[SteadyTraffic], told: Iterable[Told]) -> int:
    one, other = MessageChecks({"b": "n2"}, variants=variants_of()), MessageChecks({"b": "n2"}, variants=variants_of())
    steady = kind(one.tracker, one.conformance)
    short = 0
    for message, comment, delivered in told:
        taken = steady.feed(message, comment, delivered)
        short += taken
        mine = ((), ()) if taken else one.feed(message, comment, delivered)
        assert tuple(map(list, mine)) == tuple(map(list, other.feed(message, comment, delivered)))
    steady.settle()
    starved = list_starved(one, other)
    assert not starved, f"monitor/raft/steady.py must check and count these rules too, or decline: {'; '.join(starved)}"
    assert state(one) == state(other)
    return short


@pytest.mark.parametrize(
    ("name", "least"),
    [
        ("etcd-3.4.23-head", 0.9),
        ("etcd-3.5.30", 0.8),
        ("etcd-3.7.4", 0.7),
        ("ovsdb-3.5.0", 0.1),
        ("hashicorp-raft-1.1.2", 0.1),
        ("nats-2.10.27", 0),
        ("zookeeper-3.9.3", 0),
    ],
)
def test_captures_are_judged_the_same(name: str, least: float) -> None:
    _, messages = decode(DATA / f"{name}.pcap.gz")
    assert same((message, None, None) for message in messages) >= least * len(messages)


@pytest.mark.slow
@settings(max_examples=40, deadline=None)
@given(st.integers(0, 2**32), st.sampled_from(["", *WRONG]))
def test_any_run_of_a_raft_is_judged_the_same(seed: int, wrong: str) -> None:
    random, messages = Random(seed), []
    with contextlib.suppress(IndexError):  # the model ends where breaking its rule leaves a node with a shorter log
        messages += Model(Random(seed), wrong).run(1000)
    same((message, None, random.choice([None, True, False])) for message in messages)


_, STEADY = decode(DATA / "etcd-3.4.23-head.pcap.gz")


def test_a_rule_that_the_fast_path_starves_is_named(monkeypatch: pytest.MonkeyPatch) -> None:
    check_by_kind = ConformanceChecker._check_by_kind

    def check_responses_too(checker, group, variant, message, source, target):
        checker.checked["transfer"] += message.kind == "MsgHeartbeatResp"
        check_by_kind(checker, group, variant, message, source, target)

    monkeypatch.setattr(ConformanceChecker, "_check_by_kind", check_responses_too)
    with pytest.raises(AssertionError, match=r"steady.py must check .*: transfer was checked \d+ of \d+ times\n"):
        same((message, None, None) for message in STEADY)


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
    assert same(told) > 0


def test_a_heartbeat_that_commits_more_than_there_can_be_is_judged_the_same() -> None:
    """The compiled loop over what is newly committed once began after the largest number that it knows."""
    place = next(number for number, one in enumerate(STEADY) if number > 100 and one.kind == "MsgHeartbeat")
    told = [*STEADY[:place], changed(STEADY[place], "commit", (1 << 63) - 1), *STEADY[place:500]]
    assert same((message, None, None) for message in told) > 0
