"""``raftmon messages`` omits nothing without a word: neither what it cannot parse, nor because of a typo."""

import json
import sqlite3

import pytest
from scapy.layers.inet import IP, TCP
from scapy.utils import wrpcap

from raftmon.driver.cli import main
from tests.stored.samples import unpacked


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    return unpacked("fff93d7", tmp_path_factory.mktemp("store"))


@pytest.fixture
def select(store, capsys):
    def select_ids(*options, status=0):
        assert main(["messages", "etcd-kill", "--store", str(store), "--format", "json", *options]) == status
        out, err = capsys.readouterr()
        return [message["id"] for message in json.loads(out or "[]")], err

    return select_ids


@pytest.mark.parametrize(
    "where", ["N1->n2", "n1<->n2,n9", "from = N1", "from n9", "to != n9", "to in (n1, n9)", "MsgApp -> n9", "not to N2"]
)
def test_an_unknown_node_is_an_error_with_the_known_ones(select, where):
    _, error = select("--where", where, status=64)
    assert "in this record (available: n1, n2, n3)" in error
    assert error.rstrip().endswith(" ^^")


@pytest.mark.parametrize(
    "where", ["op = PUT", "op in (PUT, Txn)", "op != PUT", "op ~ TXN_", "channel = MSGAPP", "system = Etcd", "to ~ N2"]
)
def test_names_match_in_any_letter_case(select, where):
    ids, notes = select("--where", f"({where}) and index < 20")
    assert ids
    assert ids == select("--where", f"({where.lower()}) and index < 20")[0]
    assert "no message has" not in notes


def test_a_rule_reads_names_as_where_does_and_keys_keep_their_case(select):
    assert select("--rule", "op = PUT drop")[0] == select("--where", "op = put")[0]
    assert select("--where", "key ~ k1")[0]
    assert not select("--where", "key ~ K1")[0]
    assert select("--where", "leader->follower", "--limit", "1")[0]


@pytest.mark.parametrize(
    ("where", "known"), [("op = pot", "put"), ("channel = msgap", "msgapp"), ("system = x", "etcd")]
)
def test_a_name_that_was_not_recorded_gets_the_recorded_ones(select, where, known):
    ids, notes = select("--where", where)
    assert not ids
    assert known in notes.partition(f"no message has {where.split()[0]} = ")[2].partition("recorded: ")[2]


def test_runs_match_names_in_any_case_and_report_a_typo(store, capsys):
    assert main(["runs", "--store", str(store), "--where", "system = ETCD or verdict = invald"]) == 0
    out, err = capsys.readouterr()
    assert "\n1 run in " in out
    assert err == "raftmon runs: no run has verdict = 'invald' (recorded: invalid, valid)\n"


@pytest.mark.slow
@pytest.mark.parametrize(("word", "operator", "like"), [("or", "=", "index >= 10"), ("and", "!=", "index < 10")])
def test_thousands_of_alternatives_work(select, word, operator, like):
    where = f" {word} ".join(f"index {operator} {index}" for index in range(10, 3011))
    assert select("--where", where)[0] == select("--where", like)[0] != []


@pytest.mark.parametrize("command", ["messages", "runs"])
def test_a_filter_beyond_the_limits_of_sqlite_is_bad_input(store, command, capsys, monkeypatch):
    def connect_with_low_limit(*arguments, connect=sqlite3.connect, **options):
        connection = connect(*arguments, **options)
        connection.setlimit(sqlite3.SQLITE_LIMIT_EXPR_DEPTH, 30)  # the default depends on SQLite's version and build
        return connection

    monkeypatch.setattr(sqlite3, "connect", connect_with_low_limit)
    comparison = "term = 1" if command == "messages" else "nodes = 1"
    where = comparison
    for _ in range(20):
        where = f"({where} or {comparison}) and {comparison}"
    assert main([command, "--store", str(store), "--where", where, *["etcd-kill"] * (command == "messages")]) == 64
    assert "--where is too complex" in capsys.readouterr().err


def write_capture(path, odd_command, *, skipped=None):
    """Write ten appends and their responses as JSON lines. The fourth carries ``odd_command``."""
    ends = [("10.0.0.1", 40000), ("10.0.0.2", 7000)]
    sequence = [1000, 5000]
    packets = []

    def send(side, flags, text=""):
        (source, source_port), (target, target_port) = ends[side], ends[1 - side]
        tcp = TCP(sport=source_port, dport=target_port, seq=sequence[side], ack=sequence[1 - side], flags=flags)
        packets.append(IP(src=source, dst=target) / tcp / text.encode())
        sequence[side] += len(text) + ("S" in flags)

    send(0, "S")
    send(1, "SA")
    for index in range(10):
        head = f'"type":"AppendEntries","term":1,"prevLogIndex":{index},"prevLogTerm":{min(index, 1)},"leaderCommit":0'
        send(0, "PA", f'{{{head},"entries":[{{"term":1,"command":{odd_command if index == 3 else 1}}}]}}\n')
        send(1, "PA", '{"term":1,"success":true}\n')
    wrpcap(str(path), [packet for number, packet in enumerate(packets) if number != skipped])
    return str(path)


@pytest.mark.parametrize("command", ["messages", "messages --format json", "messages --follow", "timeline"])
@pytest.mark.parametrize(
    ("odd_command", "skipped", "reason"),
    [
        ("NaN", None, "B could not be parsed (first error: JSONDecodeError"),
        ('{"a":' * 400 + "1" + "}" * 400, None, "2,519 B could not be parsed"),
        ("1", 8, "B were sent but not captured"),
    ],
    ids=["nan", "deep", "hole"],
)
def test_missing_messages_get_a_warning(tmp_path, capsys, command, odd_command, skipped, reason):
    capture = write_capture(tmp_path / "peers.pcap", odd_command, skipped=skipped)
    assert main([*command.split(), capture, "--codec", "raft"]) == 0
    assert reason in capsys.readouterr().err.partition("warning: messages may be missing: ")[2]


def test_a_complete_capture_gets_no_warning_and_an_unknown_protocol_does(tmp_path, capsys):
    capture = write_capture(tmp_path / "peers.pcap", "1")
    assert main(["messages", capture, "--codec", "raft"]) == 0
    out, err = capsys.readouterr()
    assert (out.count(" Msg"), "warning" in err) == (20, False)
    assert main(["messages", capture]) == 0
    assert "a protocol that no codec recognized" in capsys.readouterr().err


@pytest.mark.slow
@pytest.mark.parametrize("option", ["--list", "--all"])
def test_reproduce_refuses_an_unknown_system(option, tmp_path, capsys):
    assert main(["reproduce", option, "--system", "ETCD", "--store", str(tmp_path)]) == 64
    assert "unknown system 'ETCD'" in capsys.readouterr().err
