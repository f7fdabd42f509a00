"""Several clusters in one capture, on the same hosts: each is a Raft group of its own."""

from __future__ import annotations

import pytest

from raftmon.monitor.raft.checks import MessageChecks
from raftmon.monitor.raft.codecs.table import variants_of
from raftmon.monitor.raft.decoder import Decoder
from raftmon.monitor.raft.message import RaftMessage
from tests.adapters.hashicorp.test_codec import N1, N3, append
from tests.monitor.raft.wire import STREAM_ANSWER, A, B, Wire, chunk, frame, raftpb, stream_request

NAMES = {f"10.77.{i}.2": f"n{i}" for i in (1, 2, 3)}


def etcd(decoder: Decoder, port: int, cluster: bytes, members: tuple[int, int]) -> list[RaftMessage]:
    """``members[0]`` listens on n1 and leads term 5 of this cluster."""
    leader, follower = members
    wire = Wire(decoder, port)
    wire.client(stream_request("message", follower, leader).replace(b"Cluster-Id: 1", b"Cluster-Id: " + cluster))
    wire.server(STREAM_ANSWER)
    for _ in range(2):  # the first by the long way
        wire.server(chunk(frame(raftpb(8, to=follower, sender=leader, term=5))))
    return wire.messages


def broken(messages: list[RaftMessage]) -> list[str]:
    checks = MessageChecks(variants=variants_of())
    return [found.invariant for one in messages for found in checks.feed(one, None, True)[1]]


@pytest.mark.parametrize("cluster", [b"1", b"cdf8"])
def test_etcd_s_clusters_are_told_apart_by_their_ids(cluster: bytes) -> None:
    decoder = Decoder(NAMES)
    first, second = etcd(decoder, 40000, b"1", (A, B)), etcd(decoder, 40001, cluster, (A + 1, B + 1))
    assert {one.group for one in first} == {""}
    assert {one.group for one in second} == {"" if cluster == b"1" else "cdf8"}


def test_two_systems_on_the_same_hosts_have_no_terms_in_common() -> None:
    """etcd's leader of term 5 is n1, Consul's n2, Nomad's n3."""
    decoder = Decoder(NAMES)
    consul, nomad, more = Wire(decoder, 40002), Wire(decoder, 40003), Wire(decoder, 40004)
    messages = etcd(decoder, 40000, b"1", (A, B))
    for wire, first, sender in ((consul, 1, None), (nomad, 2, N3), (more, 1, N1)):
        wire.client(bytes([first]) + (append(4, 5, 5, sender) if sender else append(4, 5, 5)))
        messages += wire.messages
    assert [(one.source, one.group) for one in messages[1:]] == [
        ("n1", ""),
        ("n2", "hashicorp-raft"),
        ("n3", "service 2"),
        ("n1", "hashicorp-raft"),
    ]
    assert broken(messages) == ["election_safety", "log_matching"]  # n1 and n2 of one Consul


def test_ovn_s_two_databases_are_two_groups() -> None:
    decoder = Decoder(NAMES)
    groups = []
    for port, cluster in ((40000, "aaaaaaaa-1"), (40001, "bbbbbbbb-2"), (40002, "aaaaaaaa-1")):
        wire = Wire(decoder, port)
        content = f'{{"cluster":"{cluster}","from":"{port}","to":"x","term":3,"last_log_index":9,"last_log_term":2}}'
        wire.client(b'{"id":null,"method":"vote_request","params":[' + content.encode() + b"]}")
        groups += [one.group for one in wire.messages]
    assert groups == ["", "bbbbbbbb", ""]
