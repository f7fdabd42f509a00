"""Runs one client host: ``python -m raftmon.driver.run.clients CONFIG.json``. ClientFleet starts it; see host.py."""

import sys
from pathlib import Path

from raftmon.setup.process.limits import uncollected

with uncollected():
    from raftmon.driver.run.clients.host import run_host
    from raftmon.driver.run.clients.host_config import HostConfig

if __name__ == "__main__":
    sys.exit(run_host(HostConfig.read(Path(sys.argv[1]))))
