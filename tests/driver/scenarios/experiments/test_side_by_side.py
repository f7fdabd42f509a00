"""``raftmon compare`` without scenarios: its runs, figures and files."""

import csv
import json
import pickle
import sys
from dataclasses import replace
from pathlib import Path
from xml.etree import ElementTree

import pytest

from raftmon.driver.cli import compare, main
from raftmon.driver.scenarios.experiments.reckon import COMPARED
from raftmon.driver.scenarios.experiments.side_by_side import ComparedRun, Course, read_run
from raftmon.driver.scenarios.experiments.throughput_figure import draw_throughput
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.run_folder import RunFolder, json_lines
from raftmon.driver.trials.single_run import RunRow
from tests.support.results import read_results
from tests.support.terminal import Terminal

RUN = ComparedRun(
    experiment="a<->b",
    system="etcd",
    seed="1",
    row=RunRow(verdict="valid", outage_ms=1500.0),
    course=Course(duration_s=30, answers_per_s=[100, 0, 40], faults_s=[(10, 15), (20, 25)], leaders_s=[15]),
)


def test_cuts_elections_and_throughput_lie_at_their_numbers_on_the_axes():
    root = ElementTree.fromstring(draw_throughput([RUN]))
    labels = root.findall("{*}text")
    x = {label.text: float(label.get("x")) for label in labels if label.get("text-anchor") == "middle"}
    y = {label.text: float(label.get("y")) - 4 for label in labels if label.get("text-anchor") == "end"}

    assert float(root.findall("{*}circle")[-1].get("cx")) == x["15"]
    assert [float(cut.get("x")) for cut in root.findall("{*}rect")[-2:]] == [x["10"], x["20"]]
    curve = root.find("{*}path[@fill='none']").get("d")
    assert curve.endswith(f"V{y['100']}H{x['10']}V{y['0']}H{x['20']}V{y['40']}H{x['30']}")


def test_each_option_has_an_effect_or_a_warning(tmp_path, monkeypatch, capsys):
    runs = [replace(RUN, experiment=name, seed=seed) for seed in "12" for name in COMPARED]
    monkeypatch.setattr(compare, "check_matrix", lambda _matrix: [])
    monkeypatch.setattr(compare, "observe_systems", lambda *_, **__: runs)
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
from raftmon.driver.cli import compare
compare._print_comparison(pickle.loads(pathlib.Path(sys.argv[1]).read_bytes()))
"""
SLOW = "etcd(election_ms=1000)"
FAST = "etcd(election_ms=500)"


def make_runs(system, failovers_ms, experiment="kill-leader", **figures):
    figures = {"verdict": "valid", "outage_ms": 2010.0, "terms": 1, **figures}
    rows = [RunRow(longest_failover_ms=ms, **figures) for ms in failovers_ms]
    return [replace(RUN, experiment=experiment, system=system, row=row) for row in rows]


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
    assert lines[:5] == [
        "                        runs with                                   new",
        "                         failover     failover (ms)  outage (ms)  terms",
        "etcd(election_ms=1000)     4 of 4  1286 (1010–1440)         1500      1",
        "etcd(election_ms=500)      4 of 4     675 (450–910)         2010      1",
        "Result: etcd(election_ms=500) fails over faster than etcd(election_ms=1000).",
    ]
    assert lines[6].startswith("Figures are medians.")


@pytest.mark.slow
def test_long_labels_stand_above_their_figures_with_their_bad_verdicts(tmp_path):
    label = "etcd@3.5.30(election_ms=1000,heartbeat_ms=100,tls=peers)"
    runs = make_runs(label, [None, None], verdict="invalid", terms=None, outage_at_least=True)
    lines = show_at_80_columns(runs + make_runs(FAST, [450, None]), tmp_path)
    assert lines[:5] == [
        "  runs with failover  failover (ms)    outage (ms)  new terms",
        f"{label}, 2 invalid",
        "              0 of 2              –  at least 2010          –",
        FAST,
        "              1 of 2            450           2010          1",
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
    matrix = compare._plan_runs(compare.parser().parse_args(line))
    assert matrix.count == 6
    assert [word for word in matrix.options if word.startswith(("--rate", "--mtbf"))] == ["--mtbf", "--rate=5"]
    assert compare._plan_runs(compare.parser().parse_args([*line, "--fault=halves"])).count == 2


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

    course = read_run(folder, "etcd").course
    assert len(course.faults_s) == len(Recording(folder).log.sender_cuts) > 0
    responses = [event for event in json_lines(folder.history) if event["type"] == "ok"]
    bins = [(event["time_ns"] - results["began_ns"]) // 500_000_000 for event in responses]
    assert course.answers_per_s == [2 * bins.count(number) for number in range(6)]


@pytest.mark.servers
@pytest.mark.sandbox
def test_a_failover_is_measured_from_the_messages_and_is_missing_if_they_are_encrypted(tmp_path, capsys):
    options = ["--fault=kill-leader@1s..3s", "--duration=4", "--rate=20"]
    main(["compare", f"--systems={FAST},etcd(tls=peers)", f"--store={tmp_path}", "--json", "--", *options])

    (readable,), (encrypted,) = json.loads(capsys.readouterr().out).values()
    assert readable["longest_failover_ms"] > 300  # etcd's timer waits for five ticks of 100 ms, of which one has begun
    assert encrypted["longest_failover_ms"] is None
    assert encrypted["longest_outage_ms"] > 0
