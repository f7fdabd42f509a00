"""One node is one party, under whatever address it is seen or told of."""

from raftmon.adapters.pysyncobj.codec import CODEC
from raftmon.monitor.packets.tcp_table import Flow
from raftmon.monitor.raft.decoder import Decoder
from raftmon.monitor.raft.directory import Directory
from raftmon.monitor.raft.invariants import InvariantChecker
from tests.monitor.raft.wire import message


def test_a_known_address_is_the_node_s_name_real_or_presented():
    directory = Directory({"10.77.2.2": "n2", "10.78.2.2": "n2", "127.0.0.1:5000": "n5"})
    assert directory.party("10.77.2.2:4321") == directory.party("10.78.2.2:4321") == "n2"
    assert directory.party("127.0.0.1:5000") == "n5"
    assert directory.party("127.0.0.1:5001") == "127.0.0.1:5001"
    assert directory.claimed("10.78.2.2:4321", "10.77.2.2") == "n2"


def test_without_names_a_node_is_known_by_the_address_it_gives_itself():
    directory = Directory()
    assert directory.party("10.77.2.2:4321") == "10.77.2.2:4321"
    assert directory.claimed("10.78.2.2:4321", "10.77.2.2") == "10.78.2.2:4321"
    assert directory.party("10.77.2.2:4321") == "10.78.2.2:4321"
    assert directory.renamed == {"10.77.2.2:4321": "10.78.2.2:4321"}


def test_two_nodes_behind_one_address_stay_two():
    directory = Directory()
    directory.claimed("10.78.1.2:4321", "10.0.0.1")
    directory.claimed("10.78.2.2:4321", "10.0.0.1")
    assert directory.party("10.0.0.1:4321") == "10.0.0.1:4321"


def test_a_leader_under_two_addresses_breaks_no_invariant():
    directory = Directory()
    checker = InvariantChecker(directory.renamed)
    checker.feed(message("MsgHeartbeat", "10.77.2.2:4321", "n3", 5))
    directory.claimed("10.78.2.2:4321", "10.77.2.2")
    assert checker.feed(message("MsgHeartbeat", "10.78.2.2:4321", "n1", 5)) == []
    assert [found.invariant for found in checker.feed(message("MsgHeartbeat", "n9", "n1", 5))] == ["election_safety"]


def test_a_dialer_introduces_itself_as_the_node_that_the_topology_knows():
    decoder = Decoder({"10.77.2.2": "n2", "10.78.2.2": "n2", "10.77.1.2": "n1", "10.78.1.2": "n1"})

    flow = Flow("10.77.2.2", 40000, "10.77.1.2", 4321, opener=True, from_start=True)
    dialer, listener = CODEC.taps(decoder)(flow, flow.reverse, joined=False)
    dialer.read("10.78.2.2:4321", b"", 0, 0)
    assert dialer.channel.source == listener.channel.target == "n2"
    assert dialer.channel.target == listener.channel.source == "n1"


def test_a_given_name_wins_over_the_address_that_a_node_states():
    directory = Directory({"10.77.2.2": "n2"})
    assert directory.claimed("db.example:4321", "10.77.2.2") == directory.party("db.example:4321") == "n2"
    assert directory.renamed["db.example:4321"] == "n2"
    assert directory.party("db.example:4322") == "db.example:4322"  # another node may be behind that host


def test_a_name_for_the_stated_address_also_names_the_one_in_the_packets():
    directory = Directory({"10.78.2.2": "n2"})
    assert directory.claimed("10.78.2.2:4321", "10.77.2.2") == directory.party("10.77.2.2:4321") == "n2"


def test_another_port_of_a_host_is_renamed_once_that_host_has_stated_its_address():
    directory = Directory()
    earlier = directory.party("10.77.2.2:2888")
    directory.claimed("10.78.2.2:3888", "10.77.2.2")
    assert directory.party("10.77.2.2:2888") == directory.renamed[earlier] == "10.78.2.2:2888"
