"""What the commands say of empty and cut files, of unknown addresses, and of members' IDs."""

import contextlib
import gzip
import json
import sqlite3
import zipfile
import zlib
from pathlib import Path

import pytest
import zstandard

from raftmon.driver.cli import main
from raftmon.driver.storage.run_folder import CONFIG
from raftmon.monitor.packets.capture_reader import read_capture
from raftmon.monitor.packets.link_layer import CaptureNotes
from raftmon.monitor.raft.directory import find_member_ids

MID_STREAM = Path(__file__).parents[1] / "analysis" / "health" / "data" / "dead.pcap.zst"
LEADER, LEADER_ID = "10.77.3.2", "7e4e269b3ab52a4d"


@pytest.mark.parametrize(("content", "words"), [(b"", "is empty"), (b"tcpdump: no such device", "is not a capture")])
def test_a_file_that_is_no_capture_is_named_for_what_it_is(tmp_path, capsys, content, words):
    (tmp_path / "peers.pcap").write_bytes(content)
    assert main(["explain", str(tmp_path / "peers.pcap")]) == 64
    assert words in capsys.readouterr().err


@pytest.mark.parametrize("command", ["messages", "timeline", "explain"])
@pytest.mark.parametrize(("member", "words"), [(f"etcd/1/{CONFIG}", "unpack it first"), ("a.txt", "is not a capture")])
def test_a_zipped_run_is_to_be_unpacked(tmp_path, capsys, command, member, words):
    with zipfile.ZipFile(tmp_path / "run.zip", "w") as archive:
        archive.writestr(member, "{}")
    assert main([command, str(tmp_path / "run.zip")]) == 64
    assert words in capsys.readouterr().err


@pytest.mark.parametrize("share", [0.2, 0.7, 0.999])
def test_a_cut_gzip_file_gives_every_packet_that_can_be_unpacked(tmp_path, share):
    with zstandard.open(MID_STREAM) as file:
        packed = gzip.compress(file.read())
    cut = packed[: int(share * len(packed))]
    (tmp_path / "cut.pcap.gz").write_bytes(cut)
    (tmp_path / "cut.pcap").write_bytes(zlib.decompressobj(16 + zlib.MAX_WBITS).decompress(cut))

    notes = CaptureNotes()
    packets = list(read_capture(tmp_path / "cut.pcap.gz", notes))
    assert len(packets) == len(list(read_capture(tmp_path / "cut.pcap"))) > 50
    assert "the compressed file is damaged" in notes.broken


@pytest.mark.parametrize(
    ("address", "warns"), [(LEADER, False), (f"{LEADER}:2380", False), (f"{LEADER}:2381", True), ("10.9.9.9", True)]
)
def test_a_node_that_the_capture_lacks_gets_a_warning(capsys, address, warns):
    assert main(["messages", str(MID_STREAM), "--stats", "--node", f"n1={address}"]) == 0
    assert (f"--node n1={address}: no packet" in capsys.readouterr().err) is warns


@pytest.mark.parametrize(("options", "name"), [([], LEADER), (["--node", f"n3={LEADER}"], "n3")])
def test_member_ids_stand_beside_names_and_addresses(tmp_path, capsys, options, name):
    database = str(tmp_path / "ids.sqlite")
    main(["decode", str(MID_STREAM), "-o", database, *options])
    with contextlib.closing(sqlite3.connect(database)) as connection:
        query = "SELECT source, count(*) FROM messages WHERE source_id = ? AND target_id IS NOT NULL GROUP BY 1"
        assert connection.execute(query, (LEADER_ID,)).fetchall() == [(name, 84)]

    capsys.readouterr()
    main(["messages", database, "--format", "json"])
    messages = json.loads(capsys.readouterr().out)
    assert [message["from"] for message in messages if message["from_id"] == LEADER_ID] == [name] * 84
    assert {message["to"] for message in messages if message["to_id"] == LEADER_ID} == {name}
    main(["messages", database, "--stats", "--format", "json"])
    assert json.loads(capsys.readouterr().out)["member_ids"][name] == LEADER_ID


def test_a_name_that_two_members_had_has_no_id():
    assert find_member_ids({"a" * 16: "n1", "b" * 16: "n1", "c" * 16: "n2", "10.0.0.1:7": "n3"}) == {"n2": "c" * 16}
