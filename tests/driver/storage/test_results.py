"""The record of results.json: its keys, which users' scripts read, its damaged parts, and its one writer."""

from __future__ import annotations

import errno
import json
import tarfile
import zipfile
from pathlib import Path

import numpy as np
import pytest
from msgspec import structs

from raftmon.driver.analysis.verdict.outcome_of_test import add_test
from raftmon.driver.checkers.base import Result, Valid
from raftmon.driver.cli import main
from raftmon.driver.storage.client_counts import FleetStats
from raftmon.driver.storage.incidents import Incident, Phase, PhaseKind
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.results import FinalReads, LeaderAt, OperationCounts, OutageRow, Results, RunFacts
from raftmon.driver.storage.results import TestRow as Row
from raftmon.driver.storage.results_writer import format_results, save_facts, save_results
from raftmon.driver.storage.run_folder import FACTS, RESULTS, RunFolder, list_runs
from raftmon.monitor.stored_counters import Counters
from raftmon.setup.errors import InputError
from raftmon.setup.util.records import DamageWarning
from tests.stored.samples import unpacked
from tests.support.results import make_results

ROOT = Path(__file__).parents[3]
ARCHIVES = sorted(path for pattern in ("*.tar.xz", "*.zip") for path in (ROOT / "tests/stored").rglob(pattern))
SEEN = RunFacts(
    began_ns=5,
    ended_ns=9,
    leader_before=LeaderAt("n1", 2),
    health_before=True,
    clients=FleetStats(ok=3),
    deaths=["n2 ended by itself"],
    final_reads=FinalReads(5, 4, 1),
    interrupted=True,
)
WHOLE = Results(
    **SEEN.list_facts(),
    valid=Valid.NO,
    reasons=["a fault failed"],
    checkers={"register": Result(Valid.NO, "register", "invalid: x").to_row()},
    operations={"read": OperationCounts(3, 0, 0, {})},
    incidents=[Incident(None, 1.0, 1.6, phases=(Phase(PhaseKind.ELECTION, 1.0, 1.6, "an election"),))],
    outages=[OutageRow(1.0, 600.0, at_least=False, during={})],
    monitor=Counters(packets=7),
)
FAILED = Results(**SEEN.list_facts(), error="the monitor died")
PASSED_TEST = Row(name="test_it", own_outcome="ok")


@pytest.fixture
def folder(tmp_path):
    return RunFolder(tmp_path)


def load(folder):
    return json.loads((folder.path / RESULTS).read_text())


@pytest.mark.parametrize("results", [WHOLE, FAILED])
def test_results_come_back_from_their_file_as_they_were(folder, results):
    save_results(folder, results)
    assert Recording(folder).results == results
    assert [path.name for path in folder.path.iterdir()] == [RESULTS]


def test_the_file_has_the_documented_forms():
    found = format_results(WHOLE)
    assert (found["leader_before"], found["leader_after"]) == ({"leader": "n1", "term": 2}, None)
    assert found["final_reads"] == {"wanted": 5, "made": 4, "unread": 1}
    assert (found["valid"], found["sentences"]) == ("invalid", ["invalid: x"])
    assert found["outages"] == [{"start_s": 1.0, "ms": 600.0, "at_least": False, "during": {}}]
    assert (found["incidents"][0]["ms"], found["incidents"][0]["phases"][0]["ms"]) == (600.0, 600.0)


def test_a_failed_run_claims_no_measurement():
    found = format_results(Results(error="no node started"))
    assert not found.keys() & {"checkers", "outages", "incidents"}
    assert (found["valid"], found["clients"], found["began_ns"]) == ("unknown", {}, None)


def test_every_key_is_documented():
    page = (ROOT / "docs" / "reference" / "formats.md").read_text()
    section = page.partition("## results.json")[2].partition("\n## ")[0]
    rows = [line.split("|")[1] for line in section.splitlines() if line.startswith("| `")]
    documented = {key.strip().strip("`") for row in rows for key in row.split(",")}
    assert documented == {*format_results(add_test(WHOLE, PASSED_TEST)), *format_results(FAILED)}


def test_any_details_of_a_checker_are_written(folder):
    details = {"count": np.int64(3), "times": np.array([1.5]), 7: Path("a"), "keys": {"k"}, "value": b"\xff"}
    save_results(folder, Results(checkers={"mine": Result(True, "mine", "fine", details).to_row()}))
    written = {"count": 3, "times": [1.5], "7": "a", "keys": ["k"], "value": "b'\\xff'"}
    assert load(folder)["checkers"]["mine"]["details"] == written


def test_missing_fields_and_a_missing_file_have_defaults(folder):
    assert make_results({"valid": "valid"}) == Results(valid=Valid.YES)
    assert (Recording(folder).has_results, Recording(folder).results.valid) == (False, Valid.UNKNOWN)


def test_damaged_parts_are_named_and_the_rest_opens(folder):
    content = format_results(WHOLE) | {"began_ns": "x", "outages": [7, *format_results(WHOLE)["outages"]]}
    content["checkers"] |= {"mine": {"valid": "perhaps"}}
    folder.save(RESULTS, content)
    with pytest.warns(DamageWarning) as caught:
        results = Recording(folder).results
    assert results == structs.replace(WHOLE, began_ns=None)
    for place in ("$.began_ns", "$.outages[0]", "$.checkers.mine"):
        assert any(f"left out {place} of {folder.path / RESULTS}" in str(warning.message) for warning in caught)


@pytest.mark.parametrize("wrong", [7, "x", [7], [{"sentence": 7, "details": 7}], {"a": 7}, {"a": {"sentence": []}}])
def test_no_field_of_a_wrong_type_keeps_the_file_from_opening(folder, wrong):
    folder.save(RESULTS, dict.fromkeys(format_results(WHOLE).keys() - {"notes"}, wrong) | {"valid": "invalid"})
    with pytest.warns(DamageWarning):
        assert Recording(folder).results.valid is Valid.NO


@pytest.mark.parametrize("text", ['{"valid": "val', "[]", ""])
def test_an_unreadable_file_is_named(folder, text):
    (folder.path / RESULTS).write_text(text)
    with pytest.warns(DamageWarning, match=f"left out .*{RESULTS}"):
        assert not Recording(folder).has_results


def test_facts_are_those_of_their_file_and_later_those_of_the_results(folder):
    save_facts(folder, SEEN)
    assert Recording(folder).facts == SEEN
    save_results(folder, WHOLE)
    (folder.path / FACTS).unlink()
    assert Recording(folder).facts == SEEN


@pytest.mark.parametrize("text", ['{"format": 1, "exits": [7]}', '{"format": 1, "exi'])
def test_damaged_facts_are_refused_because_a_verdict_needs_all(folder, text):
    (folder.path / FACTS).write_text(text)
    with pytest.raises(InputError, match=f"{FACTS} is damaged"):
        _ = Recording(folder).facts


def test_a_verdict_replaces_a_failure_but_no_failure_a_verdict(folder):
    save_results(folder, FAILED)
    save_results(folder, WHOLE)
    save_results(folder, FAILED)
    assert load(folder) == json.loads(json.dumps(format_results(WHOLE)))
    assert [path.name for path in folder.path.iterdir()] == [RESULTS]


@pytest.mark.parametrize("results", [WHOLE, FAILED])
def test_a_full_disk_gets_the_reserve(folder, monkeypatch, results):
    folder.reserve()
    (reserve,) = folder.path.iterdir()
    write_bytes = Path.write_bytes

    def write_if_there_is_room(path, data):
        if reserve.exists():
            write_bytes(path, data[:10])
            raise OSError(errno.ENOSPC, "No space left on device")
        return write_bytes(path, data)

    monkeypatch.setattr(Path, "write_bytes", write_if_there_is_room)
    save_results(folder, results)
    assert Recording(folder).results == results


def read_stored_results(archive):
    if archive.suffix == ".zip":
        with zipfile.ZipFile(archive) as files:
            return [json.loads(files.read(name)) for name in files.namelist() if name.endswith(RESULTS)]
    with tarfile.open(archive) as files:
        return [json.load(files.extractfile(member)) for member in files if member.name.endswith(RESULTS)]


def add_unknown_fields(content):
    content["newer"] = [1]
    for row in [*content["checkers"].values(), *content["outages"], *content.get("explanations", ())]:
        row["newer"] = 2


def assert_is_kept(stored, written, place):
    if isinstance(stored, dict):
        for name, value in stored.items():
            assert name in written, f"{place}.{name}"
            assert_is_kept(value, written[name], f"{place}.{name}")
    elif isinstance(stored, list):
        assert [row for row in stored if row not in written] == [], place
    else:
        assert written == stored, place


@pytest.mark.parametrize("reasons", [[], ["another reason"]], ids=["unchanged", "changed"])
def test_what_a_migration_adds_to_a_list_is_there_once_after_writing(folder, reasons):
    folder.save(RESULTS, {"checkers": {"register": {"valid": "valid"}}, "settled_checks": ["majority"]})
    save_results(folder, structs.replace(Recording(folder).results, reasons=reasons))
    assert Recording(folder).results.settled_checks == ["majority", "recovery"]


@pytest.mark.parametrize("archive", ARCHIVES, ids=lambda path: f"{path.parent.name}/{path.name}")
def test_no_field_of_a_stored_run_is_lost_when_its_results_are_written_again(folder, archive):
    runs = read_stored_results(archive)
    assert runs
    for stored in runs:
        add_unknown_fields(stored)
        folder.save(RESULTS, stored)
        results = add_test(Recording(folder).results, Row(name="test_it", own_outcome="failed"))
        save_results(folder, results)
        assert_is_kept(stored | {"valid": "invalid"}, load(folder), "$")
        assert Recording(folder).results == results


@pytest.mark.parametrize(("damaged", "status"), [(None, 0), ("outages", 0), ("exits", 2), ("checkers", 2), ("all", 2)])
@pytest.mark.filterwarnings("ignore::raftmon.setup.util.records.DamageWarning")
def test_a_run_is_not_valid_without_a_part_on_which_its_verdict_rests(tmp_path, capsys, damaged, status):
    runs = list_runs(unpacked("786a936", tmp_path))
    run = next(run for run in runs if Recording(run).results.valid is Valid.YES)
    if damaged == "all":
        (run.path / RESULTS).write_text('{"valid": "val')
    elif damaged:
        run.save(RESULTS, load(run) | {damaged: [7]})
    assert main(["check", str(run.path)]) == status
    assert (RESULTS in capsys.readouterr().out) == bool(status)
