import os
import socket
from pathlib import Path

import pytest

from raftmon.setup.network import host_names
from raftmon.setup.network.host_names import extend_hosts_file, name_hosts
from raftmon.setup.process.named_namespaces import UTS
from raftmon.setup.topology import Topology


def test_a_host_replaces_a_real_machine_of_its_name():
    original = "# lab\n127.0.0.1\tlocalhost\n\n192.0.2.1 N1 db # old\n192.0.2.2 c1"
    extended = extend_hosts_file(original, list(Topology.star(1, 1).hosts()))
    assert extended == "10.77.1.2 n1\n10.79.1.2 c1\n127.0.0.1 localhost\n192.0.2.1 db\n"


@pytest.mark.net
def test_a_host_has_its_name_and_a_readable_entry_only_during_the_block(request):
    hosts_file = Path("/etc/hosts")
    original = hosts_file.read_bytes()
    umask = os.umask(0o077)
    request.addfinalizer(lambda: os.umask(umask))

    with name_hosts(list(Topology.star(1).hosts())), UTS.enter("n1"):
        assert socket.gethostname() == "n1"
        assert hosts_file.read_text().startswith("10.77.1.2 n1\n")
        assert hosts_file.stat().st_mode & 0o777 == 0o644

    assert hosts_file.read_bytes() == original
    assert not UTS.exists("n1")


def test_a_machine_that_refuses_names_gets_only_a_notice(tmp_path, monkeypatch, capsys):
    monkeypatch.setattr(host_names, "_HOSTS_FILE", tmp_path / "absent")
    monkeypatch.setattr(host_names, "_SANDBOX_HOSTS_FILE", tmp_path / "hosts")

    with name_hosts([]):
        assert "all hosts share this machine's name" in capsys.readouterr().err
