from raftmon.setup.network.host_names import extend_hosts_file
from raftmon.setup.topology import Topology


def test_a_host_replaces_a_real_machine_of_its_name():
    original = "# lab\n127.0.0.1\tlocalhost\n\n192.0.2.1 N1 db # old\n192.0.2.2 c1"
    extended = extend_hosts_file(original, list(Topology.star(1, 1).hosts()))
    assert extended == "10.77.1.2 n1\n10.79.1.2 c1\n127.0.0.1 localhost\n192.0.2.1 db\n"
