"""Runs test scripts on etcd for ``make test-all``, or says why this machine cannot. With ``CI=true`` they must run."""

import json
import os
import subprocess
import sys

from raftmon.driver.testing.outcomes import NEEDS_FUSE
from raftmon.setup.binaries.servers import own_versions
from tests.support.machine import has_fuse, has_namespaces
from tests.tools.fetch_servers import get_record_path


def find_obstacle() -> str | None:
    """Return why no cluster of etcd can start on this machine, or None."""
    if not has_namespaces():
        return "this machine allows no network namespaces; `make doctor` says what to change"
    if get_record_path().exists():
        return json.loads(get_record_path().read_text()).get(f"etcd@{own_versions('etcd')[0]}")
    return None


def main(scripts: list[str]) -> int:
    if os.environ.get("CI") != "true" and (obstacle := find_obstacle()):
        print(f"SKIPPED {', '.join(scripts)}: {obstacle}")
        return 0

    for script in scripts:
        # On a busy machine, a step may miss its moment. Only undecided tests are repeated, and the output says so.
        options = ["--attempts", "6", "--verbose", "--store", ".cache/test-store"]
        if os.environ.get("CI") != "true" and not has_fuse():
            print("SKIPPED the tests of disks: this machine has no FUSE")
            options += ["-k", f"not {NEEDS_FUSE}"]
        if status := subprocess.call([sys.executable, "-m", "raftmon", "test", script, *options]):
            return status
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
