"""Runs one client host: ``python -m raftmon.driver.run.clients CONFIG.json``. ClientFleet starts it; see host.py."""

import sys

from raftmon.setup.process.limits import uncollected

with uncollected():
    from raftmon.driver.run.clients.host import main

__all__ = ["main"]

if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
