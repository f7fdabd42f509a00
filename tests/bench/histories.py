"""From file to verdict: ``python -m tests.bench.histories [--times 2]``. The best of several times.

``seconds`` are from the start of reading to the verdict; ``peak_mb`` is the whole process, which is each time's own.
"""

from __future__ import annotations

import argparse
import json
import random
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any

from raftmon.driver.histories.synthetic import simulate
from raftmon.driver.histories.writers import write_history
from tests.support.register_deeds import register_deeds

CASES = ((1_000_000, "jsonl"), (100_000, "edn"))
_MEASURED = """
import json, resource, sys, time
from raftmon.checkers import RegisterChecker, check_safely, read_history
begin, cpu = time.perf_counter(), time.process_time()
history = read_history(sys.argv[1])
read_s = time.perf_counter() - begin
result = check_safely(RegisterChecker(), history)
figures = {"read_s": read_s, "seconds": time.perf_counter() - begin, "valid": result.valid.value}
children = resource.getrusage(resource.RUSAGE_CHILDREN)
figures["cpu_s"] = time.process_time() - cpu + children.ru_utime + children.ru_stime
own = next(line for line in open("/proc/self/status") if line.startswith("VmHWM")).split()[1]
figures["peak_mb"] = max(int(own), children.ru_maxrss) / 1000  # ru_maxrss of itself is its parent's, if that was larger
print(json.dumps({name: round(value, 2) if name != "valid" else value for name, value in figures.items()}))
"""


def measured(path: Path) -> dict[str, Any]:
    """One process that reads and judges ``path``."""
    done = subprocess.run([sys.executable, "-c", _MEASURED, str(path)], capture_output=True, check=True)
    found: dict[str, Any] = json.loads(done.stdout)
    return found


def main() -> int:
    """Run every case."""
    parser = argparse.ArgumentParser(description="from file to verdict")
    parser.add_argument("--times", type=int, default=2)
    times = parser.parse_args().times
    with tempfile.TemporaryDirectory() as folder:
        for operations, ending in CASES:
            path = Path(folder) / f"history.{ending}"
            write_history(simulate(register_deeds(), {}, operations, 5, random.Random(1)), path)
            best = min((measured(path) for _ in range(times)), key=lambda run: run["cpu_s"])
            print(json.dumps({"operations": operations, "format": ending, **best}), flush=True)
            path.unlink()
    return 0


if __name__ == "__main__":
    sys.exit(main())
