"""The keys of results.json, which users' scripts read."""

from __future__ import annotations

from pathlib import Path

from raftmon.driver.analysis.verdict.outcome_of_test import add_test
from raftmon.driver.checkers.base import Result, Valid
from raftmon.driver.storage.fault_record import FaultRecord
from raftmon.driver.storage.results import FinalReads, LeaderAt, Results, RunFacts
from raftmon.driver.storage.results_writer import format_results
from raftmon.monitor.stored_counters import Counters
from tests.support.results import make_results

FACTS = RunFacts(
    began_ns=5,
    ended_ns=9,
    leader_before=LeaderAt("n1", 2),
    health_before=True,
    clients={"ok": 3},
    deaths=["n2 ended by itself"],
    final_reads=FinalReads(5, 4),
    interrupted=True,
    faults=[FaultRecord("kill-one")],
)
WHOLE = Results(
    Valid.NO,
    FACTS,
    sentences=["invalid: x"],
    reasons=["a fault failed"],
    checkers={"register": Result(Valid.NO, "register", "invalid: x").as_json()},
    operations={"read": {"ok": 3}},
    outages=[{"start_s": 1.0, "ms": 600.0}],
    monitor=Counters(packets=7),
    config={"system": "etcd"},
)
FAILED = Results(Valid.UNKNOWN, FACTS, error="the monitor died")


def test_results_come_back_from_their_json_as_they_were():
    for results in (WHOLE, FAILED):
        assert make_results(format_results(results)) == results


def test_leaders_and_last_reads_are_objects():
    found = WHOLE.to_json()
    assert found["leader_before"] == {"leader": "n1", "term": 2}
    assert found["leader_after"] is None
    assert found["final_reads"] == {"wanted": 5, "made": 4}
    assert found["valid"] == "invalid"


def test_results_of_an_older_version_have_defaults():
    found = make_results({"valid": "valid"})
    assert (found.valid, found.facts, found.monitor) == (Valid.YES, RunFacts(), Counters())
    assert make_results({}).valid is Valid.UNKNOWN


def test_every_key_is_documented():
    page = (Path(__file__).parents[4] / "docs" / "reference" / "formats.md").read_text()
    section = page.partition("## results.json")[2].partition("\n## ")[0]
    rows = [line.split("|")[1] for line in section.splitlines() if line.startswith("| `")]
    documented = {key.strip().strip("`") for row in rows for key in row.split(",")}
    assert documented == {*add_test(WHOLE.to_json(), {"own_outcome": "ok"}), *FAILED.to_json()}
