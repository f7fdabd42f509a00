"""Each check reaches the verdict of a run. Every test changes one thing in a recorded run of etcd that is valid."""

import json
import shutil
from pathlib import Path

import pytest
from msgspec import structs

from raftmon.driver.checkers.base import Valid
from raftmon.driver.storage.applications import APPLICATIONS
from raftmon.driver.storage.fault_record import ReceiptRow
from raftmon.driver.storage.results import ExitKind, ExitRow, FinalReads, RunFacts
from raftmon.driver.storage.results_writer import format_results
from raftmon.driver.storage.run_folder import find_run
from tests.support.recordings import judge_anew
from tests.support.results import make_results

TESTS = Path(__file__).parents[3]
RUN = TESTS / "stored" / "released" / "68d00a8" / "runs.tar.xz"
TWO_HOLDERS = TESTS / "driver" / "analysis" / "applications" / "format-1" / APPLICATIONS


class Run:
    """A copy of the run, in which n1 leads and n3 is killed from 1 s to 2 s."""

    def __init__(self, store):
        shutil.unpack_archive(RUN, store)
        self.folder = find_run("etcd-kill", store)
        self.facts = RunFacts(**make_results(json.loads((self.folder.path / "results.json").read_text())).list_facts())

    def edit(self, name, change):
        """Call ``change`` with the content of a JSON file, or the list of its lines, and save the result."""
        path = self.folder.path / name
        has_lines = path.suffix == ".jsonl"
        text = path.read_text()
        content = [json.loads(line) for line in text.splitlines()] if has_lines else json.loads(text)
        change(content)
        path.write_text("".join(json.dumps(line) + "\n" for line in content) if has_lines else json.dumps(content))

    def judge(self, **facts):
        return judge_anew(self.folder, structs.replace(self.facts, **facts))


@pytest.fixture
def run(tmp_path):
    return Run(tmp_path)


def outcome(results):
    """Return the verdict, and the results of the checkers that did not pass."""
    failed = {
        name: row["valid"] for name, row in format_results(results)["checkers"].items() if row["valid"] != "valid"
    }
    return results.valid, failed


def change_a_hash(events):
    events[-1]["value"]["hash"] += 1


def test_the_unchanged_run_passes_every_check(run):
    results = run.judge()
    assert outcome(results) == (Valid.YES, {})
    assert {"register", "invariants", "wire", "stores-agree"} <= results.checkers.keys()
    assert not results.reasons
    assert not results.explanations


def test_a_damaged_line_of_the_history_makes_it_unknown(run):
    with run.folder.history.open("a") as history:
        history.write('{"index":1000000018,"time_ns":29133')
    results = run.judge()
    assert results.valid is Valid.UNKNOWN
    assert len(results.reasons) == 1


def test_an_interruption_makes_it_unknown(run):
    assert outcome(run.judge(interrupted=True)) == (Valid.UNKNOWN, {})


def test_an_interruption_does_not_hide_an_anomaly(run):
    run.edit("stores.jsonl", change_a_hash)
    assert run.judge(interrupted=True).valid is Valid.NO


def test_a_fault_that_failed_makes_it_unknown(run):
    results = run.judge(faults=[structs.replace(run.facts.faults[0], error="n3 could not be started")])
    assert results.valid is Valid.UNKNOWN
    assert len(results.reasons) == 1


def test_a_fault_without_its_effect_makes_it_unknown(run):
    fault = structs.replace(run.facts.faults[0], receipt=ReceiptRow("mismatch", "n3 sent packets"))
    assert outcome(run.judge(faults=[fault])) == (Valid.UNKNOWN, {"experiment": "unknown"})


def test_a_rule_that_raised_makes_it_unknown(run):
    counts = {"packets": 9, "hits": 9, "bytes": 90, "errors": 9, "scripted": True}
    run.edit("monitor.json", lambda monitor: monitor["rules"].update(mine=counts))
    assert outcome(run.judge()) == (Valid.UNKNOWN, {"experiment": "unknown"})


def test_data_that_was_not_read_after_the_fault_makes_it_unknown(run):
    def remove_final_reads(events):
        events[:] = [event for event in events if event["time_ns"] <= run.facts.ended_ns]

    run.edit("history.jsonl", remove_final_reads)
    healed_at_the_end = structs.replace(run.facts.faults[0], stop_ns=run.facts.ended_ns)
    valid, failed = outcome(run.judge(faults=[healed_at_the_end], final_reads=FinalReads(wanted=3, made=0, unread=3)))
    assert (valid, failed["last-reads"]) == (Valid.UNKNOWN, "unknown")


def test_stores_that_differ_make_it_invalid(run):
    run.edit("stores.jsonl", change_a_hash)
    results = run.judge()
    assert results.valid is Valid.NO
    assert outcome(results)[1]["stores-agree"] == "invalid"
    assert [explanation["checker"] for explanation in format_results(results)["explanations"]] == ["stores-agree"]


def test_a_read_of_a_value_that_nobody_wrote_makes_it_invalid(run):
    run.edit("history.jsonl", lambda events: events[-1].update(value=987_654))
    valid, failed = outcome(run.judge())
    assert (valid, failed["register"], failed["wire"]) == (Valid.NO, "invalid", "invalid")


def test_a_node_that_stayed_down_makes_it_invalid(run):
    crash = ExitRow("n2", "n2", run.facts.ended_ns, 2, ExitKind.BY_ITSELF, grace_s=0.0, stayed_down=True)
    valid, failed = outcome(run.judge(exits=[crash], running=["n1", "n3"]))
    assert (valid, failed["recovery"]) == (Valid.NO, "invalid")


@pytest.mark.parametrize("declared", [True, None], ids=["by the adapter", "by its Raft messages"])
def test_a_leader_that_needs_a_majority_and_acknowledged_writes_while_cut_off_makes_it_invalid(run, declared):
    run.edit("config.json", lambda plan: plan.update(needs_majority=declared))
    run.edit("monitor.json", lambda monitor: monitor["rule_windows"][0]["links"].append("n1->n2"))
    valid, failed = outcome(run.judge())
    assert (valid, failed["majority"]) == (Valid.NO, "invalid")


def test_the_verdict_is_the_worse_of_those_of_the_application_and_the_cluster(run):
    shutil.copy(TWO_HOLDERS, run.folder.path)
    results = run.judge()
    assert (results.valid, results.verdicts) == (Valid.NO, {"application": "invalid", "cluster": "valid"})

    header_and_start = TWO_HOLDERS.read_text().splitlines(keepends=True)[:2]
    (run.folder.path / APPLICATIONS).write_text("".join(header_and_start))
    run.edit("stores.jsonl", change_a_hash)
    results = run.judge()
    assert results.verdicts["application"] != "invalid"
    assert results.valid is Valid.NO
