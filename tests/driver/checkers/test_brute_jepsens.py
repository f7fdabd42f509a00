"""The checkers of Jepsen's tests against the obvious judgement, on random small histories (``make differential``)."""

import itertools
import random

from raftmon.driver.checkers.jepsen_tests import AdyaG2, CausalReverse, Monotonic, OneLeader
from raftmon.driver.checkers.kafka import Kafka
from raftmon.driver.checkers.linearizability.linearizable import Linearizable
from raftmon.driver.checkers.linearizability.models import Counter
from tests.driver.checkers.every_order import explainable
from tests.driver.checkers.judging import assert_agrees
from tests.driver.checkers.making import FAIL, INFO, op
from tests.driver.checkers.thoroughness import TIMES

SOME = 60 * TIMES


def _lost(one, rng, share=0.2):
    if rng.random() < share:
        one.outcome, one.return_ns = INFO, None
    return one


def _counter(state, f, value, process):
    if f == "read":
        return state, state
    sign = -1 if f.startswith("dec") else 1
    if not f.endswith("-and-get"):
        return value, state + sign * value
    delta = value[0] if isinstance(value, list) else value
    return [delta, state + sign * delta], state + sign * delta


def test_counters_that_add_and_get_agree_with_every_order():
    def made(rng):
        for _ in range(SOME):
            operations = []
            for n in range(rng.randrange(2, 6)):
                call = rng.randrange(10)
                f = rng.choice(["read", "add", "dec", "add-and-get", "dec-and-get"])
                amount = rng.randrange(1, 3)
                value = rng.randrange(3) if f == "read" else [amount, rng.randrange(-1, 4)] if "get" in f else amount
                one = op(n, f, value, call, call + rng.randrange(1, 7))
                operations.append(one if f == "read" else _lost(one, rng))
                if operations[-1].outcome is INFO and "get" in f:
                    one.value = amount
            yield operations, explainable(operations, _counter, 0)

    assert_agrees(Linearizable(Counter()), made(random.Random("counter")))


def test_rows_seen_without_older_ones_are_those_of_the_definition():
    def made(rng):
        for _ in range(SOME):
            writes = [op(n, "write", n, (call := rng.randrange(20)), call + rng.randrange(1, 9)) for n in range(4)]
            for one in writes:
                if rng.random() < 0.2:
                    one.outcome, one.return_ns = rng.choice([(INFO, None), (FAIL, one.return_ns)])
            reads = [op(9, "read", rng.sample(range(4), rng.randrange(5)), 30 + n, 31 + n) for n in range(2)]
            right = True
            for read in reads:
                seen = [one for one in writes if one.value in read.value]
                missed = [
                    one for one in writes if one.value not in read.value and one.return_ns and one.outcome is not FAIL
                ]
                right &= all(one.outcome is not FAIL for one in seen)
                right &= not any(old.return_ns < new.call_ns for old in missed for new in seen)
            yield [*writes, *reads], right

    assert_agrees(CausalReverse(), made(random.Random("rows")))


def test_registers_that_grow_have_an_order_of_all_reads():
    def made(rng):
        for _ in range(SOME):
            reads = []
            for process in range(rng.randrange(2, 6)):
                registers = rng.sample("abc", rng.randrange(2, 4))
                reads.append(op(process, "read", {name: rng.randrange(3) for name in registers}, 0, 1))
            yield reads, any(map(_grows, itertools.permutations(reads)))

    assert_agrees(Monotonic(), made(random.Random("growing")))


def _grows(reads):
    held = {}
    for read in reads:
        if any(number < held.get(name, 0) for name, number in read.value.items()):
            return False
        held.update(read.value)
    return True


def test_inserts_and_leaders_agree_with_comparing_every_pair():
    def inserts(rng):
        for _ in range(SOME):
            rows = [
                op(n, "insert", [n, None] if n % 2 else [None, n], n, n + 9, key=rng.randrange(4)) for n in range(4)
            ]
            for one in rows[1:]:
                one.outcome = rng.choice([one.outcome, FAIL])
            done = [one.key for one in rows if one.outcome is not FAIL]
            yield rows, len(set(done)) == len(done)

    def leaders(rng):
        for _ in range(SOME):
            told = [(rng.choice(["a", "b", None]), rng.randrange(5)) for _ in range(5)] + [("a", 9)]
            pairs = itertools.combinations([one for one in told if one[0]], 2)
            yield (
                [op(0, "inspect", list(one), n, n + 1) for n, one in enumerate(told)],
                all(one[1] != two[1] or one[0] == two[0] for one, two in pairs),
            )

    assert_agrees(AdyaG2(), inserts(random.Random("inserts")))
    assert_agrees(OneLeader(), leaders(random.Random("leaders")))


def test_a_log_is_right_exactly_if_it_is_whole_when_it_is_read_from_the_beginning_to_the_end():
    def made(rng):
        for _ in range(SOME):
            count = rng.randrange(3, 12)
            records = [[offset, 100 + offset] for offset in range(count)]
            operations = [
                op(0, "send", [["send", "a", record]], 10 * n, 10 * n + 5) for n, record in enumerate(records)
            ]
            kept = rng.randrange(count + 1) if rng.random() < 0.5 else count
            at = 1_000
            for process in range(1, rng.randrange(2, 4)):
                operations.append(op(process, "assign", ["a"], at, at + 1, **{"seek-to-beginning?": True}))
                place, nothing = 0, 0
                while nothing < 3:
                    at += 10
                    some = records[place : min(kept, place + rng.randrange(1, 5))]
                    operations.append(op(process, "poll", [["poll", {"a": some} if some else {}]], at, at + 5))
                    place, nothing = place + len(some), nothing + (not some)
                at += 10
            yield operations, kept == count

    assert_agrees(Kafka(), made(random.Random("logs")))
