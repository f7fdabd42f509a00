"""Logs: correct runs are valid, and each planted fault is found by its name."""

import random

import pytest

from raftmon.driver.checkers.kafka import Kafka
from raftmon.setup.errors import InputError
from tests.driver.checkers.making import FAIL, INFO, OK, history, op


def run(rng):
    """A correct log of two keys with gaps, two senders and two readers: (operations, the logs)."""
    logs, positions, operations, now, value = {"a": [], "b": []}, {}, [], 0, 0
    for _ in range(rng.randint(3, 14)):
        now += 10
        process, key = rng.randrange(4), rng.choice("ab")
        if process < 2:
            value += 1
            offset = (logs[key][-1][0] if logs[key] else -1) + rng.choice([1, 1, 2])
            logs[key].append([offset, value])
            operations.append(op(process, "send", [["send", key, [offset, value]]], now, now + 5))
        elif rng.random() < 0.15:
            positions[process] = {}
            operations.append(op(process, "assign", ["a", "b"], now, now + 5))
        else:
            places, answer = positions.setdefault(process, {}), {}
            for one in logs:
                start = places.get(one, 0)
                answer[one] = logs[one][start : start + rng.randint(0, 3)]
                places[one] = start + len(answer[one])
            operations.append(op(process, "poll", [["poll", answer]], now, now + 5))
    return operations


def verdict(*operations):
    return Kafka().check(history(*operations))


def send(process, offset, value, at, **more):
    return op(process, "send", [["send", "a", [offset, value]]], at, at + 5, **more)


def poll(process, records, at):
    return op(process, "poll", [["poll", {"a": records}]], at, at + 5)


@pytest.mark.slow
def test_correct_runs_are_never_invalid():
    rng = random.Random(1)
    for _ in range(3_000):
        result = Kafka().check(history(*run(rng)))
        assert result.valid.value != "invalid", result.sentence


FAULTS = {
    "lost-write": [send(0, 0, 1, 0), send(0, 1, 2, 10), send(0, 2, 3, 20), poll(1, [[0, 1], [2, 3]], 30)],
    "inconsistent-offsets": [send(0, 0, 1, 0), send(1, 0, 2, 10)],
    "duplicate": [send(0, 0, 1, 0), poll(1, [[0, 1], [1, 1]], 10)],
    "poll-skip": [
        send(0, 0, 1, 0),
        send(0, 1, 2, 10),
        send(0, 2, 3, 20),
        poll(1, [[0, 1], [1, 2], [2, 3]], 30),
        poll(2, [[0, 1]], 40),
        poll(2, [[2, 3]], 50),
    ],
    "nonmonotonic-poll": [send(0, 0, 1, 0), send(0, 1, 2, 10), poll(1, [[1, 2]], 20), poll(1, [[0, 1]], 30)],
    "nonmonotonic-send": [send(0, 1, 1, 0), send(0, 0, 2, 10)],
    "aborted-read": [op(0, "send", [["send", "a", 1]], 0, 5, outcome=FAIL), poll(1, [[0, 1]], 10)],
    "garbage-read": [poll(1, [[0, 7]], 10)],
}


@pytest.mark.parametrize("name", FAULTS)
def test_each_planted_fault_is_found(name):
    result = verdict(*FAULTS[name])
    assert result.valid.value == "invalid"
    assert set(result.details["anomalies"]) == {name}


def test_a_gap_that_nobody_knows_of_is_no_loss():
    assert verdict(send(0, 0, 1, 0), send(0, 2, 3, 20), poll(1, [[0, 1], [2, 3]], 30)).valid.value == "valid"


def test_a_record_before_the_first_poll_was_perhaps_not_asked_for():
    result = verdict(send(0, 0, 1, 0), send(0, 1, 2, 10), poll(1, [[1, 2]], 20))
    assert result.valid.value == "unknown"
    assert "never polled" in result.sentence


def test_after_a_subscription_a_process_may_be_given_anything():
    subscribed = op(1, "subscribe", ["a"], 15, 16)
    assert (
        verdict(
            send(0, 0, 1, 0), send(0, 1, 2, 10), subscribed, poll(1, [[0, 1], [1, 2]], 20), poll(1, [[0, 1]], 30)
        ).valid.value
        == "valid"
    )


def test_nothing_acknowledged_is_unknown():
    assert verdict(op(0, "crash", None, 0, 1)).valid.value == "unknown"


SENDS = [send(0, offset, 100 + offset, 10 * offset) for offset in range(100)]
FORTY = [[offset, 100 + offset] for offset in range(40)]


def last_reads(*records, at=2_000, after=()):
    """Several processes that each read the log once, and more polls of the last one."""
    polls = [poll(50 + number, one, at + 10 * number) for number, one in enumerate(records)]
    last = 49 + len(records)
    return [*polls, *(poll(last, one, at + 10 * (len(records) + n)) for n, one in enumerate(after))]


def assigned(process, at, **more):
    return op(process, "assign", ["a"], at, at + 1, **more)


def test_a_log_whose_end_is_gone_is_found_by_its_last_reads():
    result = verdict(*SENDS, *last_reads(FORTY, FORTY, FORTY))
    assert set(result.details["anomalies"]) == {"lost-write"}
    assert "60 records of 'a', the first at offset 40, were acknowledged; after that it ended at offset 39" in (
        result.sentence
    )


@pytest.mark.parametrize(
    "polls",
    [
        [poll(1, FORTY, 2_010), poll(1, [], 2_020)],
        [poll(1, FORTY[:9], 2_010), poll(1, FORTY[9:], 2_020), poll(1, [], 2_030)],
        [op(1, "poll", [["poll", {}]], 2_010 + 10 * n, 2_015 + 10 * n) for n in range(3)],
    ],
)
def test_a_log_whose_end_is_gone_is_found_by_a_reader_that_began_anew_and_polled_to_the_end(polls):
    sought = assigned(1, 2_000, **{"seek-to-beginning?": True})
    assert verdict(*SENDS, sought, *polls).valid.value == "invalid"
    assert verdict(*SENDS, *polls).valid.value == "unknown"  # a poll may bring nothing though there is more
    early = assigned(1, 2, **{"seek-to-beginning?": True})
    assert verdict(*SENDS, early, *polls).valid.value == "unknown"


@pytest.mark.parametrize(
    "polls",
    [
        last_reads(FORTY),  # one poll may be cut short
        last_reads(FORTY, FORTY[:20]),
        last_reads(FORTY, FORTY, at=380),  # before the rest was acknowledged
        [op(50, "subscribe", ["a"], 1_990, 1_991), *last_reads(FORTY, FORTY)],
        [poll(7, FORTY[:20], 1_100), poll(7, FORTY[20:], 1_200), *last_reads(FORTY[:20], FORTY[:20])],  # 20 at most
    ],
)
def test_where_nobody_looked_at_the_end_it_is_unknown_and_said(polls):
    result = verdict(*SENDS, *polls)
    assert result.valid.value == "unknown"
    assert "60 acknowledged records of 'a' from offset 40 on were never polled" in result.sentence


def test_a_log_read_to_its_end_is_valid():
    everything = [[offset, 100 + offset] for offset in range(100)]
    assert verdict(*SENDS, *last_reads(everything, FORTY)).valid.value == "valid"


def transaction(at, **more):
    """Record 1 of the log a and record 2 of the log b, whose offsets nobody was told."""
    return op(0, "txn", [["send", "a", 1], ["send", "b", 2]], at, at + 5, **more)


def read_whole(process, log, records, at):
    """From the beginning until nothing more comes."""
    sought = op(process, "assign", [log], at, at + 1, **{"seek-to-beginning?": True})
    return [
        sought,
        *(
            op(process, "poll", [["poll", {log: one}]], at + 2 * n, at + 2 * n + 1)
            for n, one in enumerate((records, []), 1)
        ),
    ]


@pytest.mark.parametrize("outcome", [INFO, OK])
def test_a_transaction_of_which_only_a_part_is_there_is_torn(outcome):
    first, later = read_whole(1, "a", [[0, 1]], 10), read_whole(1, "b", [[0, 3]], 20)
    other = op(2, "send", [["send", "b", [0, 3]]], 0, 1)
    result = verdict(transaction(0, outcome=outcome), other, *first, *later)
    assert result.details["anomalies"] == {"torn-transaction": 1}
    assert "2 is not in 'b'" in result.sentence


def test_a_log_that_was_read_before_the_transaction_showed_says_nothing_of_it():
    earlier, shown = read_whole(1, "b", [[0, 3]], 10), read_whole(1, "a", [[0, 1]], 20)
    other = op(2, "send", [["send", "b", [0, 3]]], 0, 1)
    assert verdict(transaction(0, outcome=INFO), other, *earlier, *shown).valid.value == "valid"


def test_a_producer_that_sends_again_may_leave_a_record_twice():
    operations = history(*FAULTS["duplicate"])
    assert Kafka(duplicates="allowed").check(operations).valid.value == "valid"
    twice = history(*FAULTS["inconsistent-offsets"])
    assert Kafka(duplicates="allowed").check(twice).valid.value == "invalid"
    with pytest.raises(InputError, match="duplicates=allowed or not at all, not 'some'"):
        Kafka(duplicates="some")
