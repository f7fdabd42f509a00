"""The outage of a node is the measured one, and a client's timeout is not the cluster's failover."""

import json
from dataclasses import replace

import pytest

from raftmon.driver.analysis.account.record import Account, Packets, RaftAccount, Role, RoleChange, TcpStall, Tenure
from raftmon.driver.analysis.report.timeline import _bin_operations
from raftmon.driver.analysis.results import outages
from raftmon.driver.analysis.results.statistics import measure_longest_failover_ms, work_ended_ns
from raftmon.driver.analysis.timeline import _list_cuts
from raftmon.driver.histories.history import History
from raftmon.driver.histories.operation import NEVER, Operation, Outcome
from raftmon.driver.histories.outages import read_requests
from raftmon.driver.storage.config import StoredSettings
from raftmon.driver.storage.fault_record import CutPeriod, FaultOwner, FaultRecord
from raftmon.driver.storage.incidents import Incident, Phase, PhaseKind
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.results import RunFacts
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.setup.util.events import ClientsStalled, NodeStarted, NodeStopped, RuleSignalled
from raftmon.setup.util.run_log import RunLog
from tests.support.faults import list_faults

MS = 1_000_000
FACTS = RunFacts(began_ns=0, ended_ns=9000 * MS)


def ask(node, down_ms=0, up_ms=0, *, wait_ms=100):
    """Yield the requests of a client. Those during an outage fail after ``wait_ms``."""
    at_ms = 0
    while at_ms < 9000:
        fails = down_ms < at_ms < up_ms
        return_ms, outcome = (at_ms + wait_ms, Outcome.FAIL) if fails else (at_ms, Outcome.OK)
        yield Operation(int(node[1]), "read", "k", 1, at_ms * MS, return_ms * MS, outcome, node=node)
        at_ms += wait_ms if fails else 100


def elect_n1(at_ms):
    times = {"earliest_ns": at_ms * MS, "latest_ns": at_ms * MS, "last_sign_ns": 9000 * MS}
    leader = RoleChange(group="", node="n1", role=Role.LEADER, term=3, **times)
    tenure = Tenure("n1", 3, at_ms * MS, 9000 * MS, ("n1", "n2", "n3"))
    return RaftAccount(roles=[leader], tenures=[tenure], first_commits_ns={3: (at_ms + 10) * MS})


def list_outages(history, config, facts, least_ms=500):
    """Return the cluster's outages in a history."""
    waits = [(each.start_ns, each.stop_ns, each.at_least) for each in facts.connection_waits]
    requests = next(
        read_requests(
            history, round(config.get("op_timeout_s", 2) * 1e9), work_ended_ns(StoredSettings(**config), facts), waits
        )
    )
    return [
        {"start_s": each.start_s, "ms": each.ms, "at_least": each.at_least}
        for each in requests.find_outages(facts.began_ns, least_ms)
    ]


def tell(node, start_s, end_s, cause):
    """Return a stored incident with one phase."""
    return Incident(node, start_s, end_s, phases=(Phase(PhaseKind.FAULT, start_s, end_s, cause, (cause,)),)).to_json()


@pytest.fixture
def measure(tmp_path):
    def measure(*clients, facts=FACTS, **known):
        history = History([operation for client in clients for operation in client])
        return outages.add_outages(Account(**{"raft": elect_n1(0), **known}), Recording.open(tmp_path), history, facts)

    return measure


@pytest.mark.parametrize(
    ("stall", "kind"),
    [
        (TcpStall("n1", "n3", 4300 * MS, 7650 * MS), "backoff"),
        (TcpStall("n1", "n3", 5000 * MS, 7650 * MS), "unexplained"),  # it had tried after the heal
        (TcpStall("n2", "n3", 4300 * MS, 7650 * MS), "unexplained"),  # followers do not need each other
    ],
)
def test_an_outage_of_a_node_outlasts_its_fault(measure, monkeypatch, stall, kind):
    monkeypatch.setattr(outages, "read_packets", lambda *_: Packets([stall]))
    cuts = tuple(CutPeriod(1000 * MS, 4400 * MS, frozenset([peer, "n3"])) for peer in ("n1", "n2"))
    faults = [
        FaultRecord("cut", 1000 * MS, 4400 * MS, "cut", cuts=cuts),
        FaultRecord("failed", 0, error="error"),
    ]
    account = measure(ask("n1"), ask("n3", 1000, 7700, wait_ms=50), faults=faults)

    (row,), (incident,) = account.node_outages, account.incidents
    assert [(phase.kind, phase.ms) for phase in incident.phases] == [("fault", 3300), (kind, 3300)]
    assert (row.start_s, row.during, row.outlasted, row.after_heal_ms) == (1.1, {"cut": 3300}, "cut", 3300)
    assert (row.backoff_ms is not None) == (kind == "backoff")


@pytest.mark.parametrize(("host", "causes"), [("c1", ("cut",)), ("c2", ())])
def test_a_cut_of_a_client_host_explains_only_the_waits_of_that_host(measure, host, causes):
    cut = FaultRecord(
        "cut", 1000 * MS, 4400 * MS, "cut", cuts=(CutPeriod(1000 * MS, 4400 * MS, frozenset([host, "n3"])),)
    )
    waiting = [replace(each, host="c1") for each in ask("n3", 1000, 4400)]
    served = [replace(each, host="c2") for each in ask("n1")]

    assert [each.causes for each in measure(waiting, served, faults=[cut]).incidents] == [causes]


@pytest.mark.parametrize(("host", "begins"), [("c1", "c1 got no response"), ("c2", "the whole cluster served no")])
def test_the_wait_of_a_host_that_is_cut_off_is_no_outage_of_the_whole_cluster(measure, host, begins):
    cut = FaultRecord(
        "cut", 1000 * MS, 4400 * MS, "cut", cuts=(CutPeriod(1000 * MS, 4400 * MS, frozenset([host, "n3"])),)
    )
    waiting = [replace(each, host="c1") for each in ask("n3", 1000, 4400)]
    idle = [replace(each, host="c2") for each in ask("n1") if not 900 * MS < each.call_ns < 4500 * MS]

    incident = measure(waiting, idle, faults=[cut], client_hosts=["c1", "c2"]).incidents[0]

    assert Incident.from_json(incident.to_json()).describe().startswith(begins)


def test_a_fault_that_began_long_after_an_outage_is_not_its_cause(measure):
    faults = [
        FaultRecord("rule mine", 1000 * MS, 6000 * MS, "rule mine"),
        FaultRecord("compact", 3000 * MS, 4000 * MS, "compact"),
    ]
    for given, causes in ((faults, ("rule mine",)), (faults[1:], ())):
        assert [each.causes for each in measure(ask("n1"), ask("n3", 1000, 7700), faults=given).incidents] == [causes]


@pytest.mark.parametrize("facts", [FACTS, RunFacts()], ids=["ended", "live"])
@pytest.mark.parametrize(("wait_ms", "outage_ms"), [(50, 800), (2000, 2000)])
def test_the_failover_does_not_depend_on_the_clients(measure, facts, wait_ms, outage_ms):
    account = measure(ask("n1", 1000, 1860, wait_ms=wait_ms), facts=facts, raft=elect_n1(1850))
    (row,) = account.outages
    assert (row.ms, row.failover_ms, row.timeout_ms is not None) == (outage_ms, 760, wait_ms == 2000)
    assert [each.node for each in account.incidents] == [None]


@pytest.mark.parametrize(
    ("stops_ms", "commits_ms", "longest_ms"),
    [
        pytest.param([None], [-500], None, id="none"),
        pytest.param([2000, None], [-500, 2300], 300, id="shorter than any outage"),
        pytest.param([2000, 5000, None], [-500, 2900, 5400], 900, id="several"),
        pytest.param([2000, 2600, None], [-500, None, 3500], 1500, id="over a leader that committed nothing"),
        pytest.param([2000, 5000], [-500, 2900], None, id="the last one never ended"),
        pytest.param([-3000, 9500, None], [-4000, -500, 9900], None, id="outside the work"),
        pytest.param([-50, 8800, None], [-500, 300, 9900], 1100, id="across its ends"),
        pytest.param([], [], None, id="no messages"),
    ],
)
def test_the_longest_failover_lasts_from_a_last_majority_to_the_next_commit(stops_ms, commits_ms, longest_ms):
    tenures = [Tenure("n1", term, 0, NEVER if ms is None else ms * MS, ()) for term, ms in enumerate(stops_ms, 2)]
    commits_ns = {term: ms * MS for term, ms in enumerate(commits_ms, 2) if ms is not None}
    raft = RaftAccount(tenures=tenures, first_commits_ns=commits_ns)
    assert measure_longest_failover_ms(Account(raft=raft), FACTS) == longest_ms
    assert measure_longest_failover_ms(Account(raft=raft, has_gaps=True), FACTS) is None


@pytest.mark.parametrize(("up_ms", "wait_ms", "nodes"), [(1860, 2000, []), (3100, 100, ["n3"])])
def test_the_timeout_of_a_client_is_no_outage_of_its_node(measure, up_ms, wait_ms, nodes):
    account = measure(ask("n1", 1000, 1860), ask("n3", 1000, up_ms, wait_ms=wait_ms))
    assert [each.node for each in account.incidents] == [None, *nodes]
    assert [row.node for row in account.node_outages] == ["n1", *nodes]


@pytest.mark.parametrize(("stall_ms", "count"), [(2900, 0), (1000, 1)])
def test_a_stall_of_the_clients_is_no_outage(measure, stall_ms, count):
    log = RunLog([ClientsStalled(host="c1", time_ns=1150 * MS, length_ns=stall_ms * MS)])
    account = measure(ask("n1", 1000, 1200, wait_ms=3000), log=log)
    assert (len(account.incidents), len(account.outages)) == (count, count)


def test_rare_requests_beside_a_dead_node_are_no_outage_of_the_cluster(measure):
    account = measure(list(ask("n1"))[::10], list(ask("n2"))[::10], ask("n3", 1000, 7000))
    assert [each.node for each in account.incidents] == ["n3"]


@pytest.mark.parametrize(("f", "count"), [("cas", 0), ("write", 1)])
def test_a_compare_and_set_that_fails_at_once_without_a_fault_is_taken_for_a_conflict(measure, f, count):
    refused = Operation(1, f, "k", [1, 2], 100 * MS, 101 * MS, Outcome.FAIL, node="n1")
    assert len(measure(list(ask("n1"))[::10], [refused]).incidents) == count


def test_an_outage_belongs_to_the_node_that_was_asked(tmp_path):
    with (tmp_path / "history.jsonl").open("w") as file:
        for each in sorted([*ask("n1"), *ask("n2", 1000, 2000)], key=lambda each: each.call_ns):
            event = {"process": each.process, "f": "read", "key": "k", "value": None}
            print(json.dumps(event | {"type": "invoke", "time_ns": each.call_ns, "node": each.node}), file=file)
            served = {"served_by": "n1"} if each.ok else {}
            print(json.dumps(event | served | {"type": each.outcome.value, "time_ns": each.call_ns + 1}), file=file)
    (incident,) = outages.read_incidents(Recording.open(tmp_path))
    assert (incident.node, incident.start_s, incident.end_s) == ("n2", 1.1, 2.0)


def test_the_throughput_has_no_success_inside_an_outage():
    service = _bin_operations(History([Operation(0, "read", "k", 1, 0, 900 * MS, Outcome.OK)]).columns, 0)
    successes = service["counts"][0]
    assert (successes[0], successes[-1]) == (0, 1)


def test_faults_steps_and_rules_are_one_list_and_begin_with_their_first_act():
    log = RunLog(
        [
            NodeStopped(node="n1", time_ns=30, took_ns=20),
            NodeStarted(node="n1", time_ns=40),
            NodeStopped(node="n3", time_ns=60, took_ns=10),
            RuleSignalled(node="n2", what="killed", rule="r1", packet_ns=69, done_ns=70, time_ns=71),
        ]
    )
    stop = {
        "name": "stop-leader",
        "did": "stopped n1",
        "nodes": ["n1"],
        "start_ns": 30,
        "in_force_ns": 30,
        "stop_ns": 41,
    }
    hits = {"name": "mine", "rule": None, "first_ns": 80, "last_ns": 90, "hits": 2}
    faults = list_faults([stop], log, {"rule_hits": [hits]})
    assert [(each.name, each.start_ns, each.stop_ns) for each in faults] == [
        ("stop-leader", 10, 41),
        ("stop-n3", 50, None),
        ("rule r1", 70, None),
        ("rule mine", 80, 90),
    ]


def test_the_timeline_has_each_cut_of_an_intermittent_fault(tmp_path):
    cuts = [{"start_ns": 1, "stop_ns": 2}, {"start_ns": 3, "stop_ns": None}]
    folder = RunFolder(tmp_path)
    folder.save(
        "results.json",
        {"faults": [{"name": "flap", "did": "cut", "start_ns": 1, "links": ["n1->n2", "n2->n1"], "cuts": cuts}]},
    )
    assert [(row.time_ns, row.text) for row in _list_cuts(Recording(folder).faults)] == [
        (1, "cut 1 of flap begins"),
        (2, "cut 1 of flap ends"),
        (3, "cut 2 of flap begins"),
    ]


def test_a_leader_that_is_elected_just_after_an_outage_is_not_its_failover(measure):
    (row,) = measure(ask("n1", 1000, 1860), raft=elect_n1(1905)).outages
    assert row.failover_ms is None


def test_a_node_whose_calls_only_time_out_has_an_incident(measure):
    (incident,) = measure(ask("n1"), ask("n3", 1000, 1200, wait_ms=2000)).incidents
    assert (incident.node, [phase.kind for phase in incident.phases]) == ("n3", ["client-timeout"])


@pytest.mark.parametrize(("delay_s", "took_ms", "count"), [(0.1, 610, 0), (0.001, 610, 1), (0.1, 1900, 1)])
def test_the_latency_of_the_topology_is_no_outage(measure, delay_s, took_ms, count):
    latency = FaultRecord("--link-latency", 0, None, "it acted", delay_s=delay_s, owner=FaultOwner.TOPOLOGY)
    slow = Operation(3, "read", "k", 1, 1000 * MS, (1000 + took_ms) * MS, Outcome.OK, node="n3")
    incidents = measure(ask("n1"), [slow], faults=[latency]).incidents
    assert [incident.causes for incident in incidents] == [()] * count


@pytest.mark.parametrize(("nodes", "only_asked"), [(["n1"], "n1"), (["n1", "n2"], None)])
def test_an_outage_of_the_cluster_says_if_the_clients_tried_one_node(measure, nodes, only_asked):
    final_read = [Operation(3, "read", "k", 1, 9100 * MS, 9101 * MS, Outcome.OK, node="n3")]
    (incident,) = measure(*(ask(node, 1000, 3000) for node in nodes), final_read, members=("n1", "n2", "n3")).incidents
    assert (incident.node, incident.only_asked) == (None, only_asked)
    assert ("; the clients asked only n1" in Incident.from_json(incident.to_json()).describe()) == bool(only_asked)


def fail_over_from_n1(silent_until_ms):
    """Yield the requests of one client, which tries its silent node again a second after each timeout."""
    at_ms, retry_ms = 0, 0
    while at_ms < 9000:
        node = "n1" if at_ms >= retry_ms else "n2"
        if node == "n1" and 1000 <= at_ms < silent_until_ms:
            yield Operation(0, "read", "k", None, at_ms * MS, (at_ms + 2000) * MS, Outcome.FAIL, node=node)
            at_ms, retry_ms = at_ms + 2000, at_ms + 3000
        else:
            yield Operation(0, "read", "k", 1, at_ms * MS, (at_ms + 1) * MS, Outcome.OK, node=node)
            at_ms += 100


def test_a_client_that_tries_its_node_again_shows_one_outage_of_that_node_and_none_of_the_cluster(measure, tmp_path):
    RunFolder(tmp_path).save("config.json", {"config": {"nodes": 3, "fail_over": True}})
    downtime = measure(fail_over_from_n1(silent_until_ms=6500))
    assert [(each.node, each.start_s, each.end_s, each.at_least) for each in downtime.incidents] == [
        ("n1", 1.0, 7.001, False)
    ]
