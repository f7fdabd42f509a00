"""The recorder process: ``python -m raftmon.monitor.recorder CONFIG.json``, started by the monitor."""

import sys

from raftmon.setup.process.limits import uncollected

with uncollected():
    from raftmon.monitor.recorder.loop import main, record

__all__ = ["main", "record"]

if __name__ == "__main__":
    raise SystemExit(main(sys.argv[1:]))
