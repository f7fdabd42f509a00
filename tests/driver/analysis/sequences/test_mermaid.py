"""Sequence diagrams of ``raftmon messages --format mermaid``."""

import gzip
from pathlib import Path

import pytest

from raftmon.adapters.etcd.codec.requests import read_entry_data
from raftmon.driver.cli import main
from tests.driver.analysis.messages.recordings import announce, record
from tests.driver.analysis.report.failover import record_failover
from tests.monitor.raft.wire import message, put


def test_names_and_keys_cannot_become_syntax_and_a_lost_message_has_a_cross(tmp_path, capsys):
    proposal = message("MsgProp", "end", "a:1", 0, entries=[(0, 0, put(b"k;#", b"<b>"))])
    proposal.entries[0].reader = read_entry_data
    record(tmp_path, proposal, announce("a:1", "end", 2, 7), dropped=(2,))

    assert main(["messages", str(tmp_path), "--format", "mermaid"]) == 0
    assert capsys.readouterr().out.splitlines() == [
        "sequenceDiagram",
        "    participant p1 as a#58;1",
        "    participant p2 as end",
        "    p2->>p1: 0.0000 s MsgProp put k#59;#35; = #60;b#62;",
        "    Note over p1: 0.0010 s a#58;1 leads term 2",
        "    p1-xp2: 0.0010 s MsgHeartbeat t2 c7",
    ]


def test_a_long_diagram_is_cut_with_a_note_unless_a_limit_is_given(tmp_path, capsys):
    record(tmp_path, *(announce("n1", "n2", 2, 7) for _ in range(210)))
    command = ["messages", str(tmp_path), "--format", "mermaid"]

    assert main(command) == 0
    printed = capsys.readouterr()
    assert printed.out.count("->>") == 200
    assert "the diagram ends after 200 messages" in printed.err

    assert main([*command, "--limit", "205"]) == 0
    assert capsys.readouterr().out.count("->>") == 205


def test_a_diagram_has_the_kill_before_its_messages_and_the_new_leader(tmp_path, capsys):
    where = "MsgVote or MsgVoteResp or (term = 3 and first_index = 2)"
    assert main(["messages", str(record_failover(tmp_path)), "--format", "mermaid", "--where", where]) == 0
    assert capsys.readouterr().out.splitlines()[-5:] == [
        "    Note over p1: -1.0020 s n1 was killed",
        "    p2->>p3: 0.0000 s MsgVote t3 2/1",
        "    p3->>p2: 0.0010 s MsgVoteResp t3 granted",
        "    Note over p2: 0.0080 s n2 leads term 3",
        "    p2->>p3: 0.0080 s MsgApp t3 i1 put key2 = v",
    ]


def test_a_forged_or_rewritten_message_is_marked_in_a_diagram_and_in_a_transcript(tmp_path, capsys):
    sample = Path(__file__).parents[3] / "stored" / "formats" / "messages-4.sqlite.gz"
    messages = tmp_path / "messages.sqlite"
    messages.write_bytes(gzip.decompress(sample.read_bytes()))

    assert main(["messages", str(messages), "--format", "mermaid", "--where", "action in (forge,rewrite)"]) == 0
    diagram = capsys.readouterr().out
    assert (diagram.count("MsgHeartbeatResp [rewritten]"), diagram.count("MsgTimeoutNow [forged]")) == (2, 1)

    assert main(["messages", str(messages), "--format", "transcript"]) == 0
    assert capsys.readouterr().out.count("[rewritten]") == 2


@pytest.mark.parametrize(
    ("where", "leaders"),
    [("group = busy", ["n1 leads term 2"]), ("group = quiet", ["n3 leads term 7"]), ("MsgHeartbeat", [])],
)
def test_a_diagram_has_the_leaders_of_its_only_group(where, leaders, tmp_path, capsys):
    busy = [message("MsgHeartbeat", "n1", "n2", 2, commit=9, group="busy") for _ in range(5)]
    record(tmp_path, *busy[:2], message("MsgHeartbeat", "n3", "n2", 7, commit=1, group="quiet"), *busy[2:])

    assert main(["messages", str(tmp_path), "--format", "mermaid", "--where", where]) == 0
    notes = [line for line in capsys.readouterr().out.splitlines() if "Note over" in line]
    assert [note.partition(" s ")[2] for note in notes] == leaders
