"""Programs that cannot connect are waiting, and a time without a quorum is never called service."""

import socket

import pytest

from raftmon.driver.analysis.applications.connections import WaitFinder
from raftmon.driver.checkers.availability.checker import Availability, measure_quorum_loss_ms
from raftmon.driver.checkers.availability.plain_summary import describe_service
from raftmon.driver.checkers.base import Result, Valid
from raftmon.driver.histories.history import History
from raftmon.driver.histories.operation import Operation, Outcome
from raftmon.driver.storage.fault_record import FaultRecord
from raftmon.driver.storage.results import RunFacts
from raftmon.monitor.packets.tcp_table import Segment
from raftmon.monitor.packets.view import ACK, FIN, RST, SYN
from raftmon.setup.topology import Topology
from raftmon.setup.util.events import NodeKilled, NodePaused, NodeResumed
from raftmon.setup.util.run_log import RunLog
from tests.driver.analysis.results.test_outages import list_outages

S = 10**9
TOPOLOGY = Topology.star(3, 2)
FLAGS = {"syn": SYN, "rst": RST, "fin": FIN, "ack": ACK, "data": ACK}
SERVED = ">syn <syn >data <data"
REFUSED = ">syn <rst"


def find_waits(script, port=":2379"):
    """Each step is ``SECOND HOST NODE SEGMENT…``. A segment with ``>`` is the client's."""
    hosts = {host.name: host.address for host in TOPOLOGY.clients}
    finder = WaitFinder(hosts, [node.address + port for node in TOPOLOGY.nodes])
    for step in script.split(";"):
        second, host, node, *segments = step.split()
        client, server = (socket.inet_aton(TOPOLOGY.host(name).address) for name in (host, node))
        client_port, server_port = (number.to_bytes(2, "big") for number in (40000, 2379))
        keys = {">": client + server + client_port + server_port, "<": server + client + server_port + client_port}
        for word in segments:
            payload = b"x" if word[1:] == "data" else b""
            finder.feed(Segment(keys[word[0]], 0, 0, FLAGS[word[1:]], payload), int(second) * S)
    return finder.finish()


@pytest.mark.parametrize(
    ("script", "is_outage"),
    [
        pytest.param(f"1 c1 n1 {REFUSED}; 2 c1 n2 {REFUSED}; 5 c1 n3 {SERVED}", True, id="refused"),
        pytest.param(f"1 c1 n1 >syn; 5 c1 n1 {SERVED}", True, id="unanswered"),
        pytest.param("1 c1 n1 >syn <syn >data <ack; 5 c1 n1 <data", True, id="paused"),
        pytest.param(f"0 c1 n1 {SERVED}; 1 c1 n1 >data; 5 c1 n1 >data <ack", True, id="cut while connected"),
        pytest.param(f"0 c1 n2 {SERVED}; 1 c1 n1 {REFUSED}; 1 c1 n2 <fin; 5 c1 n1 {SERVED}", True, id="all die"),
        pytest.param(f"1 c1 n1 {REFUSED}; 5 c1 n1 {REFUSED}", True, id="until the end"),
        pytest.param(f"1 c1 n1 >syn; 3 c2 n1 {SERVED} >fin; 5 c1 n1 {SERVED}", False, id="another host is served"),
        pytest.param(f"0 c1 n1 {SERVED}; 0 c1 n2 {SERVED}; 1 c1 n1 >data; 5 c1 n1 <data", False, id="stuck stream"),
    ],
)
def test_a_host_waits_until_a_node_replies(script, is_outage):
    (wait,) = find_waits(script)
    assert (wait.host, wait.start_ns, wait.stop_ns, wait.is_outage) == ("c1", S, 5 * S, is_outage)
    assert wait.at_least == script.endswith(REFUSED)
    assert find_waits(script, port="") == [wait]
    assert find_waits(script, port=":2381") == []


@pytest.mark.parametrize(
    "script",
    [
        pytest.param(f"0 c1 n1 {SERVED} >data <ack; 5 c1 n1 <data", id="a watch"),
        pytest.param(f"0 c1 n2 {SERVED}; 1 c1 n1 {REFUSED}; 5 c1 n2 >data <data", id="redials in the background"),
        pytest.param(f"0 c1 n2 {SERVED}; 1 c1 n1 {REFUSED}; 1 c1 n2 >fin; 5 c1 n2 {SERVED}", id="exits and sleeps"),
        pytest.param(f"0 c1 n1 {SERVED} <fin >data <rst; 5 c1 n1 {SERVED}", id="a late goodbye"),
        pytest.param(f"0 c1 n1 >syn <syn >fin; 5 c1 n1 {SERVED}", id="a probe of the port"),
    ],
)
def test_an_idle_host_does_not_wait(script):
    assert find_waits(script) == []


def writes(*spans_s):
    return History([Operation(0, "write", "x", 1, call * S, end * S, Outcome.OK) for call, end in spans_s])


def test_a_wait_and_the_slow_request_after_it_are_one_outage():
    facts = RunFacts(began_ns=0, ended_ns=9 * S, connection_waits=find_waits(f"1 c1 n1 {REFUSED}; 5 c1 n1 {SERVED}"))
    outages = list_outages(writes((0, 0), (5, 7), (9, 9)), {"programs": ["app"]}, facts)
    assert outages == [{"start_s": 1, "ms": 6000, "at_least": False}]


@pytest.mark.parametrize(
    ("paused", "sentence"), [("n2", "no quorum was running for 3.0 s"), ("c1", "clients were served throughout")]
)
def test_idle_clients_do_not_hide_a_lost_quorum(paused, sentence):
    pause = [NodePaused(node=paused, time_ns=2 * S), NodeResumed(node=paused, time_ns=5 * S)]
    log = RunLog([NodeKilled(node="n1", time_ns=S), *pause])
    lost_ms = measure_quorum_loss_ms(log, TOPOLOGY.node_names(), 0, 9 * S)
    consistent = [Result(Valid.YES, "register", "valid")]
    checker = Availability([FaultRecord("kill-n1", S, None)], consistent, outage_ms=0, quorum_lost_ms=lost_ms)

    result = checker.check(writes((0, 0), (9, 9)))

    assert describe_service(result.details, []) == [sentence]
    assert ("outage" in result.sentence) == (paused == "n2")
    assert measure_quorum_loss_ms(log, TOPOLOGY.node_names(), 0, 9 * S, needs_majority=False) == 0
