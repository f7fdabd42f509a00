"""A system's TOML file is checked while its cluster starts."""

from unittest.mock import Mock

import pytest

from raftmon.adapters.file_check import OTHER_STATUS_FILE, FileReport, LogView
from raftmon.driver.run.cluster.file_watch import FileWatch
from raftmon.setup.errors import FileMistake
from raftmon.setup.topology import Topology
from tests.driver.run.cluster.test_leadership import Record

TOPOLOGY = Topology.star(3)
SUSPECT = FileReport(is_settled=False)


class ScriptedChecker:
    """An adapter and its ``FileChecker``, which repeats the last report. ``rounds`` has (second, nodes, are ready)."""

    def __init__(self, virtual_time, *reports):
        self.here = None
        self.rounds = []
        self.use_folder = Mock()
        self._time = virtual_time
        self._reports = list(reports)

    def attach(self, system):
        system.here = self.here
        system.survives = ()
        system.list_own_ports = self.list_own_ports
        system.make_file_checker = self.make_file_checker

    def list_own_ports(self, _topology):
        return {}

    def make_file_checker(self, _topology, read_log):
        self.read_log = read_log
        return self

    def run_round(self, nodes, *, are_ready):
        self.rounds.append((self._time.elapsed_s, len(nodes), are_ready))
        return self._reports.pop(0) if len(self._reports) > 1 else self._reports[0]


def test_rounds_run_during_a_slow_start_and_then_until_nothing_is_suspect(simulation):
    checker = ScriptedChecker(simulation.time, SUSPECT, SUSPECT, SUSPECT, FileReport(warning="add missing"))
    checker.attach(simulation.system)
    simulation.system.ready_at_s["n1"] = 5

    simulation.start()

    assert checker.rounds == [(2, 3, False), (4, 3, False), (5, 3, True), (5.5, 3, True)]
    assert simulation.messages == ["add missing"]


def test_a_mistake_fails_the_start(simulation):
    checker = ScriptedChecker(simulation.time, FileReport(mistake="put writes nothing"))
    checker.attach(simulation.system)

    with pytest.raises(FileMistake, match="put writes nothing"):
        simulation.start()


def test_a_suspicion_is_given_up_and_not_checked_again(virtual_time, tmp_path):
    checker = ScriptedChecker(virtual_time, SUSPECT)
    watch = FileWatch(checker, TOPOLOGY, tmp_path / "messages.sqlite")

    watch.finish(TOPOLOGY.nodes)
    watch.poll(TOPOLOGY.nodes)

    assert checker.rounds[-1] == (15, 3, True)
    assert virtual_time.elapsed_s == 15


@pytest.mark.parametrize("pattern", ["", "^202"])
def test_clients_find_in_the_folder_which_status_is_no_acknowledgement(virtual_time, tmp_path, pattern):
    checker = ScriptedChecker(virtual_time, FileReport(other_status=pattern))

    FileWatch(checker, TOPOLOGY, tmp_path / "messages.sqlite").finish(TOPOLOGY.nodes)

    checker.use_folder.assert_called_once_with(tmp_path)
    assert [path.read_text() for path in tmp_path.glob(OTHER_STATUS_FILE)] == ([pattern] if pattern else [])


def test_the_checker_sees_whether_the_recorded_nodes_replicate(virtual_time, tmp_path):
    checker = ScriptedChecker(virtual_time)
    FileWatch(checker, TOPOLOGY, tmp_path / "messages.sqlite")
    assert checker.read_log() == LogView()

    record = Record(tmp_path / "messages.sqlite")
    assert not checker.read_log().is_leaderless

    record.add(1, "MsgVote", "n2", 1)
    assert checker.read_log().is_leaderless

    record.add(2, "MsgApp", "n1", 2)
    assert checker.read_log() == LogView(set(), {"n1"}, is_leaderless=False)
