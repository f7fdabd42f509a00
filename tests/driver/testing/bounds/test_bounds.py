"""The bounds on catching up and on refused writes, on a stand-in for a cluster in virtual time."""

import contextlib
import math
from types import SimpleNamespace
from unittest.mock import MagicMock

import pytest

from raftmon.adapters.raft_traits import RaftTraits
from raftmon.driver.histories.operation import Outcome
from raftmon.driver.testing.bounds import catch_up, premises
from raftmon.driver.testing.clients import refusals
from raftmon.driver.testing.clients.writers import UniqueWrite
from raftmon.driver.testing.outcomes import RuleBroken, Stuck, Undecided, take_notes

NODES = ("n1", "n2", "n3")
HEAL_S = 100.0
TRAITS = RaftTraits(election_timeout_s=(1, 2), silent_connection_s=5, catch_up_timeouts=4, refusal_timeouts=4)


class World:
    """A cluster and its adapter after a cut of ``cut_s``. All other times count from the heal, and concern n3."""

    def __init__(self, *, cut_s=1.0, lags_s=0.0, starts_s=0.0, leaderless_s=0.0, is_quiet=False, **changes):
        self.now_s = HEAL_S
        self.raft_traits = TRAITS
        self.is_shipped = True
        self.has_known_bug = False
        self.busy_s = 0.0
        self.fault_count = 0
        self.rules = ()
        self.mechanisms = ["loss"]
        vars(self).update(changes)
        self._lags_s, self._starts_s, self._is_quiet = lags_s, starts_s, is_quiet

        cut = SimpleNamespace(start_ns=(HEAL_S - cut_s) * 1e9, stop_ns=HEAL_S * 1e9, mechanisms=self.mechanisms)
        self.run = SimpleNamespace(facts=SimpleNamespace(faults=[cut]))
        self.activity = SimpleNamespace(has_outside_backup=False)
        self.inner = SimpleNamespace(
            adapter=self,
            spec=SimpleNamespace(scripts=(), rules=self.rules),
            topology=SimpleNamespace(host=str),
            read_counters=lambda: SimpleNamespace(rule_windows=[]),
            find_leader=lambda: "n1" if self.now_s >= HEAL_S + leaderless_s else None,
            serves=lambda _node, _timeout_s: self.now_s >= HEAL_S + lags_s,
        )

    def applied_index(self, node, _timeout_s):
        if node != "n3":
            return 50 if self._is_quiet else int(10 * self.now_s)
        if self.now_s < HEAL_S + self._starts_s:
            return None
        return 7 if self._is_quiet or self.now_s < HEAL_S + self._lags_s else int(10 * self.now_s) - 1

    def contents(self, *_):
        raise NotImplementedError

    def until(self, ask, timeout_s):
        deadline_s = self.now_s + timeout_s
        while not ask() and self.now_s < deadline_s:
            self.now_s += 0.25


@pytest.fixture
def enter(monkeypatch):
    def enter_world(**options):
        world = World(**options)
        clock = SimpleNamespace(monotonic=lambda: world.now_s, monotonic_ns=lambda: 0)
        for module in (catch_up, refusals):
            monkeypatch.setattr(module, "time", clock)
            monkeypatch.setattr(module, "Waits", lambda _inner: SimpleNamespace(read_s=lambda: world.busy_s))
        monkeypatch.setattr(catch_up, "Background", MagicMock())
        monkeypatch.setattr(catch_up, "until", world.until)
        monkeypatch.setattr(catch_up, "find_stall_bug", lambda *_: world.has_known_bug)
        monkeypatch.setattr(refusals, "await_result", lambda *_: None)
        monkeypatch.setattr(premises, "has_lasting_rules", lambda _inner: False)
        return world

    yield enter_world
    take_notes()


def heal(world):
    with catch_up.bound_catch_up(world, NODES):
        pass


@pytest.mark.parametrize(
    "options",
    [
        {},
        {"lags_s": 9},
        {"cut_s": 29, "lags_s": 14},
        {"cut_s": 29, "lags_s": 24, "raft_traits": RaftTraits(election_timeout_s=(1, 2), catch_up_timeouts=4)},
        {"lags_s": 20, "starts_s": 15},
        {"lags_s": 20, "leaderless_s": 15},
        {"lags_s": 1, "is_quiet": True},
        {"lags_s": math.inf, "raft_traits": RaftTraits()},
        {"lags_s": math.inf, "is_shipped": False},
        {"lags_s": math.inf, "fault_count": 1},
        {"lags_s": math.inf, "rules": ["n1->n3 delay 3s"]},
    ],
    ids=str,
)
def test_time_that_is_not_the_nodes_own_does_not_count(enter, options):
    heal(enter(**options))


@pytest.mark.parametrize(
    ("options", "symptom", "words"),
    [
        ({"lags_s": 12}, catch_up.SLOW_CATCH_UP, r"n3 lagged .* for 9\.\d s .* 4 election timeouts \(8 s\)$"),
        ({"lags_s": 20, "busy_s": 5}, catch_up.SLOW_CATCH_UP, "n3 lagged"),
        ({"lags_s": 12, "is_quiet": True}, catch_up.SLOW_CATCH_UP, "n3 lagged"),
        ({"cut_s": 29, "lags_s": math.inf}, catch_up.SLOW_CATCH_UP, "for over"),
        ({"cut_s": 29, "lags_s": 24}, catch_up.SILENT_CONNECTION, "a silent connection after 5 s"),
        ({"cut_s": 29, "lags_s": 24, "busy_s": 15, "has_known_bug": True}, catch_up.SILENT_CONNECTION, "a silent"),
        ({"cut_s": 29, "lags_s": 24, "mechanisms": []}, catch_up.SILENT_CONNECTION, "a silent connection"),
        ({"cut_s": 29, "lags_s": 24, "mechanisms": ["messages"]}, catch_up.SLOW_CATCH_UP, "n3 lagged"),
    ],
)
def test_a_slow_node_exceeds_the_bound(enter, options, symptom, words):
    with pytest.raises(Stuck, match=words) as raised:
        heal(enter(**options))

    assert raised.value.symptom == symptom


@pytest.mark.parametrize(
    ("options", "words"),
    [
        ({"lags_s": 12, "busy_s": 5}, "too busy for 5.0 s"),
        ({"lags_s": 12, "busy_s": 5, "has_known_bug": True}, "too busy"),
        ({"cut_s": 29, "lags_s": 24, "busy_s": 15}, "too busy"),
        ({"starts_s": math.inf}, "did not report"),
    ],
)
def test_catching_up_is_unknown_without_evidence(enter, options, words):
    with pytest.raises(Undecided, match=words):
        heal(enter(**options))


def make_writes(outcomes):
    """Return a write for each second: acknowledged (+), failed (-), without a response (?), or still waiting (.)."""
    meanings = {"+": Outcome.OK, "-": Outcome.FAIL, "?": Outcome.INFO, ".": None}
    return [UniqueWrite("n1", second, second * 10**9, meanings[sign]) for second, sign in enumerate(outcomes)]


@pytest.mark.parametrize(
    ("outcomes", "options", "error"),
    [
        ("+++", {}, None),
        ("+-----+-----+", {}, None),
        ("+-..........+", {}, None),
        ("+----???---+", {}, RuleBroken),
        ("+----------+", {"busy_s": 2}, Undecided),
        ("+----------+", {"raft_traits": RaftTraits()}, None),
    ],
)
def test_a_request_may_stop_writes_only_briefly(enter, outcomes, options, error):
    writers = SimpleNamespace(begun_since=lambda _since_ns: make_writes(outcomes))
    expectation = pytest.raises(error, match=r"failed for 9\.0 s after a backup") if error else contextlib.nullcontext()

    with expectation, refusals.bound_refusals(enter(**options), writers, "a backup"):
        pass
