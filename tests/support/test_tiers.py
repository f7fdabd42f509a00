"""A test cannot use a server without its marker, in its own process or in a child."""

import subprocess
import sys

import pytest

from raftmon.setup.binaries import servers
from raftmon.setup.errors import InputError
from tests.support.tiers import ADVICE


def install_in_child():
    command = [sys.executable, "-m", "raftmon", "servers", "install", "etcd"]
    return subprocess.run(command, capture_output=True, text=True, check=False)


@pytest.mark.slow
def test_without_the_marker_no_server_is_available():
    with pytest.raises(InputError, match=ADVICE):
        servers.resolve("etcd")
    assert ADVICE in install_in_child().stderr


@pytest.mark.servers
def test_with_the_marker_the_server_is_available():
    assert servers.resolve("etcd").path.is_file()
    assert install_in_child().returncode == 0
