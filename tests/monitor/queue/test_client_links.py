"""Which links of client hosts are brought to the queue."""

from pathlib import Path

import pytest

from raftmon.monitor.config import MonitorConfig
from raftmon.monitor.packets.addresses import AddressBook
from raftmon.monitor.queue import kernel_path
from raftmon.monitor.queue.kernel_path import ClientLinks, hosts_named
from raftmon.monitor.rules.language import parse_match, ruleset_from_items
from raftmon.setup.errors import InputError
from raftmon.setup.topology import Topology
from tests.monitor.queue.simulated_kernel import FakeTable

BOOK = AddressBook(MonitorConfig.of_topology(Topology.star(2, 2), Path("/x"), monotonic_ns=1, wall_ns=2))
CLIENTS = {"c1": "10.79.1.2", "c2": "10.79.2.2"}


@pytest.mark.parametrize(
    ("condition", "named"),
    [
        ("c1->n1", {"c1"}),
        ("n1->* or not c2<->n2", {"c2"}),
        ("dialled by c1 port 2379", {"c1"}),
        ("source address 10.79.2.2", {"c2"}),
        ("address 10.79.0.0/16", {"c1", "c2"}),
        ("address 10.0.0.0/8", set()),
        ("*->n1", set()),
        ("all", set()),
    ],
)
def test_which_client_hosts_a_condition_names(condition, named):
    assert hosts_named(parse_match(condition), CLIENTS) == named


@pytest.fixture
def table(monkeypatch):
    fake = FakeTable()
    monkeypatch.setattr(kernel_path, "LinkTable", lambda *_: fake)
    return fake


def rules(*lines):
    return ruleset_from_items(list(lines), ("n1", "n2", *CLIENTS))


@pytest.mark.parametrize(
    ("rule", "to_nodes", "queued"),
    [
        ("c1<->n2 drop", True, ["c1->n2", "n2->c1"]),
        ("c1->* drop", True, ["c1->c2", "c1->n1", "c1->n2"]),
        ("c1->* drop", False, ["c1->c2"]),
        ("drop", True, []),
    ],
)
def test_a_link_is_queued_while_one_of_its_rules_names_its_client(table, rule, to_nodes, queued):
    links = ClientLinks(CLIENTS, BOOK.by_pair.values(), to_nodes=to_nodes)

    links.follow(rules(rule))
    assert sorted(str(BOOK.by_pair[pair].link) for pair in table.entries) == queued

    links.follow(rules())
    assert table.entries == set()


def test_a_kernel_without_nftables_refuses_only_rules_that_name_a_client(table):
    table.refuses = True
    links = ClientLinks(CLIENTS, BOOK.by_pair.values())

    links.follow(rules("n1->n2 drop"))
    with pytest.raises(InputError, match=r"a rule names c2, .*add --fault client-from-node"):
        links.follow(rules("c2->n1 drop"))
