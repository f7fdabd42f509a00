"""``raftmon compare`` without scenarios: its runs, figures and files."""

import csv
import json
import math
import pickle
import sys
from pathlib import Path
from types import SimpleNamespace
from xml.etree import ElementTree

import msgspec
import numpy as np
import pytest
from msgspec.structs import replace

from raftmon.driver.analysis.account.record import RaftAccount, Tenure
from raftmon.driver.analysis.results.statistics import list_failovers_ms, work_ended_ns
from raftmon.driver.cli import main, run_options
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.run_folder import RunFolder, json_lines
from raftmon.driver.tools.compare import side_by_side
from raftmon.driver.tools.compare.commands import compare
from raftmon.driver.tools.compare.reckon import COMPARED
from raftmon.driver.tools.compare.side_by_side import (
    ComparedRun,
    Observation,
    ObservedSeries,
    draw_comparison,
    measure_longest_gap_ms,
    observe_run,
)
from raftmon.driver.tools.trials import matrix_check
from raftmon.driver.tools.trials.rows import RunRow
from tests.driver.analysis.plots.test_figure import COURSE
from tests.support.fake_trials import fake_runs
from tests.support.results import read_results
from tests.support.terminal import Terminal

RUN = ComparedRun(
    experiment="a<->b",
    system="etcd",
    seed="1",
    row=RunRow(verdict="valid"),
    outage_ms=1500.0,
    course=COURSE,
)


@pytest.fixture
def without_servers(monkeypatch):
    """Plans are made, but no server is looked for."""
    monkeypatch.setattr(run_options, "with_server", lambda *_: {})
    monkeypatch.setattr(matrix_check, "provide", lambda _plan: None)


def test_the_figure_has_a_panel_for_each_experiment_and_system_that_was_measured():
    runs = [replace(RUN, experiment=name, system=system) for name in ("one", "two") for system in ("etcd", "nats")]
    runs[1] = replace(runs[1], course=None)
    headings = ElementTree.fromstring(draw_comparison(runs)).findall("{*}text[@font-weight]")
    assert [heading.text for heading in headings] == ["one", "etcd", "two", "etcd", "two", "nats"]
    assert headings[0].get("x") == headings[2].get("x") != headings[4].get("x")


def test_each_option_has_an_effect_or_a_warning(tmp_path, without_servers, monkeypatch, capsys):
    runs = [replace(RUN, experiment=name, seed=seed) for seed in "12" for name in COMPARED]
    monkeypatch.setattr(side_by_side, "observe_systems", lambda *_, **__: ObservedSeries(runs, tmp_path, False))
    monkeypatch.chdir(tmp_path)

    assert main(["compare", "--systems=etcd", "--json", "--csv=a.csv", "--svg=a.svg", "--cut=3"]) == 0

    output = capsys.readouterr()
    assert "--cut has no effect without --scenarios" in output.err
    printed = [(row["seed"], row["experiment"]) for row in json.loads(output.out)["etcd"]]
    assert printed == [(seed, name) for seed in "12" for name in COMPARED]
    assert [row["longest_outage_ms"] for row in csv.DictReader(Path("a.csv").read_text().split())] == ["1500.0"] * 6
    assert "leader failure" in Path("a.svg").read_text()

    assert main(["compare", "--csv=a.svg"]) == 64
    assert main(["compare", "--svg=missing/a.svg"]) == 64


_PRINT_COMPARISON = """
import pathlib, pickle, sys
from raftmon.driver.tools.compare.commands import compare
compare._print_comparison(pickle.loads(pathlib.Path(sys.argv[1]).read_bytes()), compare.FAILOVER)
"""
SLOW = "etcd(election_ms=1000)"
FAST = "etcd(election_ms=500)"


def make_runs(system, failovers_ms, experiment="kill-leader", *, outage_ms=2010.0, **row):
    """None is a run that kept its leader."""
    run = replace(RUN, experiment=experiment, system=system, outage_ms=outage_ms)
    run = replace(run, row=RunRow(**{"verdict": "valid", "terms": 1, **row}))
    return [replace(run, failover_ms=ms, kept_leader=ms is None) for ms in failovers_ms]


def show_at_80_columns(runs, folder):
    (folder / "runs").write_bytes(pickle.dumps(runs))
    with Terminal([sys.executable, "-c", _PRINT_COMPARISON, str(folder / "runs")], columns=80) as terminal:
        assert terminal.wait() == 0
    assert terminal.overflows == []
    return terminal.lines


@pytest.mark.slow
def test_the_failover_decides_although_the_clients_timeouts_make_the_outages_look_reversed(tmp_path):
    runs = make_runs(SLOW, [1010, 1270, 1301, 1440], outage_ms=1500.0) + make_runs(FAST, [450, 650, 700, 910])
    lines = show_at_80_columns(runs, tmp_path)
    assert lines[:6] == [
        "kill-leader",
        "                        kept its                                   new",
        "                          leader     failover (ms)  outage (ms)  terms",
        "etcd(election_ms=1000)    0 of 4  1286 (1010–1440)         1500      1",
        "etcd(election_ms=500)     0 of 4     675 (450–910)         2010      1",
        "Result: etcd(election_ms=500) fails over faster than etcd(election_ms=1000).",
    ]
    assert lines[7].startswith("Figures are medians")


@pytest.mark.slow
def test_long_labels_stand_above_their_figures_with_their_bad_verdicts(tmp_path):
    label = "etcd@3.5.30(election_ms=1000,heartbeat_ms=100,tls=peers)"
    runs = make_runs(label, [None, None], verdict="invalid", terms=None, outage_at_least=True)
    lines = show_at_80_columns(runs + make_runs(FAST, [450, None]), tmp_path)
    assert lines[1:6] == [
        "  kept its leader  failover (ms)    outage (ms)  new terms",
        f"{label}, 2 invalid",
        "           2 of 2              –  at least 2010          –",
        FAST,
        "           1 of 2            450           2010          1",
    ]


@pytest.mark.slow
def test_several_experiments_share_the_chance_of_a_false_alarm(tmp_path):
    runs = []
    for name in COMPARED:
        runs += make_runs(SLOW, [1010, 1270, 1301, 1440], name) + make_runs(FAST, [450, 650, 700, 910], name)
    text = " ".join(show_at_80_columns(runs, tmp_path))
    assert text.count("Result: these runs cannot tell") == 3
    assert all(title in text for title in COMPARED.values())


def test_options_without_a_fault_change_reckons_experiments():
    line = ["--systems=etcd@3.4.23,etcd(election_ms=900,heartbeat_ms=90)", "--", "--rate=5"]
    matrix = compare._plan_comparison(compare.parser().parse_args(line)).matrix
    assert matrix.count == 6
    assert [word for word in matrix.options if word.startswith(("--rate", "--mtbf"))] == ["--mtbf", "--rate=5"]
    assert compare._plan_comparison(compare.parser().parse_args([*line, "--fault=halves"])).matrix.count == 2


@pytest.fixture
def made(monkeypatch, without_servers):
    """The cells that were run. Pre-vote keeps its leader, and the runs are gone, as after ``raftmon clean``."""
    cells = []

    def run(cell, store):
        cells.append(cell)
        is_kept = cell.system == "etcd-pre-vote"
        failover_ms = None if is_kept else 1166.0
        seen = Observation(kept_leader=is_kept, failover_ms=failover_ms, outage_ms=434.0, course=RUN.course)
        return RunRow(verdict="valid", path=f"{store}/gone/{len(cells)}", details=msgspec.to_builtins(seen))

    fake_runs(monkeypatch, run)
    return cells


def read_output(capsys):
    return [" ".join(text.split()) for text in capsys.readouterr()]


def test_a_fault_keeps_reckons_settings_unless_systems_are_given(tmp_path, made, capsys):
    options = ["--", "--fault", "intermittent-full(mtbf=1s,how=drop-at-sender)", "--duration=21", "--rate=30"]
    assert main(["compare", f"--store={tmp_path}", *options, "--clients=72"]) == 0
    output, _ = read_output(capsys)
    assert output.startswith(
        "Settings: 3 nodes, 20 ms between hosts, election timeout 500 ms, workload uniform, 72 clients with fail-over, "
        "30 operations per second, clients' timeout 2 s, runs of 21 s. intermittent-full(mtbf=1s,how=drop-at-sender) "
    )
    assert "Result: etcd-pre-vote kept its leader in 1 of 1 runs." in output
    assert all({"election_ms=500", "20ms", "uniform"} <= set(cell.options) for cell in made)

    assert main(["compare", f"--store={tmp_path}", f"--systems={SLOW},{FAST}", *options]) == 0
    assert "Settings: 3 nodes, 0 ms between hosts, workload register, 5 clients," in read_output(capsys)[0]


@pytest.mark.parametrize(
    ("option", "why"), [("--system-option=tls=peers", "TLS hides"), ("--no-record", "not recorded")]
)
def test_without_messages_the_outages_are_ranked_and_that_is_said_first(tmp_path, made, capsys, option, why):
    main(["compare", f"--store={tmp_path}", f"--systems={SLOW},{FAST}", "--", option, "--fault=kill-leader@1s..3s"])
    output, errors = read_output(capsys)
    assert errors.index(why) < errors.index("outages are ranked") < errors.index("2 to do")
    assert "cannot tell which has shorter outages" in output
    assert "failover (ms)" not in output


@pytest.mark.parametrize(
    ("answers_ms", "gap_ms"),
    [([100, 534, 900, 1000], 434), ([300, 600, 900, 1350, 1990], 450), ([300, 600, 900, 2500], 300)],
    ids=["short", "open when the clients stop", "only the final reads follow"],
)
def test_an_outage_under_500_ms_has_its_real_length(answers_ms, gap_ms):
    assert measure_longest_gap_ms(np.array(answers_ms) * 10**6, 0, 10**9, 2 * 10**9) == gap_ms


def test_a_run_whose_fault_came_after_the_clients_work_is_not_compared(tmp_path):
    folder = RunFolder(tmp_path)
    folder.save("config.json", {"config": {"duration_s": 4}})
    fault = {"name": "kill-leader", "did": "killed n1", "start_ns": 10**9, "in_force_ns": 4_052_000_000}
    folder.save("results.json", {"began_ns": 1, "ended_ns": 5 * 10**9, "faults": [fault]})

    seen = observe_run(Recording(folder))

    assert (seen.outage_ms, seen.kept_leader) == (None, None)
    assert "no fault acted while the clients worked" in seen.warnings[0]


def test_reckons_settings_cause_no_warning_under_the_users_fault(tmp_path, made, capsys):
    assert main(["compare", f"--store={tmp_path}", "--", "--fault=kill-leader"]) == 0
    assert "warning" not in capsys.readouterr().err


def test_a_comparison_without_a_fault_is_refused_before_its_runs(tmp_path, made, capsys):
    assert main(["compare", f"--store={tmp_path}", "--", "--fault", "none"]) == 64
    assert ("leaves no failover to compare" in capsys.readouterr().err, made) == (True, [])


def test_the_table_and_the_figure_outlive_the_runs_and_a_move_of_the_store(tmp_path, made, capsys):
    assert main(["compare", f"--store={tmp_path / 'old'}", f"--svg={tmp_path / 'a.svg'}"]) == 0
    table, _ = read_output(capsys)

    (tmp_path / "old").rename(tmp_path / "new")
    assert main(["compare", f"--store={tmp_path / 'new'}", f"--svg={tmp_path / 'b.svg'}", "--resume"]) == 0
    assert (read_output(capsys)[0], len(made)) == (table, 6)
    assert (tmp_path / "a.svg").read_text() == (tmp_path / "b.svg").read_text()


def test_a_comparison_goes_on_after_an_interruption_and_after_a_refused_run(tmp_path, without_servers, monkeypatch):
    begun = []

    def run(cell, _store):
        begun.append(cell.number)
        if len(begun) == 2:
            raise KeyboardInterrupt
        if len(begun) == 4:
            return RunRow(verdict="error", sentence="too many threads", exit_status=64)
        return RunRow(verdict="valid", path="gone")  # as an earlier release wrote it, and cleaned since

    fake_runs(monkeypatch, run)
    asked = ["compare", "--systems=etcd", f"--store={tmp_path}"]
    assert [main(asked), main([*asked, "--resume"]), main([*asked, "--resume"]), main(asked)] == [130, 64, 0, 0]
    assert begun == [0, 1, 1, 2, 2, 0, 1, 2]


@pytest.mark.servers
@pytest.mark.sandbox
def test_a_compared_run_has_the_figures_of_its_own_results(tmp_path, capsys):
    fault = "intermittent-full(mtbf=300ms,how=drop-at-sender)@0.5s..2.5s"
    options = [f"--fault={fault}", "--duration=3", "--rate=60", "--workload=uniform"]
    main(["compare", "--systems=etcd", f"--store={tmp_path}", "--json", "--", *options])

    (figures,) = json.loads(capsys.readouterr().out)["etcd"]
    folder = RunFolder(Path(figures["path"]))
    results = read_results(folder)
    assert figures["call_p99_ms"] == results["latency_ms"]["p99"]
    assert figures["longest_failover_ms"] == results["longest_failover_ms"]
    assert results["faults"][0]["receipt"]["verdict"] == "confirmed"

    recording = Recording(folder)
    course = observe_run(recording).course
    ended_ns = work_ended_ns(recording.settings, recording.results)  # a fault that began late outlasts the plot
    assert len(course.faults) == sum(cut.start_ns < ended_ns for cut in recording.log.sender_cuts) > 0
    responses = [event for event in json_lines(folder.history) if event["type"] == "ok"]
    bins = [(event["time_ns"] - results["began_ns"]) // 500_000_000 for event in responses]
    assert course.operations.answered == [bins.count(number) for number in range(6)]


@pytest.mark.servers
@pytest.mark.sandbox
def test_a_failover_is_measured_from_the_messages_and_is_missing_if_they_are_encrypted(tmp_path, capsys):
    options = ["--fault=kill-leader@1s..3s", "--duration=4", "--rate=20"]
    main(["compare", f"--systems={FAST},etcd(tls=peers)", f"--store={tmp_path}", "--json", "--", *options])

    (readable,), (encrypted,) = json.loads(capsys.readouterr().out).values()
    assert readable["longest_failover_ms"] > 300  # etcd's timer waits for five ticks of 100 ms, of which one has begun
    assert encrypted["longest_failover_ms"] is None
    assert encrypted["longest_outage_ms"] > 0
    assert readable["kept_leader"] is encrypted["kept_leader"] is False


@pytest.mark.servers
@pytest.mark.sandbox
def test_a_leader_that_pauses_briefly_is_kept_and_its_outage_has_a_length(tmp_path, capsys):
    options = ["--fault=pause-n1@1s..1.3s", "--duration=3", "--rate=20", "--leader=n1"]
    main(["compare", "--systems=etcd(election_ms=3000)", f"--store={tmp_path}", "--json", "--", *options])

    ((figures,),) = json.loads(capsys.readouterr().out).values()
    assert (figures["kept_leader"], figures["leaders"], figures["longest_failover_ms"]) == (True, 0, None)
    assert figures["longest_outage_ms"] > 200


@pytest.mark.parametrize(
    ("lost_ms", "commits_ms", "failovers_ms"), [(9000, {}, []), (1000, {3: 1700}, [700]), (1000, {}, [math.inf])]
)
def test_a_kept_leader_differs_from_a_failover_that_did_not_end(lost_ms, commits_ms, failovers_ms):
    tenure = Tenure("n1", term=2, start_ns=0, stop_ns=lost_ms * 10**6, voters=())
    raft = RaftAccount(tenures=[tenure], first_commits_ns={term: ms * 10**6 for term, ms in commits_ms.items()})
    assert list_failovers_ms(SimpleNamespace(has_gaps=False, raft=raft), 1, 5 * 10**9) == failovers_ms


@pytest.mark.parametrize("is_older", [False, True])
def test_reckons_clients_fail_over_unless_the_ledger_began_with_others(tmp_path, made, capsys, is_older):
    command = ["compare", f"--store={tmp_path}"]
    main(command)
    assert ["--fail-over" in cell.options for cell in made] == [True] * 6

    (path,) = tmp_path.glob("compare-*/matrix.json")
    if is_older:
        stored = json.loads(path.read_text())
        del stored["fail_over"]
        path.write_text(json.dumps(stored))
    path.with_name("ledger.sqlite").unlink()
    made.clear()
    capsys.readouterr()

    main([*command, "--resume"])
    assert ["--fail-over" in cell.options for cell in made] == [not is_older] * 6
    assert ("with fail-over" in read_output(capsys)[0]) is not is_older


def test_the_users_own_workload_keeps_the_clients_of_a_run(tmp_path, made):
    main(["compare", f"--store={tmp_path}", "--", "--workload=lock"])
    assert ["--fail-over" in cell.options for cell in made] == [False] * 6


def test_a_repeated_comparison_keeps_the_earlier_rows_and_figure(tmp_path, made, capsys):
    command = ["compare", f"--store={tmp_path}", "--json"]
    main(command)
    first = {path: path.read_bytes() for path in tmp_path.glob("compare-*/*")}
    capsys.readouterr()

    main(command)
    second = capsys.readouterr()
    assert "keeps 6 earlier runs" in second.err
    assert [len(runs) for runs in json.loads(second.out).values()] == [3, 3]
    assert {path: path.read_bytes() for path in first} == first

    main([*command, "--resume"])
    assert (capsys.readouterr().out, len(made)) == (second.out, 12)


def test_the_terms_are_in_the_files(tmp_path, without_servers, monkeypatch, capsys):
    fake_runs(monkeypatch, lambda *_: RunRow(verdict="valid", path="gone", terms=12))
    main(["compare", "--systems=etcd", f"--store={tmp_path}", "--json", f"--csv={tmp_path / 'a.csv'}"])
    assert [run["terms"] for run in json.loads(capsys.readouterr().out)["etcd"]] == [12] * 3
    assert [row["terms"] for row in csv.DictReader((tmp_path / "a.csv").read_text().splitlines())] == ["12"] * 3


@pytest.mark.parametrize(
    ("last", "problem"), [("etcd(election_ms=300)", "at least 5 heartbeats"), ("redis(mode=cluster)", "3 masters")]
)
def test_settings_that_cannot_start_are_refused_before_the_first_run(tmp_path, made, capsys, last, problem):
    assert (
        main(["compare", f"--store={tmp_path}", f"--systems={FAST},{last}", "--", "--fault=kill-n1", "--nodes=2"]) == 64
    )
    assert (problem in read_output(capsys)[1], made) == (True, [])
