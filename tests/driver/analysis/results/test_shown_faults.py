"""Every output gives a fault one length and the name that the user typed. Many faults get totals."""

import json
import re

import pytest

from raftmon.driver.analysis.report.report import render_report
from raftmon.driver.analysis.results.shown_faults import describe_length, list_shown_faults, total_faults
from raftmon.driver.cli import main
from raftmon.driver.storage.incidents import Incident, Phase, PhaseKind
from raftmon.driver.storage.recording import Recording, list_faults
from raftmon.setup.util.events import NodeKilled, NodeStarted, RuleSignalled
from raftmon.setup.util.run_log import RunLog
from tests.support.results import make_results
from tests.tools.soak_verdicts.recorded import unpack

S = 10**9


def make_row(name, start_s, stop_s, **fields):
    return {"name": name, "did": "did it", "start_ns": start_s * S, "stop_ns": stop_s * S, **fields}


def show(results, log):
    return list_shown_faults(list_faults(results.faults, log, results.monitor), results)


def make_outage(node, start_s, length_s, cause):
    phase = Phase(PhaseKind.FAULT, start_s, start_s + length_s, "", (cause,))
    return Incident(node, start_s, start_s + length_s, phases=(phase,))


@pytest.mark.parametrize(("restart", "length"), [([12], "for 2.0 s"), ([], "to the end")])
def test_a_kill_lasts_until_its_node_is_started_whenever_its_heal_returns(restart, length):
    row = make_row("kill-n1", 10, 15, nodes=["n1"], mechanisms=["kill"])
    log = RunLog([NodeKilled(time_ns=10 * S, node="n1"), *(NodeStarted(time_ns=at * S, node="n1") for at in restart)])
    assert [describe_length(each) for each in show(make_results({"faults": [row]}), log)] == [length]


def test_a_kill_by_a_click_and_the_window_of_a_rules_file_are_faults_and_a_lasting_rule_is_none():
    kill = RuleSignalled(time_ns=0, node="n1", what="killed", rule="kill-n1", packet_ns=12 * S, done_ns=12 * S)
    hits = {"rule": None, "hits": 2, "first_ns": 14 * S, "last_ns": 15 * S}
    spans = [
        {"name": "timed", "start_ns": 13 * S, "stop_ns": 16 * S, **hits},
        {"name": "lasting", "start_ns": 9 * S, "stop_ns": None, **hits, "first_ns": 10 * S},
    ]
    results = make_results({"began_ns": 10 * S, "ended_ns": 20 * S, "monitor": {"rule_hits": spans}})
    shown = [(each.name, describe_length(each)) for each in show(results, RunLog([kill]))]
    assert shown == [("rule kill-n1", "to the end"), ("rule timed", "for 3.0 s")]


def test_more_than_five_faults_have_totals_by_kind():
    names = ["harmless", "pause", "pause", "pause", "cut", "cut"]
    results = make_results(
        {"began_ns": S, "ended_ns": 101 * S, "faults": [make_row(n, at, at + 1) for at, n in enumerate(names, 2)]}
    )
    faults = show(results, RunLog())
    outages = [make_outage(None, *period, "pause") for period in ((10, 1), (20, 4.4), (30, 1.6))]
    outages += [make_outage("n1", 20, 9, "pause"), make_outage("n2", 40, 25, "cut")]

    totals = total_faults(results, faults, outages)
    assert totals.sentence == "6 faults; 3 outages of the whole cluster, 7.0 s in all (7.0% of the run)"
    assert totals.rows == [
        ("pause", "3", "3", "1.6 s", "4.4 s", "20.0 s"),
        ("cut", "2", "1 (node)", "25.0 s", "25.0 s", "40.0 s"),
        ("harmless", "1", "none", "", "", ""),
    ]
    assert total_faults(results, faults[:5], outages) is None


@pytest.mark.slow
def test_the_timeline_and_the_report_agree_on_the_lengths(tmp_path, capsys):
    unpack("logged-mute-and-killed-leaders", tmp_path)
    main(["timeline", str(tmp_path)])
    timeline = capsys.readouterr().out
    lengths = re.findall(r"fault healed: \S+ after ([\d.]+ s)", timeline)
    assert lengths == re.findall(r"<td>for ([\d.]+ s)</td>", render_report(Recording.open(tmp_path)))

    times = list(map(float, re.findall(r"(\S+) s +fault +fault (?:started|healed)", timeline)))
    assert lengths == [f"{stop - start:.1f} s" for start, stop in zip(times[::2], times[1::2], strict=True)]
    assert len(lengths) == 2


@pytest.mark.slow
def test_the_fault_of_a_test_has_the_name_of_that_test_except_in_json(tmp_path, capsys):
    unpack("logged-deaf-leader", tmp_path)
    config = json.loads((tmp_path / "config.json").read_text())
    config["test"] = {"title": "leader hears nothing", "command": ["raftmon", "test", "partition"], "folder": ""}
    (tmp_path / "config.json").write_text(json.dumps(config))
    for command in ("timeline", "check", "explain"):
        main([command, str(tmp_path)])
        text = capsys.readouterr().out.replace(str(tmp_path), "")
        assert "due to leader-hears-nothing" in text
        assert "deaf" not in text
    report = render_report(Recording.open(tmp_path))
    assert "<td>leader-hears-nothing</td>" in report
    assert "due to leader-hears-nothing" in report

    main(["explain", str(tmp_path), "--findings", "--json"])
    assert json.loads(capsys.readouterr().out)["incidents"][0]["causes"] == ["deaf"]
