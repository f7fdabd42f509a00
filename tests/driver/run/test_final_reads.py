"""The last reads: what counts as read, and what is asked again."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from raftmon.adapters.base import Definite
from raftmon.adapters.file_check import FileReport
from raftmon.driver.analysis.verdict.final_reads import check_final_reads
from raftmon.driver.checkers.kafka import Kafka
from raftmon.driver.histories.event_writer import EventWriter
from raftmon.driver.histories.operation import Outcome
from raftmon.driver.histories.readers.formats import read_history
from raftmon.driver.run import final_reads
from raftmon.driver.run.final_reads import read_back
from raftmon.driver.storage.results import RunFacts
from raftmon.driver.workloads.base import Call
from raftmon.driver.workloads.deliveries import LogWorkload
from raftmon.setup.topology import Topology
from tests.driver.workloads.fake_store import FakeStore
from tests.support.recordings import make_recording

ALL = ["k0", "k1", "k2"]


class Reads:
    """A workload that reads so many keys at the end."""

    def __init__(self, keys):
        self._keys = keys

    def last_calls(self):
        return [Call("read", f"k{number}", None) for number in range(self._keys)]

    def perform(self, client, call):
        return client(call.key)


class Client:
    def __init__(self, answer):
        self._answer = answer

    def __call__(self, key):
        return self._answer(key)

    def close(self):
        pass


class System:
    """``answer(node, key)`` gives a value or raises; ``connects(node)`` may raise."""

    def __init__(self, answer, connects=lambda node: None):
        self._answer, self._connects = answer, connects

    def connect(self, node, timeout_s):
        self._connects(node.name)
        return Client(lambda key: self._answer(node.name, key))


def cluster(path, system, nodes):
    folder = SimpleNamespace(history=path)
    file_watch = SimpleNamespace(report=FileReport(warning=getattr(system, "warning", "")))
    topology = Topology.star(nodes)
    return SimpleNamespace(
        folder=folder,
        adapter=system,
        topology=topology,
        list_voters=lambda: topology.nodes,
        check_alive=lambda: None,
        file_watch=file_watch,
    )


def ask(tmp_path, system, keys=3, nodes=2, **options):
    path = tmp_path / "history.jsonl"
    path.touch()
    found = read_back(cluster(path, system, nodes), Reads(keys), 1.0, **options)
    return found, read_history(path).operations if path.stat().st_size else []


def refuse(*_words):
    raise ConnectionRefusedError("nobody listens")


def test_reads_that_failed_are_not_made(tmp_path):
    found, operations = ask(tmp_path, System(refuse), most_s=0.1)
    assert (found.wanted, found.made, found.unread, found.by_node) == (3, 0, 3, {"n1": 0, "n2": 0})
    assert "nobody listens" in found.error
    assert {one.outcome for one in operations} == {Outcome.INFO}  # as of any client: it may have been done
    assert len({one.process for one in operations}) == len(operations)


def test_of_a_server_s_long_words_the_beginning_is_told(tmp_path):
    def explain(*_words):
        raise ConnectionError("protected mode: " + 1000 * "do this. ")

    found, _operations = ask(tmp_path, System(explain), most_s=0.1)
    assert found.error.startswith("ConnectionError: protected mode: do this.")
    assert len(found.error) == 200


def test_a_node_that_cannot_be_reached_ends_no_run(tmp_path):
    system = System(lambda node, key: 7, connects=lambda node: refuse() if node == "n2" else None)
    found, operations = ask(tmp_path, system)
    assert (found.made, found.unread, found.by_node) == (0, 0, {"n1": 3, "n2": 0})
    assert {one.outcome for one in operations if one.node == "n2"} == {Outcome.FAIL}


def test_what_nobody_answered_is_asked_again_until_somebody_does(tmp_path, monkeypatch):
    monkeypatch.setattr(final_reads, "_RETRY_S", 0.0)
    asked = []

    def slowly(node, key):
        asked.append(key)
        if len(asked) < 20:
            raise Definite("no leader")
        return 1

    found, _ = ask(tmp_path, System(slowly))
    assert found.unread == 0


class SlowLogs(FakeStore):
    """The polls with the numbers in ``failing`` time out."""

    failing = ()
    polls = 0

    def poll(self, log):
        self.polls += 1
        if self.polls in self.failing:
            raise Definite("timed out")
        return super().poll(log)

    def close(self):
        pass


@pytest.mark.parametrize("failing", [(), (1,), (3,), (4,), (5,), (6,), (1, 2, 3), (4, 6)])
def test_a_log_that_is_read_again_is_not_out_of_order(tmp_path, monkeypatch, failing):
    monkeypatch.setattr(final_reads, "_RETRY_S", 0.0)
    store = SlowLogs()
    store.failing = failing
    system = SimpleNamespace(connect=lambda node, timeout_s: store)
    path = tmp_path / "history.jsonl"
    path.touch()

    found = read_back(cluster(path, system, 1), LogWorkload(), 1.0)

    result = Kafka().check(read_history(path))
    assert (found.unread, result.valid.value) == (0, "valid"), result.sentence


@pytest.mark.parametrize("nodes", [2, 3])
def test_of_too_many_keys_each_node_reads_others(tmp_path, monkeypatch, nodes):
    monkeypatch.setattr(final_reads, "_MAX_CALLS_IN_ORDER", 10)
    monkeypatch.setattr(final_reads, "_RETRY_S", 99.0)
    left = {f"n{number + 1}": 4 for number in range(nodes)}

    def some(node, key):
        left[node] -= 1
        if left[node] < 0:
            raise Definite("no more")
        return 1

    found, _ = ask(tmp_path, System(some), keys=12, nodes=nodes)
    assert found.unread == 12 - 4 * nodes


@pytest.mark.parametrize(
    ("used", "read"), [(["k1"], ["k1"]), (["other"], ["k0", "k1", "k2"]), ([None], ["k0", "k1", "k2"])]
)
def test_only_keys_that_a_client_used_are_read(tmp_path, used, read):
    path = tmp_path / "history.jsonl"
    events = EventWriter(path)
    for key in used:
        events.put(1, 0, "invoke", "write", key, 1, {})
        events.put(2, 0, "ok", "write", key, 1, {})
    events.close()
    system = System(lambda node, key: 1)
    found = read_back(cluster(path, system, 1), Reads(3), 1.0)
    assert (found.wanted, found.made) == (len(read), len(read))
    assert [one.key for one in read_history(path).operations if one.f == "read"] == read


def test_reads_that_fail_for_lack_of_a_pattern_get_the_advice_for_the_file(tmp_path):
    def refuse(_node, _key):
        raise Definite("no pattern matches")

    system = System(refuse)
    system.warning = "add `missing = '^200'`"
    path = tmp_path / "history.jsonl"
    path.touch()

    final = read_back(cluster(path, system, 1), Reads(1), 1.0, most_s=0.1)

    (result,) = check_final_reads(make_recording(RunFacts(final_reads=final)))
    assert system.warning in result.sentence
    assert "faults" not in result.sentence
