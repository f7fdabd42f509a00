"""How long each system takes from an empty cache of servers to its first verdict (docs/results/benchmarks.md).

``make first-verdicts ARGS="etcd kafka"``. Not collected by pytest: it fetches and builds
every server anew, into a folder of its own. The machine should have nothing else to do.
"""

from __future__ import annotations

import argparse
import os
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from raftmon.driver.cli.console import machine
from raftmon.setup.process.python_child import module_command
from raftmon.setup.util.cache import cache_home

SERVERS = (
    "etcd", "etcd@3.7.4", "nats", "zookeeper", "ovsdb", "dqlite", "hashicorp-raft@1.8.0", "pysyncobj", "rabbitmq",
    "kafka", "redis", "galera",
)  # fmt: skip
MORE = {"rabbitmq": ("--workload", "queue")}
VERDICTS = {0: "valid", 1: "invalid", 2: "unknown"}


def words(server: str) -> list[str]:
    """What a user types to have this server tested for 5 s."""
    return ["run", "--server" if "@" in server else "--system", server, *MORE.get(server, ()), "--duration", "5"]


def row(server: str) -> str:
    """A row: command, seconds, megabytes that were fetched or built, verdict. Raises SystemExit without one."""
    # raftmon's own modules may still be compiled into the cache when it is removed
    with tempfile.TemporaryDirectory(prefix="raftmon-first-", ignore_cleanup_errors=True) as made:
        cache = Path(made) / "cache"
        compiled = cache_home() / "compiled"
        if compiled.is_dir():  # raftmon's own: no part of a server
            shutil.copytree(compiled, cache / "compiled")
        command = [*module_command("raftmon.driver.cli", *words(server)), "--store", f"{made}/store"]
        began_s = time.monotonic()
        done = subprocess.run(
            command, env={**os.environ, "RAFTMON_CACHE": str(cache)}, capture_output=True, text=True, check=False
        )
        took_s = time.monotonic() - began_s
        if done.returncode not in VERDICTS:
            raise SystemExit(f"{server}: no verdict: {done.stderr[-1000:]}")
        size = sum(path.lstat().st_size for path in (cache / "servers").rglob("*")) / 1e6
        return f"| `raftmon {' '.join(words(server))}` | {took_s:.0f} | {size:.0f} | {VERDICTS[done.returncode]} |"


def main() -> None:
    """Print the table, a row as each is known."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("servers", nargs="*", default=SERVERS, help=f"default: {' '.join(SERVERS)}")
    print(f"{machine()}\n\n| command | seconds | MB | verdict |\n|---|---|---|---|", flush=True)
    for server in parser.parse_args().servers:
        print(row(server), flush=True)


if __name__ == "__main__":
    sys.exit(main())
