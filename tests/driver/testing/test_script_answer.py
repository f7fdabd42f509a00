"""The rows of ``raftmon test`` tell each finding once, and its last lines are the answer."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from raftmon.adapters.etcd.known_bugs import KNOWN_BUGS
from raftmon.driver.testing.command import script_screen
from raftmon.driver.testing.command.script_answer import TestedServer, format_answer
from raftmon.driver.testing.command.script_screen import ScriptScreen
from raftmon.driver.testing.outcomes import Ending, Sighting
from raftmon.driver.testing.reporting.reports import Summary
from raftmon.driver.testing.reporting.script_output import EarlierFindings, format_test, format_totals
from raftmon.setup.shipped_files import locate

OLD = TestedServer("etcd", "etcd@3.5.2", "3.5.2", KNOWN_BUGS, "quotas")
NESTED = Sighting("authentication", "nested write permitted", "n1 is wrong", "etcd-nested-txn", "3.5.2")


class Item:
    def __init__(self, title, script="features", *, control=""):
        self.path = SimpleNamespace(parent=SimpleNamespace(name=script), stem=f"test_{script}")
        self.callspec = SimpleNamespace(params={"feature": control})
        self._marker = SimpleNamespace(args=[title], kwargs={"control": bool(control)})

    def get_closest_marker(self, _name):
        return self._marker


def fail(symptom, sentence):
    return Summary(Ending.FAILED, [sentence], sightings=[Sighting("leases", symptom, sentence)])


def know(sighting):
    return Summary(Ending.KNOWN_BUG, [f"a link\n{sighting.sentence}"], sightings=[sighting])


SUMMARIES = {
    Item("leases without any event", control="leases"): fail("orphans", "leases, without any event: n1 keeps a"),
    Item("authentication without any event", control="authentication"): know(NESTED),
    Item("leases and pause"): fail("orphans", "leases, after a pause: n2 keeps a"),
    Item("authentication and pause"): know(NESTED),
    Item("leases and restart"): fail("lease lost", "leases, after a restart: n2 has lost a lease"),
    Item("members and slow disk"): Summary(Ending.NOT_APPLICABLE, ["no FUSE (capability Disks)"]),
    Item("one_vote", "raft"): Summary(Ending.NOT_SET_UP, ["timed out"]),
}


def format_rows(summaries, *, verbose=False):
    earlier = EarlierFindings()
    return [
        " ".join(row.text.split())
        for test, summary in summaries.items()
        for row in format_test(test, summary, 0, verbose=verbose, reference=earlier.refer(test, summary))
    ]


def test_rows_refer_to_the_first_test_with_their_finding():
    assert format_rows(SUMMARIES)[:6] == [
        "leases without any event failed leases, without any event: n1 keeps a",
        "authentication without any event known bug a link",
        "n1 is wrong",
        "leases and pause failed needs no event: see leases without any event",
        "authentication and pause known bug etcd-nested-txn: see above",
        "leases and restart failed leases, after a restart: n2 has lost a lease",
    ]
    assert "leases and pause failed leases, after a pause: n2 keeps a" in format_rows(SUMMARIES, verbose=True)


@pytest.mark.parametrize(("verbose", "messages"), [(False, []), (True, ["#7 n1->n2 MsgVote"])])
def test_a_test_that_passed_has_one_line_unless_verbose(verbose, messages):
    passed = {Item("one_vote", "raft"): Summary(notes=["n1 refused n2\n#7 n1->n2 MsgVote"])}
    assert format_rows(passed, verbose=verbose) == ["one_vote kept n1 refused n2", *messages]


def test_only_the_test_that_was_not_set_up_names_the_troubleshooting_page():
    rows = format_rows(SUMMARIES)
    assert rows[-2:] == ["one_vote not set up timed out", f"help: {locate('docs/troubleshooting.md')}"]
    assert rows.count(rows[-1]) == 1


def test_the_answer_ends_with_each_distinct_bug_and_failure():
    lines = [row.text for row in format_answer(SUMMARIES, OLD)]
    assert lines[:4] == [
        "not tested:",
        "  quotas",
        "  members and slow disk: no FUSE",
        "  one_vote: no result (not set up)",
    ]
    assert lines[-5:] == [
        "version 3.5.2 showed 1 known bug:",
        "  etcd-nested-txn: a nested transaction bypasses permissions (CVE-2026-33343); fixed in 3.5.28",
        "2 failures:",
        "  leases, without any event: n1 keeps a (also in 1 test with events)",
        "  leases, after a restart: n2 has lost a lease",
    ]


def test_the_command_tries_the_bugs_of_this_version_that_no_test_showed(monkeypatch, capsys):
    monkeypatch.setattr(script_screen, "terminal_columns", lambda: 60)
    ScriptScreen().print_rows(row for row in format_answer(SUMMARIES, OLD) if "raftmon reproduce" in row.text)
    wrapped = capsys.readouterr().out
    assert max(map(len, wrapped.splitlines())) <= 60
    (line,) = wrapped.replace("\\\n", "").splitlines()  # as a shell reads it
    command = line.split()
    assert command[-4:] == ["--affected", "etcd@3.5.2", "--control", "none"]
    assert {"etcd-13766", "etcd-14370", "etcd-17529"} <= set(command)
    assert not {"etcd-nested-txn", "etcd-heal", "etcd-reversed"} & set(command)


def test_a_script_that_passes_on_the_default_server_has_only_its_totals():
    default = TestedServer("etcd", "", "3.5.30", KNOWN_BUGS, "quotas")
    assert not list(format_answer({Item("cas", "sanity"): Summary()}, default))


@pytest.mark.parametrize(
    ("script", "is_selection", "is_told"),
    [("features", False, True), ("features", True, False), ("sanity", False, False)],
)
def test_only_a_whole_search_for_bugs_names_those_that_it_did_not_show(script, is_selection, is_told):
    rows = format_answer({Item("passes", script): Summary()}, OLD, is_selection=is_selection)
    assert any("known bugs" in row.text for row in rows) == is_told


def test_a_mistake_in_the_file_is_shown_once():
    mistake = Summary(Ending.UNKNOWN, ["n2 differs\nadd this line"], has_file_mistake=True)
    rows = format_rows({Item("cas", "sanity"): mistake, Item("missing key", "sanity"): mistake})
    assert rows.count("add this line") == 1
    assert rows[-1] == "missing key unknown the file does not fit the server: see cas"


def test_a_newer_release_is_told_of_the_bugs_without_a_fix():
    passed = {Item("leases and pause"): Summary()}
    lines = [row.text for row in format_answer(passed, replace(OLD, given="etcd@3.7.5", version="3.7.5"))]
    assert "  etcd-22376: a compaction removes a key's current value; last seen in 3.7.4" in lines
    assert any("raftmon reproduce" in line and "etcd-22376" in line for line in lines)


def test_the_last_line_says_if_nothing_applied():
    assert format_totals([Ending.NOT_APPLICABLE] * 7, 0, 2) == "7 not applicable in 2 s: nothing was tested"
    assert format_totals([Ending.NOT_APPLICABLE, Ending.OK], 0, 2) == "1 passed, 1 not applicable in 2 s"
