"""Operations that are forgotten make no correct history invalid, and hide no violation among the others."""

from __future__ import annotations

import random
from pathlib import Path

import pytest

from raftmon.driver.checkers.base import Valid
from raftmon.driver.checkers.register import RegisterChecker
from raftmon.driver.checkers.selection import checkers_for
from raftmon.driver.tools.captures.effects import (
    CAS,
    DELETE,
    FAIL,
    INFO,
    OK,
    READ,
    WRITE,
    ObservedEffect,
)
from raftmon.driver.tools.captures.logs import Record
from raftmon.driver.tools.captures.operations import Observed

FUNCTIONS = (READ, READ, READ, WRITE, WRITE, CAS, DELETE)


def simulate(chance: random.Random, observed: Observed, *, forgets: bool) -> int:
    """Let clients use a correct register with few values, which are written again and again.

    Returns the number of operations.
    """
    state: dict[str, str | None] = {"x": chance.choice((None, "a")), "y": None}
    clients = [observed.client(f"c{number}", "s") for number in range(5)]
    free_ns = [0] * len(clients)
    effects = []
    for _ in range(chance.randrange(5, 60)):
        client = chance.randrange(len(clients))
        call_ns = free_ns[client] + chance.randrange(1, 10)
        at_ns = call_ns + chance.randrange(1, 40)
        free_ns[client] = at_ns + chance.randrange(1, 40)
        effects.append((at_ns, call_ns, free_ns[client], client, chance.choice(FUNCTIONS), chance.choice("xxy")))
    seen = []
    for at_ns, call_ns, end_ns, client, f, key in sorted(effects):
        before, value, outcome = state[key], chance.choice("abc"), OK
        if f == READ:
            effect = ObservedEffect(READ, key, before)
        elif f == DELETE:
            effect, state[key] = ObservedEffect(DELETE, key, found=before is not None), None
        elif f == WRITE:
            effect, state[key] = ObservedEffect(WRITE, key, value), value
        else:
            expected = chance.choice((before, None, "a"))
            effect, outcome = ObservedEffect(CAS, key, [expected, value]), OK if expected == before else FAIL
            state[key] = value if outcome == OK else before
        if f != READ and chance.random() < 0.1:
            effect, outcome, end_ns = effect._replace(found=None), INFO, call_ns
        seen.append((max(end_ns, at_ns), client, effect, call_ns, end_ns, outcome))
    for now_ns, client, effect, call_ns, end_ns, outcome in sorted(seen, key=lambda one: one[0]):
        observed.add(client, effect, call_ns, end_ns, outcome)
        if forgets and chance.random() < 0.1:
            observed.forget(now_ns - chance.randrange(100))
    return len(seen)


@pytest.mark.slow
@pytest.mark.parametrize("closed", [True, False])
@pytest.mark.parametrize("forgets", [True, False])
def test_a_correct_history_stays_valid(closed, forgets):
    for seed in range(600):
        observed = Observed()
        simulate(random.Random(seed), observed, forgets=forgets)
        registers, _ = observed.histories(Path("made"), closed=closed)
        result = RegisterChecker().check(registers)
        assert result.valid is Valid.YES, (seed, result.sentence, result.counterexample)


@pytest.mark.slow
@pytest.mark.parametrize("loses", [False, True])
def test_a_log_of_which_the_beginning_is_forgotten(loses):
    provable = 0
    for seed in range(300):
        chance, observed, log, position = random.Random(seed), Observed(), [], [0, 0]
        clients = [observed.client(f"c{number}", "s") for number in range(4)]
        lost = chance.randrange(100) if loses else None
        is_remembered = is_skipped = False
        for time_ns in range(0, 2000, 10):
            client = chance.randrange(4)
            if client < 2:
                value = str(time_ns // chance.choice((10, 100)))  # some values come again
                offset = len(log)
                log.append(Record(offset, None, value))
                end_ns = None if chance.random() < 0.1 else time_ns + 5
                observed.logs.sent(clients[client], "t-0", log[offset:], time_ns, end_ns)
                is_remembered |= offset == lost and end_ns is not None and time_ns >= 1500
            else:
                begin, end = position[client - 2], len(log)
                records = [one for one in log[begin:end] if one.offset != lost]
                is_skipped |= loses and begin <= lost < end - 1
                position[client - 2] = end if chance.random() < 0.9 else chance.randrange(end + 1)
                if end > begin:
                    observed.logs.polled(clients[client], "t-0", records, begin, end, time_ns, time_ns + 5)
            if chance.random() < 0.1:
                observed.forget(time_ns - 500)
        logs = observed.log_history(Path("made"))
        valid = checkers_for("log", logs)[-1].check(logs).valid
        if not loses:
            assert valid is Valid.YES, seed
        elif is_remembered and is_skipped:
            assert valid is Valid.NO, seed
            provable += 1
    assert provable > 20 or not loses  # the other lost records may be among the forgotten
