"""The kernel takes as many links as the largest clusters have, and gives every one of them back."""

from __future__ import annotations

import itertools

import pytest

from raftmon.setup.network.nftables import PassingLinks, kernel_can

pytestmark = [pytest.mark.net, pytest.mark.skipif(not kernel_can(), reason="this Linux lets no links pass by itself")]


def links_of(nodes: int) -> list[bytes]:
    return [bytes((10, 77, a, 2, 10, 78, b, 2)) for a, b in itertools.permutations(range(1, nodes + 1), 2)]


@pytest.mark.parametrize("nodes", [3, 58, 64, 250])
def test_all_links_of_a_cluster_pass_and_are_taken_back(nodes: int) -> None:
    table = PassingLinks(b"\x0a\x4d", b"\x0a\x4e", 77, 100, "127.77.0.1")
    try:
        every = links_of(nodes)
        table.set(every)
        table.set(every[: len(every) // 2])  # the kernel refuses to take away what is not there
        table.set(every)
        table.set(())
    finally:
        table.close()
