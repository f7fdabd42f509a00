"""The nodes of a capture are shown by name or by address, never by a bare member ID."""

from __future__ import annotations

import contextlib
import json
from pathlib import Path

import pytest

from raftmon.driver.cli import main
from raftmon.driver.cli.message_source import parse_node_names
from raftmon.monitor.raft.database.query import read_meta
from raftmon.monitor.raft.database.store import open_store
from raftmon.monitor.raft.directory import Directory
from tests.monitor.raft.wire import A, B, Wire, chunk, frame, raftpb

CAPTURE = str(Path(__file__).parents[1] / "analysis" / "messages" / "data" / "removed-member.pcap.gz")
"""tcpdump's, in mid-stream. The members at 10.77.1.2 and 10.77.2.2 refuse the removed member at 10.77.3.2."""


@pytest.fixture(scope="module")
def database(tmp_path_factory):
    path = tmp_path_factory.mktemp("names") / "messages.sqlite"
    assert main(["decode", CAPTURE, "-o", str(path), "--node", "berlin=10.77.1.2"]) == 0
    return path


def list_senders(capsys, *arguments):
    capsys.readouterr()
    assert main(["messages", *map(str, arguments), "--format", "json"]) == 0
    return {message["from"] for message in json.loads(capsys.readouterr().out)}


def test_a_node_has_its_given_name_or_else_its_address(capsys):
    assert list_senders(capsys, CAPTURE, "--node", "paris=10.77.2.2:2380") == {"10.77.1.2", "paris"}


def test_a_member_that_was_only_refused_has_its_address_too(database):
    with contextlib.closing(open_store(database)) as connection:
        query = "SELECT source FROM channels UNION SELECT target FROM channels UNION SELECT leader FROM states"
        assert {name for (name,) in connection.execute(query)} - {None} == {"berlin", "10.77.2.2", "10.77.3.2"}


def test_filters_take_the_address_and_the_member_id(database, capsys):
    with contextlib.closing(open_store(database)) as connection:
        (member_id,) = (ident for ident, name in read_meta(connection)["names"].items() if name == "10.77.2.2")

    assert list_senders(capsys, database, "--from", member_id) == {"10.77.2.2"}
    for condition in ("10.77.2.2->berlin", "from = 10.77.2.2", f'from = "{member_id}"'):
        assert list_senders(capsys, database, "--where", condition) == {"10.77.2.2"}


@pytest.mark.parametrize("is_stream", [True, False])
def test_a_member_that_only_receives_is_named_by_its_address(is_stream):
    wire = Wire(syn=not is_stream)
    directory = wire.decoder.directory
    heartbeat = raftpb(8)
    if is_stream:
        directory.seen(A, "10.77.1.2", 2380)  # from the sender's stream to another member
        wire.server(chunk(frame(heartbeat)))
    else:
        head = f"POST /raft HTTP/1.1\r\nX-Server-From: {A:x}\r\nContent-Length: {len(heartbeat)}\r\n\r\n"
        wire.client(head.encode() + heartbeat)

    directory.name_by_addresses()
    assert directory.renamed[f"{B:x}"] == ("10.77.2.2" if is_stream else "10.77.1.2")


def test_members_on_one_host_differ_by_port():
    directory = Directory(parse_node_names(["first=127.0.0.1:2380"]))
    for ident, port in ((0xA, 2380), (0xB, None), (0xB, 2381), (0xC, None)):
        directory.seen(ident, "127.0.0.1", port)
    directory.name_by_addresses()
    assert directory.renamed == {"a": "first", "b": "127.0.0.1:2381", "c": "127.0.0.1/c"}


@pytest.mark.parametrize(
    ("node", "advice"), [("10.0.0.1", "write it as n2="), ("a=127.0.0.1", "add its port"), ("a=10.0.0.1", "pcap file")]
)
def test_a_name_that_cannot_apply_is_refused(database, capsys, node, advice):
    assert main(["timeline", str(database), "--node", node]) == 64
    assert advice in capsys.readouterr().err


def test_check_names_the_commands_that_read_traffic_between_members(capsys):
    assert main(["check", CAPTURE]) == 2
    assert "`raftmon explain`" in " ".join(capsys.readouterr().out.split())
