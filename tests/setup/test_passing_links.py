"""The kernel takes as many links as the largest clusters have, and gives every one of them back."""

from __future__ import annotations

import contextlib
import itertools
import socket

import pytest

from raftmon.setup.network.nftables import PassingLinks
from tests.support.machine import skip_without_kernel_path

pytestmark = pytest.mark.net

# All of 127/8 is local, so one namespace can play every node.
REAL = bytes((127, 77))
PRESENTED = bytes((127, 78))


def links_of(nodes):
    pairs = itertools.permutations(range(1, nodes + 1), 2)
    return [bytes((*REAL, source, 2, *PRESENTED, target, 2)) for source, target in pairs]


def passes(link):
    """Whether a datagram on this link arrives with the presented source address, which only the table writes."""
    with socket.socket(type=socket.SOCK_DGRAM) as sender, socket.socket(type=socket.SOCK_DGRAM) as receiver:
        receiver.bind(("", 0))
        receiver.settimeout(30)
        sender.bind((socket.inet_ntoa(link[:4]), 0))
        sender.sendto(b"probe", (socket.inet_ntoa(link[4:]), receiver.getsockname()[1]))
        _, (source, _) = receiver.recvfrom(16)
    return socket.inet_aton(source).startswith(PRESENTED)


@pytest.mark.parametrize("nodes", [3, 58, 64, 250])
def test_all_links_of_a_cluster_pass_and_are_taken_back(nodes):
    skip_without_kernel_path()
    links = links_of(nodes)
    sample = {*links[:: nodes - 2], links[-1]}

    with contextlib.closing(PassingLinks(REAL, PRESENTED, 77, 100, "127.77.0.1")) as table:
        for wanted in (links, links[: len(links) // 2], links, []):
            table.set(wanted)
            assert set(filter(passes, sample)) == sample & set(wanted)
