"""What the servers answered, from made-up histories of three nodes. The clients work for 9 s."""

import json

import pytest

from raftmon.driver.analysis.account.record import Account, Packets
from raftmon.driver.analysis.messages.links import Contact
from raftmon.driver.analysis.results import outages
from raftmon.driver.analysis.results.outages import add_outages
from raftmon.driver.histories.readers.formats import read_history
from raftmon.driver.storage import shared_copy
from raftmon.driver.storage.fault_record import CutPeriod, FaultRecord
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.results import Results
from raftmon.setup.util.events import ClientsStalled, NodeKilled, NodeStarted, Status
from raftmon.setup.util.mechanisms import Mechanism
from raftmon.setup.util.run_log import RunLog
from tests.driver.analysis.results.test_outages import FACTS, MS

NODES = ("n1", "n2", "n3")
FULL = "database space exceeded"
CONFLICT = "another value"


@pytest.fixture
def measure(tmp_path):
    def measure(functions, find_error, took_ms=1, **known):
        """Each node gets a call per 100 ms. ``find_error`` takes its node, its function and its time."""
        events = []
        for step in range(90):
            for node in NODES:
                function, at_ms = functions[step % len(functions)], 100 * step
                error = find_error(node, function, at_ms)
                common = {"process": len(events), "f": function, "key": "k", "value": 1, "node": node}
                ending = {"type": "info", "error": error} if error else {"type": "ok"}
                if error and function == "cas":
                    ending |= {"type": "fail", "conflict": True} if error == CONFLICT else {"type": "fail"}
                events.append({**common, "type": "invoke", "time_ns": at_ms * MS})
                events.append({**common, **ending, "time_ns": (at_ms + (took_ms if error else 1)) * MS})
        path = tmp_path / "history.jsonl"
        path.write_text("".join(json.dumps(each) + "\n" for each in sorted(events, key=lambda each: each["time_ns"])))
        return add_outages(Account(members=NODES, **known), Recording.open(tmp_path), read_history(path), FACTS)

    return measure


@pytest.mark.parametrize(("until_ms", "length"), [(9000, "at least 6.9 s"), (6000, "4.0 s")])
def test_writes_that_are_all_refused_are_told_while_reads_succeed(measure, until_ms, length):
    functions = ["write"] * 7 + ["read"]  # each node is also without an answer for 0.7 s
    downtime = measure(functions, lambda _, f, at_ms: f == "write" and 2000 <= at_ms < until_ms and FULL)
    (incident,) = downtime.write_incidents
    assert incident.describe().startswith(f"the whole cluster accepted no write for {length}")
    assert incident.describe().endswith(f"writes ended with: {FULL}")
    assert (downtime.incidents, downtime.outages) == ([], [])


@pytest.mark.parametrize(("error", "count"), [("raft proposal dropped", 1), (CONFLICT, 0)])
def test_a_compare_and_set_that_ends_with_an_error_is_a_refused_write(measure, error, count):
    downtime = measure(["cas", "read"], lambda _, f, at_ms: f == "cas" and 2000 <= at_ms < 4000 and error)
    assert [each.describe().endswith(f"30 writes ended with: {error}") for each in downtime.write_incidents] == [
        True
    ] * count
    assert not downtime.outages


@pytest.mark.parametrize(("took_ms", "text"), [(1, f"calls ended with: {FULL}"), (2000, "unexplained")])
def test_an_outage_has_the_error_of_its_calls_unless_they_timed_out(measure, took_ms, text):
    downtime = measure(["write"], lambda _, _f, at_ms: at_ms >= 2000 and FULL, took_ms)
    assert [each.phases[0].text for each in downtime.incidents] == [text]
    assert not downtime.write_incidents


@pytest.mark.parametrize("down", [NODES, NODES[:1]])
def test_nodes_that_are_down_do_not_refuse_only_writes(measure, down):
    downtime = measure(["write", "read"], lambda node, _, at_ms: node in down and 2000 < at_ms < 6000 and "refused")
    assert len(downtime.incidents) == 1
    assert not downtime.write_incidents


def test_an_outage_in_which_no_read_is_tried_is_told_once(measure):
    downtime = measure(["read"] * 20 + ["write"] * 70, lambda _, _f, at_ms: at_ms >= 2000 and "refused")
    assert (len(downtime.incidents), downtime.write_incidents) == (1, [])


@pytest.mark.parametrize(("killed_ms", "causes"), [(2050, ("kill",)), (5000, ())])
def test_a_reported_failover_is_due_only_to_what_hit_the_leader_as_it_began(measure, killed_ms, causes):
    reports = [(0, "n1", "leader"), (2400, "n1", "silent"), (6100, "n2", "leader")]
    log = RunLog(Status(node=node, role=role, time_ns=at_ms * MS) for at_ms, node, role in reports)
    kill = FaultRecord("kill", killed_ms * MS, None, "kill", cuts=(CutPeriod(killed_ms * MS, None, frozenset(["n1"])),))
    downtime = measure(["read"], lambda _, _f, ms: 2000 <= ms < 6000 and "no", log=log, faults=[kill])
    first = downtime.incidents[0].phases[0]
    assert (first.kind, first.causes) == ("failover", causes)


def test_a_restart_lasts_until_the_first_response(measure):
    up = Status(node="n3", role="follower", time_ns=4050 * MS)
    log = RunLog([NodeKilled(node="n3", time_ns=2000 * MS), NodeStarted(node="n3", time_ns=4000 * MS), up])
    kill = FaultRecord("kill", 2000 * MS, 4000 * MS, "kill", cuts=(CutPeriod(2000 * MS, 4000 * MS, frozenset(["n3"])),))
    downtime = measure(
        ["read"], lambda node, _, ms: node == "n3" and 2000 <= ms < 5000 and "no", log=log, faults=[kill]
    )
    ends = [(each.kind, each.end_s) for each in downtime.incidents[0].phases]
    assert ends == [("fault", 4.0), ("restart", 4.05), ("restart", 5.001)]


@pytest.mark.parametrize(
    ("freezes", "kinds"), [([], ["fault"]), ([(3000 * MS, 5000 * MS)], ["fault", "clients-stalled", "fault"])]
)
def test_a_freeze_of_the_whole_run_is_no_time_of_a_fault(measure, freezes, kinds):
    log = RunLog([ClientsStalled(host="c1", time_ns=3000 * MS, length_ns=2000 * MS)])
    pause = FaultRecord(
        "pause", 2000 * MS, 6000 * MS, "pause", cuts=(CutPeriod(2000 * MS, 6000 * MS, frozenset(["n3"])),)
    )
    known = {"log": log, "faults": [pause], "freezes": freezes}
    downtime = measure(["read"], lambda node, _, at_ms: node == "n3" and 2000 <= at_ms < 6000 and "no", **known)
    assert [each.kind for each in downtime.incidents[0].phases] == kinds


@pytest.mark.parametrize(("host", "causes"), [("c3", ("cut",)), ("n2", ())])
def test_a_cut_of_an_application_explains_its_wait_although_its_traffic_names_no_host(measure, host, causes):
    cut = FaultRecord(
        "cut", 2000 * MS, 6000 * MS, "cut", cuts=(CutPeriod(2000 * MS, 6000 * MS, frozenset([host, "n3"])),)
    )
    known = {"faults": [cut], "client_hosts": ["c1", "c2", "c3"]}
    downtime = measure(["read"], lambda _, _f, at_ms: 2000 <= at_ms < 6000 and "no", **known)
    assert downtime.incidents[0].causes == causes


def test_a_copy_to_share_has_no_error_that_an_incident_quotes(measure):
    downtime = measure(["write"], lambda _, _f, at_ms: 2000 <= at_ms < 6000 and "the value is hunter2")
    assert "hunter2" in json.dumps(downtime.incidents[0].to_json())
    (incident,) = shared_copy._drop_evidence(Results(incidents=list(downtime.incidents))).incidents
    assert "hunter2" not in json.dumps(incident.to_json())
    assert incident.ms == downtime.incidents[0].ms


def kill(node, start_ms):
    return FaultRecord("kill", start_ms * MS, None, "kill", cuts=(CutPeriod(start_ms * MS, None, frozenset([node])),))


def test_the_error_of_a_dead_node_does_not_explain_the_outage_of_the_cluster(measure):
    def find_error(node, _, at_ms):
        return "connection refused" if node == "n3" else 2000 <= at_ms < 6000 and "busy"

    incident = measure(["read"], find_error, faults=[kill("n3", 1)]).incidents[0]
    assert (incident.node, [phase.text for phase in incident.phases]) == (None, ["calls ended with: busy"])


def test_a_call_that_is_refused_has_its_error_in_the_evidence(measure):
    mine = FaultRecord("mine", 2000 * MS, 6000 * MS, "it names no node")
    (incident,) = measure(["read"], lambda _, _f, at_ms: 2000 <= at_ms < 6000 and "no way", faults=[mine]).incidents
    assert "a client asked n1, and was refused: no way" in incident.format_evidence()
    assert incident.causes == ("mine",)


NOTICED, EARLIEST = "until the followers noticed the loss of n1", "until the followers could notice the loss of n1"


@pytest.mark.parametrize(
    ("dial_ms", "disk_until_ms", "timeout_s", "texts"),
    [
        (4900, 0, 2, [NOTICED, "the failover from n1 to n2"]),
        (3000, 0, 2, ["the failover from n1 to n2"]),  # no status fits that connection
        (4900, 6000, 2, [NOTICED, "the failover from n1 to n2, under disk"]),
        (4900, 4500, 2, [NOTICED, "the failover from n1 to n2"]),  # it was healed before any vote
        (3000, 6000, 2, [EARLIEST, "the failover from n1 to n2, under disk"]),
        (4900, 6000, 9, [NOTICED, "the failover from n1 to n2"]),  # its waits are short beside this timeout
    ],
)
def test_a_failover_without_messages_is_split(measure, monkeypatch, dial_ms, disk_until_ms, timeout_s, texts):
    packets = Packets(contacts={"n3": [Contact("n3", dial_ms * MS, 1, is_answer=False)]})
    monkeypatch.setattr(outages, "read_packets", lambda *_: packets)
    reports = [(0, "n1", "leader"), (2400, "n1", "silent"), (5100, "n3", "silent"), (6100, "n2", "leader")]
    log = RunLog(Status(node=node, role=role, time_ns=at_ms * MS) for at_ms, node, role in reports)
    place = {"nodes": ("n3",), "mechanisms": frozenset([Mechanism.DISK])}
    disk = FaultRecord("disk", 2100 * MS, disk_until_ms * MS, "it acted", wait_ns=600 * MS, **place)
    known = {
        "log": log,
        "faults": [kill("n1", 2000), disk][: 2 if disk_until_ms else 1],
        "election_timeout_s": timeout_s,
    }

    incident = measure(["read"], lambda _, _f, ms: 2000 <= ms < 6000 and "no", **known).incidents[0]

    (failover,) = incident.phases
    assert (failover.kind, failover.text, failover.ms) == ("failover", texts[-1], incident.ms)
    assert [part.text for part in failover.parts or [failover]] == texts
    assert all(text in str(type(incident).from_json(incident.to_json())) for text in texts)
    assert incident.describe().endswith("due to kill, prolonged by disk") == ("disk" in texts[-1])
