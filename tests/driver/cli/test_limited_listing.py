"""A listing of a capture that stops at its limit prints what the whole capture would give."""

import pytest

from raftmon.driver.cli import main
from raftmon.monitor.recorder import message_sink
from tests.monitor.raft.wire import DATA

ETCD = "etcd-3.4.23-head.pcap.gz"


def list_limited(capsys, monkeypatch, capture, *options):
    """Return the output, and the number of the last packet that was decoded."""
    numbers = []
    read_capture = message_sink.read_capture

    def note_packets(*arguments):
        for packet in read_capture(*arguments):
            numbers.append(packet.number)
            yield packet

    with monkeypatch.context() as patch:
        patch.setattr(message_sink, "read_capture", note_packets)
        status = main(["messages", str(DATA / capture), "--json", *options])
    return (status, *capsys.readouterr()), numbers[-1]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("capture", "where", "stops_early"),
    [
        (ETCD, "message", True),
        (ETCD, "n2->n1 MsgApp entries > 0", True),
        (ETCD, "not op = lease_grant_of_no_run", False),  # only the whole capture shows that none has it
        (ETCD, "not from n9", False),
        (ETCD, "term > 999", False),
        ("nats-2.10.27.pcap.gz", "message", True),
        ("hashicorp-raft-1.1.2.pcap.gz", "message", False),  # its nodes are known only by their addresses
    ],
)
def test_the_first_messages_are_those_of_the_whole_capture(capsys, monkeypatch, capture, where, stops_early):
    options = ("--where", where, "--limit", "5")
    output, last_packet = list_limited(capsys, monkeypatch, capture, *options)
    monkeypatch.setattr(message_sink, "_FIRST_QUESTION", 10**9)
    whole_output, packets = list_limited(capsys, monkeypatch, capture, *options)

    assert output == whole_output
    assert (last_packet < packets) == stops_early
