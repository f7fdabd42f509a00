"""What clients were told against the log of a system whose codec is the user's own."""

from __future__ import annotations

import contextlib
import dataclasses
from pathlib import Path

import pytest

from raftmon.driver.analysis.verdict.wire import committed_puts, operation_effects, unsaid_operations
from raftmon.driver.checkers.base import Result, Valid
from raftmon.driver.checkers.wire.checker import Wire
from raftmon.driver.histories.history import History
from raftmon.driver.histories.operation import Operation, Outcome
from raftmon.monitor.raft.database.store import MessageStore, open_store
from raftmon.monitor.raft.message import Channel, Entry, LoggedOperation
from tests.monitor.raft.wire import message

Logged = tuple[str, str, bytes, str]  # name, key, value, effect
Entries = list[Logged] | list[list[Logged]]
"""The operation of each entry, or several."""
PUT_1, PUT_2 = ("put", "k", b"1", ""), ("put", "k", b"2", "")


def judged(
    path: Path,
    logs: dict[str, Entries],
    operations: list[Operation],
    *,
    together: bool = False,
    commit_before: int = 0,
    announced: int | None = None,
    acknowledged: dict[str, int] | None = None,
) -> Result:
    """The verdict on a record with these entries, of each Raft group from index 1 on, or all ``together`` at index 1.

    ``commit_before`` is a commit index that is told before any entry is sent. All are committed, unless ``announced``
    is the commit index, and ``acknowledged`` what each node acknowledged.
    """
    store = MessageStore(path / "messages.sqlite", {}, live=False)
    channel = Channel(1, "peer", "mine", "n1", "n2")
    store.add_channels([channel])
    if commit_before:
        early = message("MsgHeartbeat", "n1", "n2", 1, commit=commit_before, at_ms=1)
        store.add(dataclasses.replace(early, channel=channel))
    for group, log in logs.items():
        entries = tuple(
            Entry(
                1,
                1 if together else index,
                repr(one).encode(),
                0,
                lambda _kind, _data, one=one: tuple(
                    LoggedOperation(name, key.encode(), value, effect=effect)
                    for name, key, value, effect in (one if isinstance(one, list) else [one])
                ),
            )
            for index, one in enumerate(log, 1)
        )
        commit = len(log) if announced is None else announced
        sent = message("MsgApp", "n1", "n2", 1, commit=commit, at_ms=100, group=group)
        store.add(dataclasses.replace(sent, entries=entries, channel=channel))
        for node, index in (acknowledged or {}).items():
            answer = message("MsgAppResp", node, "n1", 1, index=index, at_ms=101, group=group)
            store.add(dataclasses.replace(answer, channel=channel))
    store.finish([], {}, [])
    history = History(operations)
    with contextlib.closing(open_store(store.path)) as connection:
        puts = list(committed_puts(connection, history))
        return Wire(puts, unsaid=unsaid_operations(connection)).check(history)


def write(value: int, call: int, *, key: str = "k", outcome: Outcome = Outcome.OK) -> Operation:
    return Operation(0, "write", key, value, call * 1_000_000, call * 1_000_000 + 9_000_000, outcome)


def cas(old: int, new: int, call: int, outcome: Outcome = Outcome.OK) -> Operation:
    return Operation(1, "cas", "k", [old, new], call * 1_000_000, call * 1_000_000 + 9_000_000, outcome)


def test_nothing_is_committed_before_it_is_sent_whatever_a_commit_index_says(tmp_path: Path) -> None:
    """A codec that reads the commit index too high is no server that knows what clients will write."""
    assert judged(tmp_path, {"": [PUT_1, PUT_2]}, [write(1, 50), write(2, 60)], commit_before=2).valid is Valid.YES


@pytest.mark.parametrize("log", [[PUT_1, PUT_2], [[PUT_1, PUT_2]]], ids=["entries", "a transaction"])
def test_all_writes_at_one_index_count_in_their_order(tmp_path: Path, log: Entries) -> None:
    first_read = Operation(2, "read", "k", 1, 120_000_000, 121_000_000, Outcome.OK)
    last_read = dataclasses.replace(first_read, value=2)
    for name, read, valid in (("last", last_read, Valid.YES), ("first", first_read, Valid.NO)):
        (tmp_path / name).mkdir()
        done = [write(1, 99), write(2, 100), read]
        assert judged(tmp_path / name, {"": log}, done, together=True).valid is valid


def test_a_codec_that_says_what_conditional_entries_are_has_them_compared(tmp_path: Path) -> None:
    tried = ("cas", "k", b"3", "conditional")
    log = [PUT_1, ("cas", "k", b"2", "conditional"), tried]
    done = [write(1, 0), cas(1, 2, 1), cas(9, 3, 2, Outcome.FAIL)]
    result = judged(tmp_path, {"": log}, done)
    assert (result.valid, result.details["unsaid"], result.details["entries"]) == (Valid.YES, [], 2)


def test_an_acknowledged_cas_without_an_entry_is_found_where_all_entries_say_what_they_do(tmp_path: Path) -> None:
    result = judged(tmp_path, {"": [PUT_1, ("get", "k", b"", "none")]}, [write(1, 0), cas(1, 2, 1)])
    assert result.valid is Valid.NO
    assert "acked-not-committed" in result.sentence


@pytest.mark.parametrize("outcome", [Outcome.OK, Outcome.FAIL, Outcome.INFO])
def test_a_cas_is_not_held_against_a_codec_that_does_not_say_what_its_entries_do(
    tmp_path: Path, outcome: Outcome
) -> None:
    log = [PUT_1, ("compare", "k", b'{"expected":1,"new":2}', ""), PUT_2]
    read = Operation(2, "read", "k", 7, 3_000_000, 4_000_000, Outcome.OK)
    result = judged(tmp_path, {"": log}, [write(1, 0), cas(1, 7, 1, outcome), write(2, 2), read])
    assert result.valid is Valid.YES
    assert "does not say what compare entries do" in result.sentence


def test_an_entry_named_put_that_only_a_cas_explains_is_one_of_a_cas(tmp_path: Path) -> None:
    for folder, outcome in (("ok", Outcome.OK), ("fail", Outcome.FAIL)):
        (tmp_path / folder).mkdir()
        result = judged(tmp_path / folder, {"": [PUT_1, PUT_2]}, [write(1, 0), cas(1, 2, 1, outcome)])
        assert result.valid is Valid.YES


def test_a_write_without_an_entry_is_found_whatever_other_entries_do(tmp_path: Path) -> None:
    result = judged(tmp_path, {"": [PUT_1, ("compare", "k", b"", "")]}, [write(1, 0), write(5, 1)])
    assert result.valid is Valid.NO


def test_each_key_is_looked_for_in_the_log_of_its_own_group(tmp_path: Path) -> None:
    """Both groups count their entries from 1."""
    logs = {
        "one": [("put", "a", b"1", ""), ("put", "a", b"2", "")],
        "two": [("put", "b", b"1", ""), ("put", "b", b"2", "")],
    }
    done = [write(1, 0, key="b"), write(2, 10, key="b"), write(1, 20, key="a"), write(2, 30, key="a")]
    assert judged(tmp_path, logs, done).valid is Valid.YES


def test_one_name_with_several_effects_counts_as_conditional(tmp_path: Path) -> None:
    log = [("set", "k", b"1", "write"), ("set", "k", b"2", "conditional")]
    assert judged(tmp_path, {"": log}, [write(1, 0)]).valid is Valid.YES
    with contextlib.closing(open_store(tmp_path / "messages.sqlite")) as connection:
        assert operation_effects(connection) == {"set": "conditional"}


@pytest.mark.parametrize(
    ("acknowledged", "valid"),
    [({"n2": 2, "n3": 1}, Valid.YES), ({"n2": 1, "n3": 1}, Valid.NO), ({"n2": 2, "n3": 1, "n4": 1, "n5": 1}, Valid.NO)],
)
def test_the_last_commit_need_not_be_announced(tmp_path: Path, acknowledged: dict[str, int], valid: Valid) -> None:
    done = [write(1, 50), write(2, 100)]
    assert judged(tmp_path, {"": [PUT_1, PUT_2]}, done, announced=1, acknowledged=acknowledged).valid is valid


@pytest.mark.parametrize(("position", "valid"), [(1, Valid.YES), (2, Valid.NO)])
def test_a_refused_write_may_be_committed_only_after_authentication_is_on(tmp_path, position, valid):
    log = [PUT_1, PUT_2]
    log.insert(position, ("auth_enable", "", b"", "none"))
    assert judged(tmp_path, {"": log}, [write(1, 50), write(2, 60, outcome=Outcome.FAIL)]).valid is valid


def read(value: int, call: int) -> Operation:
    return Operation(2, "read", "k", value, call * 1_000_000, call * 1_000_000 + 1_000_000, Outcome.OK)


@pytest.mark.parametrize(
    ("outcome", "later", "valid"),
    [
        (Outcome.INFO, [read(1, 200)], Valid.YES),
        (Outcome.INFO, [read(2, 200)], Valid.YES),
        (Outcome.INFO, [read(2, 150), read(1, 200)], Valid.NO),
        (Outcome.OK, [read(1, 200)], Valid.NO),
    ],
    ids=["refused", "applied", "applied and undone", "acknowledged and lost"],
)
def test_a_committed_write_of_unknown_outcome_counts_only_if_a_client_saw_it(tmp_path, outcome, later, valid):
    """While its quota is full, etcd commits a put, and refuses it when it applies it."""
    log = [PUT_1, PUT_2, ("put", "other", b"3", "")]
    done = [write(1, 10), write(2, 30, outcome=outcome), write(3, 50, key="other"), *later]
    assert judged(tmp_path, {"": log}, done).valid is valid


@pytest.mark.parametrize(("expected", "valid"), [(1, Valid.YES), (2, Valid.YES), (7, Valid.NO)])
def test_a_cas_may_replace_a_write_of_unknown_outcome_or_the_value_before_it(tmp_path, expected, valid):
    log = [PUT_1, PUT_2, ("cas", "k", b"3", "conditional")]
    done = [write(1, 10), write(2, 30, outcome=Outcome.INFO), cas(expected, 3, 50)]
    assert judged(tmp_path, {"": log}, done).valid is valid


@pytest.mark.parametrize(("acknowledged", "committed"), [(1, 1), (0, 0)])
def test_a_commit_that_a_deposed_leader_never_announced_counts(tmp_path, acknowledged, committed):
    store = MessageStore(tmp_path / "messages.sqlite", {}, live=False)
    entry = Entry(2, 1, b"x", 0, lambda *_: (LoggedOperation("put", b"k", b"1"),))
    store.add(dataclasses.replace(message("MsgApp", "n1", "n2", 2), entries=(entry,)))
    store.add(message("MsgAppResp", "n2", "n1", 2, index=acknowledged))
    store.add(message("MsgHeartbeat", "n2", "n3", 3, index=1, log_term=2))
    store.add(message("MsgAppResp", "n3", "n2", 3, index=1))
    store.finish([], {}, [])

    with contextlib.closing(open_store(store.path)) as connection:
        assert len(list(committed_puts(connection, History([])))) == committed


@pytest.mark.parametrize("survivor", [2, 3])
def test_the_entry_of_the_last_leader_counts_whatever_its_term(tmp_path, survivor):
    """In figure 8 of the Raft paper, the leader of term 4 may commit the entries of term 2, or those of term 3."""
    store = MessageStore(tmp_path / "messages.sqlite", {}, live=False)

    def append(term, indexes, **fields):
        entries = tuple(
            Entry(term, index, b"x", 0, lambda *_: (LoggedOperation("put", b"k", b"%d" % term),)) for index in indexes
        )
        store.add(dataclasses.replace(message("MsgApp", "n1", "n2", term, **fields), entries=entries))

    append(2, [1, 2])
    append(3, [1, 2])
    append(4, [3], index=2, log_term=survivor, commit=3)
    store.finish([], {}, [])

    with contextlib.closing(open_store(store.path)) as connection:
        assert [put.term for put in committed_puts(connection, History([]))] == [survivor, survivor, 4]


@pytest.mark.parametrize("key", ["job\t1", "job/\0\1", "a\u00a0b", "\x1b"])
@pytest.mark.parametrize(("logged", "valid"), [(b"1", Valid.YES), (b"7", Valid.NO)])
def test_a_key_that_is_not_printable_is_compared_with_its_entries(tmp_path, key, logged, valid) -> None:
    assert judged(tmp_path, {"": [("put", key, logged, "")]}, [write(1, 50, key=key)]).valid is valid


def test_a_key_that_looks_like_the_recorded_form_of_another_is_told_apart(tmp_path: Path) -> None:
    log = [("put", "\0", b"1", ""), ("put", "0x00", b"2", "")]
    assert judged(tmp_path, {"": log}, [write(1, 50, key="\0"), write(2, 60, key="0x00")]).valid is Valid.YES
