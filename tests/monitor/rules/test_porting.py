"""A callback of NetfilterQueue or scapy works once it is ported as the errors advise."""

import re
from pathlib import Path

import pytest

from raftmon.monitor.dry_run.replay import replay
from raftmon.monitor.rules.foreign_names import NETFILTER_QUEUE
from raftmon.monitor.rules.guard import UserCodeError
from raftmon.rules import Link
from raftmon.setup.errors import InputError
from tests.monitor.live import Live, postpone_retransmissions
from tests.support.manual_pages import list_blocks, read_section

HEAD = """
import time
from scapy.all import IP, Raw, fragment
from raftmon.rules import *
task = Task("nothing", lambda: None)
began_s = time.time()
def change(data): return data.replace(b"345", b"xyz")
def change_if(condition, view): return rewrite(change(view.payload)) if condition else None
"""
SAME, CHANGED = b"0123456789", b"012xyz6789"

# What is refused, its port with the advice in angle brackets, and what the receiver gets.
PORTS = [
    ("view.get_payload()", "return IP(change(<view.data>))", CHANGED),
    ("view.get_payload_len()", "return change_if(<view.size> == IP(view.data).len, view)", CHANGED),
    ("view.get_timestamp()", "return change_if(0 < <time.time()> - began_s < 600, view)", CHANGED),
    ("view.get_timestamp()", "return change_if(abs(<view.now_ns / 1e9> - time.monotonic()) < 600, view)", CHANGED),
    ("view.set_payload(data)", "data = change(view.data); <return rewrite(data)>", CHANGED),
    ("view.set_payload(data)", "data = bytes(IP(change(view.data))); <return rewrite(data)>", CHANGED),
    ("view.accept()", "<return accept()>", SAME),
    ("view.retain()", "ms = 5; <return delay(ms)>", SAME),
    ("view.retain()", "<return work(task, hold=True)>", SAME),
    ("view.payload = b''", "payload = change(view.payload); <return rewrite(payload)>", CHANGED),
    ("view.ttl = 5", "ip = <view.scapy()>; ip.ttl = 5; ip[Raw].load = change(view.payload); return ip", CHANGED),
    ("return view.data", "return <rewrite(>change(view.data))", CHANGED),
    ("return 7", "ip = view.scapy(); return [ip, delay(1)]  # <a list of them>", SAME),
    (
        "view.src",
        "return change_if(<view.source> == 'n1' and <view.source_address> == view.scapy().src, view)",
        CHANGED,
    ),
    (
        "view.dst",
        "return change_if(<view.target> == 'n2' and <view.target_address> == view.scapy().dst, view)",
        CHANGED,
    ),
    ("view.sport", "return change_if(<view.source_port> == view.scapy().sport, view)", CHANGED),
    ("view.dport", "return change_if(<view.target_port> == 2380, view)", CHANGED),
    ("view.load", "return rewrite(change(<view.payload>))", CHANGED),
    ("view.haslayer(Raw)", "return change_if(<view.scapy().haslayer>(Raw), view)", CHANGED),
    ("view.drop()", "<return drop()>", None),
]
ADVICE = re.compile(r"<(\S.*?\S)>(?!\d)")


def write_rule(folder: Path, name: str, body: str, match: str = "n1->n2") -> Path:
    path = folder / f"{name}.py"
    path.write_text(f"{HEAD}match = {match!r}\ndef packet(view):\n    {body}\n")
    return path


def test_each_method_of_netfilterqueue_has_a_port():
    assert set(NETFILTER_QUEUE) <= set(re.findall(r"view\.(\w+)", " ".join(refused for refused, _, _ in PORTS)))


@pytest.mark.parametrize(("refused", "port"), [row[:2] for row in PORTS])
def test_the_error_has_the_advice_that_the_port_follows(refused, port, tmp_path):
    with pytest.raises((InputError, UserCodeError)) as error:
        replay(write_rule(tmp_path, "refused", refused), "n1->n2 bytes 9")

    parts = ADVICE.findall(port)
    assert parts
    assert [part for part in parts if part not in str(error.value)] == []


@pytest.mark.net
def test_each_port_gives_the_receiver_what_its_author_meant(tmp_path):
    files = [
        write_rule(tmp_path, f"port{number}", ADVICE.sub(r"\1", port), f'n1->n2 payload has "#{number}#"')
        for number, (_, port, _) in enumerate(PORTS)
    ]
    with Live(tmp_path, scripts=tuple(map(str, files))) as live:
        postpone_retransmissions("n1")  # they would hide a damaged packet
        for sender, receiver in (live.connect(), live.datagrams()):
            for number, (_, port, expected) in enumerate(PORTS):
                sender.send(b"#%d#" % number + SAME)
                if expected is not None:
                    assert receiver.recv(100) == b"#%d#" % number + expected, port
        sender.send(b"after the dropped one")
        assert receiver.recv(100) == b"after the dropped one"
        assert [name for name, counts in live.finish()["rules"].items() if counts["errors"]] == []


@pytest.mark.net
def test_the_receiver_gets_all_packets_of_a_list_in_order(tmp_path):
    slicer = tmp_path / "slicer.py"
    (block,) = (each for each in list_blocks(read_section("rules.md", "Packets"), "python") if "second" in each)
    slicer.write_text(block)
    words = "return [view.scapy() / word for word in (b'1', b'22', b'333')]"
    files = [
        slicer,
        write_rule(tmp_path, "words", words, 'udp payload has "word"'),
        write_rule(tmp_path, "fragments", "return fragment(view.scapy(), 200)", 'udp payload has "large"'),
        write_rule(tmp_path, "longer", "return rewrite(view.data + b'er')", 'udp payload has "long"'),
    ]
    with Live(tmp_path, scripts=tuple(map(str, files))) as live:
        postpone_retransmissions("n1")
        dialled, accepted = live.connect()
        data = bytes(range(256)) * 100
        dialled.sendall(data)
        assert accepted.makefile("rb").read(len(data)) == data
        assert live.kernel_counter("n2", "Tcp", "InSegs") > 2 * (len(data) // 1500)
        assert live.kernel_counter("n2", "TcpExt", "TCPOFOQueue") == 0

        sender, receiver = live.datagrams()
        for datagram in (b"word", b"large" * 200, b"long"):
            sender.send(datagram)
        assert [receiver.recv(2000) for _ in range(5)] == [b"word1", b"word22", b"word333", b"large" * 200, b"longer"]
        assert live.kernel_counter("n2", "Ip", "ReasmOKs") == 1
        assert "changed" not in live.finish()["rules"]["slicer"]


@pytest.mark.parametrize(
    ("function", "sample", "advice"),
    [
        (lambda pkt: pkt.get_payload(), "n1->n2", r"write view\.data"),
        (lambda view: view.dst, "n1->n2 MsgApp", r"write view\.target"),
        (lambda view: view.link.src, "n1->n2", "'Link' object has no attribute 'src'"),
    ],
)
def test_a_function_gets_the_advice_too_but_only_for_its_view(function, sample, advice):
    with pytest.raises(UserCodeError, match=advice):
        replay(function, sample, on="messages" if "MsgApp" in sample else "packets")


def test_a_field_that_scapy_cannot_encode_is_reported_without_scapys_frames(tmp_path):
    with pytest.raises(UserCodeError, match="scapy cannot encode the returned packet") as error:
        replay(write_rule(tmp_path, "wrong", "ip = view.scapy(); ip[Raw].load = 1.5; return ip"), "n1->n2 bytes 9")
    assert "Traceback" not in str(error.value)


def test_links_can_be_sorted():
    links = [Link("n1", "n2"), Link("n1", "n3"), Link("n2", "n1")]
    assert sorted([links[2], links[1], links[0]]) == links
