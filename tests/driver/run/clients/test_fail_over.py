"""Clients that fail over: where their calls go, what the history says, and which commands use them."""

import time

import pytest

from raftmon.adapters.base import Definite, Indefinite
from raftmon.driver.cli import run_options
from raftmon.driver.histories.event_writer import EventWriter
from raftmon.driver.histories.readers.formats import read_history
from raftmon.driver.run.clients.fleet import host_configs
from raftmon.driver.run.clients.host_config import HostConfig
from raftmon.driver.run.clients.node_choice import RETRY_NS, NodeChooser
from raftmon.driver.run.clients.worker import ClientThread, StartSignal
from raftmon.driver.run.config import RunConfig
from raftmon.driver.run.plan import make_plan
from raftmon.driver.run.replay import options_of, replayed
from raftmon.driver.run.spec import ClusterSpec, LoadSpec
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.driver.tools.compare.commands import reckon
from raftmon.driver.workloads.base import Call
from raftmon.driver.workloads.values import RegisterWorkload
from raftmon.setup.errors import InputError

NODES = ["n1", "n2", "n3"]


def test_the_failure_of_one_call_sends_all_clients_of_that_node_to_the_next():
    chooser = NodeChooser(NODES)
    chooser.report("n3", 0, 0, has_served=False)
    assert chooser.choose_after_failure("n3") == "n1"
    assert [chooser.choose_after_answer(home, home, 1) for home in NODES] == ["n1", "n2", "n1"]


def test_one_call_at_a_time_tries_a_failed_node_and_its_answer_brings_all_back():
    chooser = NodeChooser(NODES)
    chooser.report("n1", 0, 0, has_served=False)
    assert chooser.choose_after_answer("n1", "n2", RETRY_NS - 1) == "n2"
    assert [chooser.choose_after_answer("n1", "n2", RETRY_NS * times) for times in (1, 9)] == ["n1", "n2"]

    chooser.report("n1", RETRY_NS, 9 * RETRY_NS, has_served=True)
    assert [chooser.choose_after_answer("n1", "n2", 9 * RETRY_NS) for _ in range(2)] == ["n1", "n1"]


def test_failed_nodes_are_skipped_unless_all_have_failed():
    chooser = NodeChooser(NODES)
    for node in ("n1", "n2"):
        chooser.report(node, 0, 0, has_served=False)
    assert chooser.choose_after_failure("n1") == "n3"

    chooser.report("n3", 0, 0, has_served=False)
    assert list(map(chooser.choose_after_failure, NODES)) == ["n2", "n3", "n1"]
    assert NodeChooser(["n1"]).choose_after_failure("n1") == "n1"


def test_the_timeout_of_an_old_call_does_not_count_against_a_node_that_has_answered_since():
    chooser = NodeChooser(NODES)
    chooser.report("n1", 5, 6, has_served=True)
    chooser.report("n1", 1, 7, has_served=False)
    assert chooser.choose_after_answer("n1", "n1", 8) == "n1"


class Nodes:
    """Notes each write that a node gets, and ends it with the next of its errors."""

    def __init__(self, errors):
        self.errors = errors
        self.received = []

    def connect_to(self, node):
        nodes = self

        class Client:
            def write(self, key, value):
                nodes.received.append((node, value))
                if nodes.errors.get(node):
                    raise nodes.errors[node].pop(0)

            def close(self):
                pass

        return Client


def write_four_values(tmp_path, error, chooser):
    """Let a client of n1 write, of which n1 fails the first. The last write is later than the pause of a retry."""
    nodes = Nodes({"n1": [error]})
    writer = EventWriter(tmp_path / "history.jsonl")
    config = HostConfig("c1", 0, 1, [0], {0: "n1"}, [], str(tmp_path), LoadSpec(clients=1), "none", {}, 20.0)
    connect = {node: nodes.connect_to(node) for node in NODES}
    worker = ClientThread(config, 0, connect, RegisterWorkload(), writer, StartSignal(), chooser)
    began_ns = time.monotonic_ns()
    for value in range(3):
        worker._execute(Call("write", "k", value), began_ns + value, None)
    worker._execute(Call("write", "k", 3), time.monotonic_ns() + RETRY_NS, None)
    writer.close()
    return worker, nodes.received


@pytest.mark.parametrize("error", [Indefinite("timed out"), Definite("refused the connection")])
def test_each_call_is_sent_once_and_the_history_names_its_node(tmp_path, error):
    worker, received = write_four_values(tmp_path, error, NodeChooser(NODES))
    assert received == [("n1", 0), ("n2", 1), ("n2", 2), ("n1", 3)]
    assert {node: counts.ok for node, counts in worker.counts.items()} == {"n1": 1, "n2": 2, "n3": 0}

    operations = sorted(read_history(tmp_path / "history.jsonl"), key=lambda operation: operation.value)
    assert [(operation.node, operation.value) for operation in operations] == received
    first, second, third, last = (operation.process for operation in operations)
    assert first < second == third < last, "a process has one connection"


def test_a_conflict_is_an_answer(tmp_path):
    _, received = write_four_values(tmp_path, Definite("changed meanwhile", is_conflict=True), NodeChooser(NODES))
    assert {node for node, _ in received} == {"n1"}


def test_by_default_a_client_stays_on_its_node(tmp_path):
    _, received = write_four_values(tmp_path, Indefinite("timed out"), None)
    assert {node for node, _ in received} == {"n1"}


def test_a_workload_whose_calls_share_a_connection_is_refused(tmp_path):
    with pytest.raises(InputError, match="the workload lock cannot fail over"):
        make_plan(RunConfig(workload="lock", fail_over=True))
    with pytest.raises(InputError, match="the workload lock cannot fail over"):
        host_configs(ClusterSpec.star(3, system="etcd"), LoadSpec("lock", fail_over=True), tmp_path)


def test_reckon_fails_over_and_a_run_only_with_the_option(monkeypatch):
    monkeypatch.setattr(run_options, "with_server", lambda *_: {})
    monkeypatch.setattr(reckon, "with_server", lambda *_: {})
    assert reckon.config_of(reckon.parser().parse_intermixed_args(["etcd", "simple", "leader"])).to_load().fail_over

    for fail_over in (False, True):
        arguments = run_options.make_run_parser().parse_args(options_of(RunConfig(fail_over=fail_over)))
        assert run_options.config_of(arguments).to_load().fail_over is fail_over


@pytest.mark.parametrize("stored", [{}, {"fail_over": True}])
def test_a_replay_keeps_its_clients(tmp_path, stored):
    folder = RunFolder(tmp_path)
    settings = RunConfig(name="reckon-etcd-simple-leader").to_json()
    del settings["fail_over"]
    folder.save("config.json", {"config": settings | stored})
    assert replayed(folder, trusted=False).fail_over is bool(stored)
