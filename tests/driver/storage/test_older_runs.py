"""Results of any release are read as today's records."""

from __future__ import annotations

import dataclasses
import json
import shutil

import pytest

from raftmon.driver.checkers.base import Result, Valid
from raftmon.driver.checkers.coverage import Extent, with_extent
from raftmon.driver.storage.fault_record import ReceiptRow
from raftmon.driver.storage.results import NoteRow
from raftmon.driver.storage.run_folder import RESULTS, list_runs
from tests.stored.samples import RELEASES, unpacked
from tests.support.results import make_results
from tests.support.shared import SHARED
from tests.support.verdicts import assert_verdict_everywhere

EXTENT = "16128 operations judged, 3 indefinite, 0 passed over"


def upgrade_checker(name, verdict, sentence):
    return make_results({"checkers": {name: {"valid": verdict, "sentence": sentence}}}).checkers[name]


def test_an_old_sentence_is_taken_apart_and_stays():
    sentence = f"unknown: 16128 operations (of 5 keys) are undecided. What to do: wait (a while) ({EXTENT})"
    row = upgrade_checker("register", "unknown", sentence)
    assert row.text == "16,128 operations (of 5 keys) are undecided"
    assert (row.remedy, row.extent, row.sentence) == ("wait (a while)", EXTENT, sentence)


@pytest.mark.parametrize(
    ("rest", "caveats"),
    [
        ("", None),
        ("; never at stake: one_vote, vote_log", None),
        ("; 3 of 23 rules were not asked: a gap; never at stake: one_vote", ["3 of 23 rules were not asked: a gap"]),
    ],
)
def test_an_old_verdict_on_raft_keeps_its_caveats(rest, caveats):
    row = upgrade_checker("invariants", "valid", f"valid: no Raft invariant violated in 1,522 messages{rest}")
    assert row.details.get("caveats") == caveats


def test_old_explanations_notes_and_receipts_get_their_fields():
    stale = f"invalid: a read was stale ({EXTENT})"
    results = make_results(
        {
            "sentences": [stale, "last reads: n1 answered 1 of 5"],
            "checkers": {"register": {"valid": "invalid", "sentence": stale}},
            "explanations": [{"anomaly": stale, "blame": "a disk", "wire": ["no entry", "MsgApp n1->n2"]}],
            "faults": [{"name": "halves", "receipt": "confirmed", "shown_by": "9 packets"}],
        }
    )
    (explanation,) = results.explanations
    assert (explanation.checker, explanation.finding) == ("register", "a read was stale")
    assert (explanation.rule_only, explanation.messages) == (False, ("MsgApp n1->n2",))
    assert results.notes == [NoteRow("final reads", "last reads: n1 answered 1 of 5")]
    assert results.faults[0].receipt == ReceiptRow("confirmed", "9 packets")


def test_the_words_of_a_new_result_are_not_interpreted():
    text = f"the value was 'x. What to do: y' ({EXTENT})"
    result = with_extent(Result(Valid.NO, "mine", f"invalid: {text}").with_advice("look"), Extent(2, 0, 0))
    assert result.sentence == f"invalid: {text}. What to do: look (2 operations checked, 0 indefinite, 0 skipped)"
    stored = Result.from_row(make_results({"checkers": {"mine": result.as_json()}}).checkers["mine"])
    assert (stored.text, stored.remedy, stored.sentence) == (text, "look", result.sentence)


def test_a_checker_of_a_user_reads_the_sentence_that_it_wrote():
    result = with_extent(Result(True, "mine", sentence="all is well"), Extent(2, 0, 0))
    sentence = result.sentence
    assert dataclasses.replace(result, seconds=1.0).sentence == sentence
    result.sentence += ", really"
    assert result.sentence == f"{sentence}, really"


def test_an_old_run_that_decoded_no_message_gets_a_note():
    recorder = {"packets": 1200, "sinks": {"messages": {"messages": 0}}}
    (note,) = make_results({"sentences": [], "monitor": {"recorder": recorder}}).notes
    assert (note.topic, note.text.partition(":")[0]) == ("Raft", "0 Raft messages decoded in 1,200 packets")
    assert make_results({"notes": [], "monitor": {"recorder": recorder}}).notes == []


def assert_runs_keep_their_verdicts(store):
    runs = list(list_runs(store))
    assert runs
    for run in runs:
        recorded = json.loads((run.path / RESULTS).read_text())
        if "scenario" not in recorded:  # an attempt has an outcome instead
            (run.path / "report.html").unlink(missing_ok=True)  # so that today's report is asked
            assert_verdict_everywhere(run.path, recorded["valid"])


@pytest.mark.slow
@pytest.mark.parametrize("release", RELEASES)
def test_the_runs_of_each_release_keep_their_verdicts_everywhere(release, tmp_path):
    assert_runs_keep_their_verdicts(unpacked(release, tmp_path))


@pytest.mark.slow
@pytest.mark.extended
@pytest.mark.skipif(not (SHARED / "stores").is_dir(), reason="needs the recorded runs in ../shared")
def test_runs_of_other_systems_and_commands_keep_their_verdicts_everywhere(tmp_path):
    for store in (SHARED / "stores").glob("*/"):
        assert_runs_keep_their_verdicts(shutil.copytree(store, tmp_path / store.name, copy_function=shutil.copyfile))
