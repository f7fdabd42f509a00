"""The outage of a node is the measured one, and a client's timeout is not the cluster's failover."""

import pytest

from raftmon.driver.analysis.account.faults import list_faults
from raftmon.driver.analysis.account.record import Account, Fault, RaftAccount, Role, RoleChange, Stall
from raftmon.driver.analysis.results import outages
from raftmon.driver.analysis.results.results import RunFacts
from raftmon.driver.checkers.availability.plain_summary import describe_failover, describe_node_outage, select_own
from raftmon.driver.histories.history import History
from raftmon.driver.histories.operation import Operation, Outcome
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.setup.util.run_log import RunLog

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
    return RaftAccount(roles=[leader], first_commits_ns={3: (at_ms + 10) * MS})


@pytest.mark.parametrize(
    ("stall", "why"),
    [
        (Stall("n1", "n3", 4300 * MS, 7600 * MS), ": TCP had backed off, and took 3.2 s to retransmit"),
        (Stall("n1", "n3", 5000 * MS, 7600 * MS), ""),  # it had tried after the heal
        (Stall("n2", "n3", 4300 * MS, 7600 * MS), ""),  # followers do not need each other
    ],
)
def test_an_outage_of_a_node_outlasts_its_fault(tmp_path, monkeypatch, stall, why):
    monkeypatch.setattr(outages, "read_stalls", lambda _: [stall])
    faults = [Fault("cut", 1000 * MS, 4400 * MS, "cut"), Fault("failed", 0, None, "error", has_acted=False)]
    history = History([*ask("n1"), *ask("n3", 1000, 7700)])
    account = outages.add_outages(Account(raft=elect_n1(0), faults=faults), RunFolder(tmp_path), history, FACTS)

    (outage,) = account.node_outages
    assert (account.outages, outage["during"]) == ([], {"cut": 3400.0})
    assert describe_node_outage(outage) == f"n3 served no client for 6.7 s, 3.3 s of it after cut had healed{why}"


@pytest.mark.parametrize(
    ("kill_ms", "clause"),
    [
        ((7000, 8000), "3.3 s of it after cut had healed; kill began before it recovered"),
        ((4500, 5000), "2.7 s of it after kill had healed"),
        ((4000, 8000), "during cut and kill"),
    ],
)
def test_a_later_fault_does_not_hide_that_an_outage_outlasted_the_first(tmp_path, kill_ms, clause):
    faults = [Fault("cut", 1000 * MS, 4400 * MS, "cut"), Fault("kill", kill_ms[0] * MS, kill_ms[1] * MS, "kill")]
    history = History([*ask("n1"), *ask("n3", 1000, 7700)])
    account = outages.add_outages(Account(raft=elect_n1(0), faults=faults), RunFolder(tmp_path), history, FACTS)

    assert list(map(describe_node_outage, account.node_outages)) == [f"n3 served no client for 6.7 s, {clause}"]


@pytest.mark.parametrize("facts", [FACTS, RunFacts()], ids=["ended", "live"])
@pytest.mark.parametrize(
    ("wait_ms", "outage_ms", "clause"),
    [(100, 900, ""), (2000, 2100, "; the failover took only 860 ms, but the clients waited for their timeout of 2 s")],
)
def test_the_failover_does_not_depend_on_the_clients(tmp_path, facts, wait_ms, outage_ms, clause):
    history = History(list(ask("n1", 1000, 1860, wait_ms=wait_ms)))
    account = outages.add_outages(Account(raft=elect_n1(1850)), RunFolder(tmp_path), history, facts)

    (outage,) = account.outages
    assert (outage["ms"], outage["failover_ms"], describe_failover(outage)) == (outage_ms, 860, clause)
    assert select_own(account.node_outages, account.outages) == []


@pytest.mark.parametrize(("elected_ms", "is_blamed"), [(1850, True), (3380, False)])
def test_a_timeout_is_not_blamed_if_the_next_request_waited_for_a_leader(tmp_path, elected_ms, is_blamed):
    until_timeout = [each for each in ask("n1", 1000, 1860, wait_ms=2000) if each.call_ns < 3000 * MS]
    history = History([*until_timeout, Operation(1, "read", "k", 1, 3100 * MS, 3400 * MS, Outcome.OK, node="n1")])
    account = outages.add_outages(Account(raft=elect_n1(elected_ms)), RunFolder(tmp_path), history, FACTS)
    assert ["timeout_ms" in each for each in account.node_outages] == [is_blamed]


def test_a_kill_by_a_rule_is_a_fault():
    counters = {"node_acts": [{"rule": "r1", "what": "killed", "node": "n2", "done_ns": 5 * MS}]}
    faults = list_faults({"ended_ns": 9 * MS}, RunLog(), counters)
    assert faults == [Fault("rule r1", 5 * MS, 9 * MS, "rule r1 killed n2", nodes=frozenset({"n2"}))]
