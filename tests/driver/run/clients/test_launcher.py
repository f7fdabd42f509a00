"""A client host that was forked before its load was known works like a new one, and ends if it is not needed."""

import json
import os
import subprocess
import sys

import pytest

DRIVER = """
import json, subprocess, sys, threading
from pathlib import Path
from raftmon.driver.run.clients.fleet import ClientFleet
from raftmon.driver.run.clients.launcher import PROGRAM, HostLauncher
from raftmon.driver.run.spec import ClusterSpec, LoadSpec
from raftmon.setup.process.forking import preload
from raftmon.setup.topology import Topology
from raftmon.setup.util.waiting import eventually

def launch(host, argv, **options):
    started.append((host, "preexec_fn" in options, subprocess.Popen(argv, **options)))
    return started[-1][2]

started = []
folder = Path(sys.argv[1])
if sys.argv[2] == "preloaded":
    preload(PROGRAM)
launcher = HostLauncher(folder, launch)
launcher.fork_idle(["c1", "c2"])
threading.Thread(target=threading.Event().wait, daemon=True).start()

fleet = ClientFleet(ClusterSpec(Topology.star(3), system="memory"), LoadSpec(seed="7", rate=100), folder, launcher)
fleet.start()
fleet.wait_connected()
fleet.begin(0, 1e9)
eventually(lambda: fleet.stats().ok, "an operation")
fleet.stop()
fleet.join()
launcher.close()
print(json.dumps([[host, is_fork, process.returncode] for host, is_fork, process in started]))
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("start", "processes"), [("preloaded", [["c1", True, 0], ["c2", True, -9]]), ("plain", [["c1", False, 0]])]
)
def test_only_a_preloaded_host_is_started_early(tmp_path, start, processes):
    environment = {**os.environ, "OPENBLAS_NUM_THREADS": "1"}
    output = subprocess.check_output([sys.executable, "-c", DRIVER, tmp_path, start], env=environment)

    assert json.loads(output) == processes
