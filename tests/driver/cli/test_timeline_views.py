"""``raftmon timeline`` with the nodes' logs and the operations, and one node in it and in ``messages``."""

import json
import re
from datetime import datetime

import pytest

from raftmon.driver.analysis.exports.archive import unpack
from raftmon.driver.cli import main
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.run_folder import RunFolder
from tests.tools.recording import ARCHIVE

pytestmark = pytest.mark.slow


@pytest.fixture
def run(tmp_path):
    """A recorded failover of etcd."""
    unpack(ARCHIVE, tmp_path / "store")
    return next(tmp_path.glob("store/*/2*"))


@pytest.fixture
def ask(run, capsys):
    def ask(command, *options, status=0):
        assert main([command, str(run), *options]) == status
        return capsys.readouterr()

    return ask


def find_zero_s(run):
    plan = RunFolder(run).read("config.json")
    return (plan["wall_ns"] - plan["monotonic_ns"] + Recording.open(run).began_ns) / 1e9


def test_every_line_of_etcd_stands_at_its_own_time(run, ask):
    printed = ask("timeline", "--logs", "-v")
    rows = re.findall(r"(\S+) s +n\d log +({.*)", printed.out)
    assert len(rows) == sum(log.read_text().count('{"level"') for log in run.glob("nodes/*/*.log")) > 0
    zero_s = find_zero_s(run)
    for seconds, line in rows:
        written_s = datetime.fromisoformat(json.loads(line)["ts"]).timestamp()
        assert float(seconds) == pytest.approx(written_s - zero_s, abs=0.002)


def test_logs_with_only_warnings_get_a_hint(run, ask):
    assert "log_level=info" not in ask("timeline", "--logs").err
    for log in run.glob("nodes/*/*.log"):
        lines = log.read_text().replace("--log-level=info", "--log-level=warn").splitlines(keepends=True)
        log.write_text("".join(line for line in lines if '{"level":"info"' not in line))
    assert "log_level=info" in ask("timeline", "--logs").err


def test_repetitions_and_traces_are_shortened_and_members_are_named(run, ask):
    zero_s = find_zero_s(run)
    texts = [*(f"slow {ms}.5ms" for ms in (1, 2, 3)), *(f"term {term}" for term in (100, 101, 102)), "boom\na\nb\nc"]
    lines = [f"{zero_s + 1 + number / 10:.6f} {text}" for number, text in enumerate(texts)]
    (run / "nodes/n1/own.log").write_text("\n".join([f"{zero_s - 0.5} early", *lines]))
    (run / "nodes/n2/plain.log").write_text("no time")
    printed = ask("timeline", "--logs")
    folded = "slow 1.5ms [3 such lines in 200 ms]"
    assert re.findall(r"\bown: (.*)", printed.out) == [folded, "term 100", "term 101", "term 102", "boom"]
    assert "b [and 1 more line]" in printed.out
    assert re.search(r"remote-peer-id=n\d", printed.out)
    assert "plain.log of n2: the times cannot be read" in printed.err


def test_one_node_keeps_the_faults_and_the_clusters_outage(run, ask):
    killed = Recording.open(run).log.downtimes[0].node
    other = "n2" if killed == "n1" else "n1"
    text = ask("timeline", "--logs", "--ops", "--node", other).out
    assert set(re.findall(r"(n\d) log ", text)) == set(re.findall(r"through (n\d)", text)) == {other}
    for kept in ("fault started", "the whole cluster served no client", "the election timeout"):
        assert kept in text
    own_text = ask("timeline", "-v", "--node", killed).out
    for own in (f"{killed} killed", f"{killed} served no client", "the restart"):
        assert own in own_text
        assert own not in text


def test_a_listed_operation_can_be_traced(ask):
    text = ask("timeline", "--ops", "--since", "1", "--until", "1.2").out
    assert all(1 <= float(line.split()[0]) <= 1.2 for line in text.splitlines())
    name, request = re.search(r"(op:\d+) +(.* through n\d)", text).groups()
    assert f"{name}, {request}" in ask("messages", "--trace", name).out


def test_the_messages_of_a_node_are_those_from_it_and_to_it(ask):
    options = ("--where", "MsgVote or MsgVoteResp", "--json")
    votes = json.loads(ask("messages", *options).out)
    own = json.loads(ask("messages", "--node", "n3", *options).out)
    assert own == [vote for vote in votes if "n3" in (vote["from"], vote["to"])]
    assert 0 < len(own) < len(votes)


def test_logs_need_no_recording(run, ask):
    for path in (*run.glob("messages.sqlite*"), run / "packets.pcapng"):
        path.unlink()
    assert " log  warn " in ask("timeline", "--logs").out


@pytest.mark.parametrize(
    ("words", "advice"),
    [
        ("timeline --node n9", "n1, n2, n3"),
        ("messages --node n1=10.0.0.1", "names the nodes of a capture"),
        ("messages --trace op:failed", "timeline --ops"),
    ],
)
def test_a_mistake_gets_advice(ask, words, advice):
    assert advice in ask(*words.split(), status=64).err
