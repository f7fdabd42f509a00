"""A run that meets a known bug of etcd names it and its cause, and only on a version that has it."""

from dataclasses import replace

import pytest
from msgspec import to_builtins

from raftmon.driver.analysis.anomalies.collect import collect
from raftmon.driver.analysis.anomalies.explain import explain
from raftmon.driver.checkers.conditional_txn import Branches
from raftmon.driver.checkers.lease import Lease
from raftmon.driver.histories.history import History
from raftmon.driver.histories.operation import Operation, Outcome
from raftmon.driver.storage.config import StoredSettings
from raftmon.setup.util.events import FaultHealed, FaultStarted, NodePaused, NodeResumed
from raftmon.setup.util.run_log import RunLog
from tests.driver.analysis.anomalies import test_collect
from tests.driver.analysis.anomalies.test_collect import entry, message
from tests.support.stored_entries import insert_operation

wire = test_collect.wire

MS = 1_000_000
LEASE = 0xABC


def explain_run(checker, operations, wire, events=(), version="3.6.18"):
    history = History(operations)
    evidence = collect(checker.check(history), history, wire, RunLog(events), {}, 0)
    return to_builtins(explain(evidence, StoredSettings(system="etcd", server=f"/cache/etcd@{version}/etcd")))


def name_bugs(explanation):
    return [bug["name"] for bug in explanation["known_bugs"]]


@pytest.mark.parametrize(("paused", "bugs"), [("n1", ["etcd-paused-leader"]), ("n3", [])])
def test_a_key_that_is_gone_with_its_lease_is_no_stale_read(wire, paused, bugs):
    entry(wire, message(wire, 21 * MS, "MsgApp", "n1", "n2", entries=1, index=3), 4, b"7", key="k")
    message(wire, 22 * MS, "MsgAppResp", "n2", "n1", index=4)
    for sent, index in (
        (message(wire, 4024 * MS, "MsgProp", "n1", "n2", term=0, entries=1), 0),
        (message(wire, 4030 * MS, "MsgApp", "n2", "n3", term=2, entries=1, index=8), 9),
    ):
        insert_operation(wire, (sent, 0, 0, index, 2, "lease_revoke", None, None, 0, "f1", f"lease {LEASE:x}"))
    operations = [
        Operation(0, "grant", LEASE, 10, 0, 10 * MS, Outcome.OK),
        Operation(0, "attach", "k", 7, 20 * MS, 30 * MS, Outcome.OK, extra={"lease": LEASE}),
        Operation(1, "read", "k", None, 4100 * MS, 4110 * MS, Outcome.OK, node="n3"),
    ]
    events = [NodePaused(node=paused, time_ns=1000 * MS), NodeResumed(node=paused, time_ns=4000 * MS)]

    explanation = explain_run(Lease(), operations, wire, events)

    assert name_bugs(explanation) == bugs
    cause = "24 ms after it resumed" if bugs else f"n1 revoked the lease {LEASE} before its time"
    assert cause in explanation["blame"]
    assert "entry 9" in explanation["blame"]


@pytest.mark.parametrize(
    ("fault", "node", "period_ms", "is_decoded", "is_cause"),
    [
        ("clock-jump", "n1", (3000, 5000), True, True),
        ("clock-drift", "n1", (1, 3000), False, True),
        ("clock-jump", "n3", (3000, 5000), True, False),
        ("clock-jump", "n1", (1, 900), True, False),
        ("clock-jump", "n1", (4500, 5000), True, False),
        ("slow-disk", "n1", (3000, 5000), True, False),
    ],
    ids=["jump", "no messages", "another node", "before the grant", "after the end", "another fault"],
)
def test_a_shifted_clock_is_the_cause_of_an_early_expiry(wire, fault, node, period_ms, is_decoded, is_cause):
    row = (message(wire, 4030 * MS, "MsgApp", "n1", "n2", entries=1, index=8), f"lease {LEASE:x}")
    insert_operation(wire, (row[0], 0, 0, 9, 1, "lease_revoke", None, None, 0, "f1", row[1]))
    operations = [
        Operation(0, "grant", LEASE, 10, 1000 * MS, 1010 * MS, Outcome.OK),
        Operation(0, "keepalive", LEASE, 0, 4100 * MS, 4110 * MS, Outcome.OK),
    ]
    start_ms, stop_ms = period_ms
    events = [
        FaultStarted(fault=fault, nodes=[node], lost_data={}, changes_members=False, time_ns=start_ms * MS),
        FaultHealed(fault=fault, time_ns=stop_ms * MS),
    ]

    blame = explain_run(Lease(), operations, wire if is_decoded else None, events)["blame"]

    assert (f"a shifted clock let the lease expire early: {fault}" if is_cause else "before its time") in blame


def transact(number, steps, results, revision):
    value = {"if": [], "then": steps, "else": [], "succeeded": True, "results": results}
    times = 10 * number * MS, (10 * number + 5) * MS
    return Operation(number, "transact", None, value, *times, Outcome.OK, node="n1", extra={"revision": revision})


@pytest.mark.parametrize(
    ("version", "error", "bugs"),
    [
        ("3.6.18", "required revision has been compacted", ["etcd-18667"]),
        ("3.7.0", "required revision has been compacted", []),
        ("3.6.18", "duplicate key given in txn request", []),
    ],
)
def test_a_write_of_a_transaction_that_failed_at_a_read_names_its_bug(version, error, bugs):
    failed = transact(1, [["put", "a", 2], ["get-at", "a", 1]], [], None)
    read = {"key": "a", "value": 2, "mod": 3, "create": 2, "version": 2}
    operations = [
        transact(0, [["put", "a", 1]], [None], 2),
        replace(failed, outcome=Outcome.FAIL, error=error),
        transact(2, [["get", "a"]], [read], 2),
    ]

    explanation = explain_run(Branches(), operations, None, version=version)

    assert name_bugs(explanation) == bugs
    assert ("(put a 2, get a at revision 1)" in explanation["blame"]) == bool(bugs)
    assert "{" not in " ".join([explanation["anomaly"], *explanation["clients"], *explanation["wire"]])
