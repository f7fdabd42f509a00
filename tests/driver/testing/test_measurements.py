"""A test gets the incidents and the messages that its run has afterwards."""

import json
import subprocess
import sys

import pytest

from raftmon.driver.cli import main
from raftmon.testing import Incident, InputError, NotSetUp, eventually

FILTER = "MsgVote time > 0s"
TEST = f"""
import json
from pathlib import Path
from raftmon.testing import eventually

def test_it(cluster, clients, history):
    term = cluster.term()
    with clients.working(clients=6, rate=50) as work:
        with cluster.kill("all"):
            eventually(lambda: [each for each in history.outages(600) if each.at_least], "an outage that goes on")
        cluster.wait_healthy()
        served = work.so_far().ok
        eventually(lambda: work.so_far().ok > served + 30, "more operations")
        eventually(lambda: not any(each.at_least for each in history.incidents()), "an answer of every node", 60)

    assert cluster.term() > term
    assert not history.outages(least_ms=3_600_000)
    votes = cluster.messages({FILTER!r})
    incidents = [str(each) for each in history.incidents()]
    Path("seen.json").write_text(json.dumps([cluster.folder, incidents, [vote.id for vote in votes]]))
    assert not history.outages()
"""


@pytest.mark.servers
@pytest.mark.sandbox
def test_incidents_and_messages_are_those_of_the_finished_run(tmp_path, capsys):
    (tmp_path / "test_it.py").write_text(TEST)
    done = subprocess.run([sys.executable, "-m", "pytest"], cwd=tmp_path, capture_output=True, text=True, check=False)

    assert "assert not [<Incident: the whole cluster served no client for " in done.stdout, done.stdout
    folder, incidents, votes = json.loads((tmp_path / "seen.json").read_text())
    results = json.loads((tmp_path / folder / "results.json").read_text())
    assert incidents == [str(Incident.from_json(row)) for row in results["incidents"]]

    assert main(["messages", str(tmp_path / folder), "--where", FILTER, "--json"]) == 0
    listed = [message["id"] for message in json.loads(capsys.readouterr().out)]
    assert votes
    assert votes == listed[: len(votes)]  # the nodes ran on


def test_what_was_not_measured_is_not_reported_as_absent(cluster, history):
    with pytest.raises(NotSetUp, match="no recorded operation"):
        history.outages()
    with pytest.raises(InputError, match="positive number"):
        history.outages("n1")
    for arguments in ({"where": "trem > 2"}, {"kind": "MsgVot"}):
        with pytest.raises(InputError, match=r"cluster\.messages: "):
            cluster.messages(**arguments)


def test_an_append_has_the_entries_and_keys_that_filters_name(cluster):
    cluster.client("leader").write("colour", "red")
    append = cluster.messages("MsgApp key = colour")[0]

    assert append.keys == ["colour"]
    assert append.entries == append.last_index - append.index > 0


@pytest.mark.cluster(nodes=1, spares=1, server_flags="--strict-reconfig-check=false")
def test_a_voter_that_was_added_and_not_started_costs_the_quorum(cluster, clients, history):
    with clients.working(clients=2, rate=10) as work:
        eventually(lambda: work.so_far().ok, "an answer")
        cluster.members.add("n2", start=False)
        eventually(lambda: [each for each in history.outages(1500) if each.at_least], "an outage that goes on")
        assert history.outages()[-1].phases[0].text == "no quorum: n2 was added, and had not joined yet"
        cluster.start("n2")
        eventually(lambda: cluster.inner.serves("n2", 1.0), "an answer of n2", 60)
