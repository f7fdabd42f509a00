"""A user's test does not pass in silence if its fault or rule did nothing."""

from __future__ import annotations

import re
from xml.etree import ElementTree

import pytest

from tests.driver.testing.projects import run_project

pytestmark = pytest.mark.servers

SHARED = """
pytestmark = pytest.mark.cluster(shared=True, nodes=2, seed="lucky", rule="idle: n1->n2 port 1 drop")

def test_typo(cluster, monitor):
    with monitor.rule("MsgApp key = colour drop"):
        cluster.client("n1").write("color", 1)

def test_guards(monitor):
    with monitor.rule("MsgSnap drop optional"), monitor.rule(lambda view: None, match="MsgSnap", optional=True):
        with monitor.rule("when leader changes: n1->n2 drop", optional=True):
            pass

def test_trigger_that_never_fires(monitor):
    with monitor.rule("when MsgSnap: n1->n2 drop"):
        pass

def test_fault_that_meets_nothing(cluster):
    with cluster.fault("lose-messages(kind=MsgSnap)"):
        cluster.client("n1").write("color", 1)

def test_rule_on_an_unused_client_host(cluster, monitor):
    with monitor.rule("n1->c1 drop"):
        cluster.client("n1").write("color", 2)

def test_cut_of_an_unused_client_host(cluster):
    with cluster.cut("c1", "n1"):
        pass

def test_fault_on_an_unused_client_host(cluster):
    with cluster.fault("isolate-client"):
        pass

def test_pause_of_nothing(cluster):
    cluster.kill()
    cluster.pause("c1")

def test_control(cluster, monitor):
    with monitor.rule("n1<->n2 delay 1ms"), cluster.on("c1"), monitor.rule("c1->n1 delay 1ms"):
        cluster.client("n1").write("color", 3)

def test_forgotten_fault(cluster):
    cluster.fault("kill-leader")

def test_forgotten_rule(monitor):
    monitor.rule("n1->n2 drop")
    assert False

def test_forgotten_host(cluster):
    cluster.on("c1")

def choose(cluster, **seed):
    chosen = []
    for _ in range(12):
        with cluster.fault("pause-one", **seed) as effect:
            chosen += effect.nodes
    return chosen

@pytest.mark.parametrize("round", range(2))
def test_choices(cluster, round):
    print("chosen", *choose(cluster))
    assert len(set(choose(cluster, seed=3))) == 1

def test_last(cluster):
    cluster.isolate("c1")
"""
OWN_CLUSTERS = """
@pytest.mark.cluster(nodes=1, judge=False)
def test_unjudged(cluster, monitor):
    monitor.add("source port 2379 drop")

@pytest.mark.cluster(nodes=1)
def test_judged(cluster, monitor):
    with monitor.rule("n1->c1 drop"):
        pass

@pytest.mark.cluster(nodes=2)
def test_steered_control(raft):
    with raft.paused("follower"):
        raft.allow_all()

def test_excused(cluster, monitor):
    leader = cluster.leader()
    with monitor.rule(f'{leader}->{cluster.followers()[0]} payload has "good" rewrite "good" to "evil"'):
        cluster.recorded(leader).write("x", "good")
        raftmon.testing.eventually(lambda: cluster.recorded("follower").read("x") == "evil", "the changed value")
"""
MISLEADING = """
import socket
from raftmon.rules import rewrite

pytestmark = pytest.mark.cluster(shared=True, nodes=3, judge=False)

def ask_with(status, cluster):
    host, port = cluster.endpoints[0].split(":")
    with cluster.on("c1"), socket.create_connection((host, int(port)), 30) as connection:
        connection.sendall(b"GET /version HTTP/1.0\\r\\n\\r\\n")
        assert status in connection.recv(1000)

def answer(status):
    return lambda view: rewrite(view.payload.replace(b"200 OK", status))

def test_longer(cluster, monitor):
    with monitor.rule(answer(b"404 Not Found"), match="n1->c1"):
        ask_with(b"404 Not Found", cluster)

def test_same_length(cluster, monitor):
    with monitor.rule(answer(b"404 NF"), match="n1->c1"):
        ask_with(b"404 NF", cluster)

def test_logs(cluster):
    old = cluster.leader()
    with cluster.stop("leader"):
        assert cluster.log("leader") != cluster.log(old)
        cluster.log("follower")
    cluster.log("leader")
"""
NO_SERVICE = """
from raftmon.testing import under_load

def test_no_majority(cluster, clients):
    with cluster.kill("majority"):
        stats = clients.work(1, rate=30, at_least=0, op_timeout_s=0.5)
    assert stats.ok == 0 < stats.fail + stats.info

def test_ring_of_three(cluster, clients):
    with under_load(cluster, clients) as load:
        load.outlast("majority-ring")
"""


def test_clients_begin_without_a_majority_and_a_fault_that_does_not_apply_is_not_set_up(tmp_path):
    output = run_project(tmp_path, NO_SERVICE).stdout
    assert "1 failed, 1 passed" in output, output
    assert "the fault majority-ring does not apply" in output


def find_warnings(output):
    """Return each warning's text by the source line that pytest shows below it."""
    return {line: text for text, line in re.findall(r"test_theirs.py:\d+: RaftmonWarning: (.*)\n +(.*)", output)}


def test_what_met_nothing_is_reported_at_its_line_and_a_forgotten_with_fails(tmp_path):
    output = run_project(tmp_path, SHARED, "-rP").stdout
    assert "8 failed, 7 passed, 4 warnings" in output, output

    for test, reason in {
        "typo": "matched nothing: no message that reached it met the condition.*optional=True",
        "trigger_that_never_fires": "never began: it waited for the trigger 'when MsgSnap'",
        "fault_that_meets_nothing": "lose-messages showed no effect",
        "pause_of_nothing": "was given no node\n.*nothing was running on c1",
        "last": "rule idle matched nothing.*end its line with optional",
    }.items():
        assert re.search(rf"_ test_{test} _+\nnot set up: test_theirs.py:\d+: .*{reason}", output), output

    warnings = find_warnings(output)  # of cuts, which were in force
    assert len(warnings) == 4
    assert all('inside `with cluster.on("c1"):`' in text for text in warnings.values())

    for call in ('cluster.fault("kill-leader")', 'monitor.rule("n1->n2 drop")', 'cluster.on("c1")'):
        assert f"with {call}:" in output
    assert "the seed was lucky" in output

    first, second = re.findall(r"^chosen (.*)", output, re.MULTILINE)
    assert first == second
    assert set(first.split()) == {"n1", "n2"}


def test_a_resized_segment_and_the_log_of_a_successor_give_warnings(tmp_path):
    output = run_project(tmp_path, MISLEADING).stdout
    assert "3 passed, 2 warnings" in output, output

    warnings = find_warnings(output)
    assert "changed the length" in warnings['with monitor.rule(answer(b"404 Not Found"), match="n1->c1"):']
    assert "give the node's name" in warnings['assert cluster.log("leader") != cluster.log(old)']


def test_a_filter_makes_a_warning_fail_its_test(tmp_path):
    output = run_project(tmp_path, OWN_CLUSTERS, "-W", "error::raftmon.testing.RaftmonWarning").stdout
    assert re.search(r"3 failed, 1 passed in", output), output
    assert "FAILED test_theirs.py::test_steered_control" not in output
    assert "a rule must name its host" in output
    assert len(list(tmp_path.glob("store/test-*/*/results.json"))) == 3
    assert "its own rule changed data, so these checks do not count" in output


def test_a_rule_of_the_command_line_has_to_match_in_one_test(tmp_path):
    project = """
pytestmark = pytest.mark.cluster(nodes=2)

def test_write(cluster):
    cluster.client("n1").write("color", 1)

def test_nothing(cluster):
    pass
"""
    rules = [f"--raftmon-rule=MsgApp key = {key} delay 1ms" for key in ("color", "colour")]
    session = run_project(tmp_path, project, *rules, f"--junit-xml={tmp_path / 'junit.xml'}")
    (suite,) = ElementTree.parse(tmp_path / "junit.xml").getroot()
    failures = [(case.get("name"), case[0].text) for case in suite if case.find("failure") is not None]
    assert (suite.get("tests"), suite.get("failures")) == ("3", "1")
    assert [(name, text[:10]) for name, text in failures] == [
        ("the rule 'MsgApp key = colour delay 1ms' matches in a test", "not set up")
    ]
    assert "2 passed" in session.stdout, session.stdout
    assert session.returncode == 1
    assert re.findall("not set up: in every test, the rule '(.*)'", session.stdout) == ["MsgApp key = colour delay 1ms"]


@pytest.mark.parametrize(
    ("marker", "message"),
    [("5", "takes only keywords"), ("rule=5", "rule=5: give a text"), ("client_hosts='2'", "give a number")],
)
def test_a_wrong_marker_is_an_error_in_words(tmp_path, marker, message):
    assert message in run_project(tmp_path, f"@pytest.mark.cluster({marker})\ndef test(cluster): pass").stdout
