"""``raftmon messages --rule`` and ``--rules`` show what rules would do to a recording."""

import re
import shutil
import sqlite3
from contextlib import closing

import orjson
import pytest

from raftmon.driver.cli import main
from raftmon.monitor.dry_run.replay import replay
from raftmon.monitor.recorder.message_sink import decode_capture
from tests.monitor.raft.wire import DATA

CAPTURE = DATA / "etcd-3.4.23-head.pcap.gz"

pytestmark = pytest.mark.slow


def run(capsys, *options, source=CAPTURE):
    assert main(["messages", str(source), "--format", "json", *map(str, options)]) == 0
    printed = capsys.readouterr()
    return orjson.loads(printed.out), printed.err


def test_modifiers_count_on_the_whole_recording_and_filters_select_the_output(capsys):
    appends, _ = run(capsys, "--kind", "MsgApp")
    rules = ["--rule", "MsgApp drop every 5", "--rule", "MsgSnap drop", "--rule", "when MsgSnap: drop"]
    dropped, notes = run(capsys, *rules, "--to", "n1", "--limit", 3)

    assert dropped == [row | {"would": ["drop (r1)"]} for row in appends[4::5] if row["to"] == "n1"][:3]
    assert f"r1 would act on {len(appends) // 5} messages of {len(appends)} that matched" in notes
    assert "r2 would never act" in notes
    assert "t1 would never become active" in notes


def test_a_rule_that_never_acts_is_not_said_to_match_nothing(capsys):
    listed, notes = run(capsys, "--rule", "MsgApp drop every 1000000")
    assert listed == []
    assert "the rules would act on no selected message" in notes
    assert "no recorded message matches" not in notes


def test_a_packet_rule_is_shown_at_the_messages_in_its_packets(capsys):
    (write,), _ = run(capsys, "--where", "key = L0_000003")
    changed, notes = run(capsys, "--rule", 'rewrite "L0_000003" to "short"')
    assert write["id"] in [row["id"] for row in changed]
    assert {row["to"] for row in changed} == {write["to"]}
    assert "changed the length of TCP segments" in notes


def test_packets_without_a_message_are_counted_because_the_list_lacks_them(capsys):
    listed, notes = run(capsys, "--rule", "payload = 0 drop")
    acted = re.search(r"would act on ([\d,]+) packets", notes)[1]
    assert listed == []
    assert f"not listed: {acted} packets without a Raft message" in notes

    listed, notes = run(capsys, "--rule", 'rewrite "L0_000003" to "L0_000004"')
    assert listed
    assert "not listed" not in notes


def test_a_file_gets_its_options_and_does_not_print_into_the_json(capsys, tmp_path):
    rules = tmp_path / "mine.py"
    rules.write_text(
        "from raftmon.rules import kill\n"
        "match = 'MsgVote'\n"
        "def configure(context): global node; node = context.options['node']\n"
        "def message(view): print('called'); return kill(node)\n"
    )
    votes, notes = run(capsys, "--rules", rules, "--rule-option", "node=n1")
    assert [row["would"] for row in votes] == [["kill n1 (mine)"]] * 2
    assert notes.count("called") == 2

    assert main(["messages", str(CAPTURE), "--rules", str(rules), "--rule-option", "node=n9"]) == 64
    assert "there is no node 'n9'" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("source", "options", "reason"),
    [
        (CAPTURE, ["--rule", "drop", "--stats"], "leave out --stats"),
        (CAPTURE, ["--rule-option", "a=1"], "add --rules"),
        (DATA / "zookeeper-3.8.0.pcap.gz", ["--rule", "MsgApp drop"], "impossible"),
    ],
)
def test_what_cannot_work_is_refused(capsys, source, options, reason):
    assert main(["messages", str(source), *options]) == 64
    assert reason in capsys.readouterr().err


def test_values_that_the_database_cut_come_from_the_packets(capsys, tmp_path):
    database = tmp_path / "messages.sqlite"
    decode_capture(CAPTURE, database)
    with closing(sqlite3.connect(database)) as connection, connection:
        connection.execute("UPDATE distinct_entries SET value = x'00', value_size = 1000")
    assert "entries are incomplete" in run(capsys, "--rule", "MsgApp drop", source=database)[1]

    shutil.copy(CAPTURE, tmp_path / "packets.pcapng")
    restored = [result.sample.head.logged for result in replay("MsgApp drop", tmp_path)]
    assert any(restored)
    assert restored == [result.sample.head.logged for result in replay("MsgApp drop", CAPTURE)]
