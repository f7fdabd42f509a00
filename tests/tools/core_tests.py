"""Runs the tests of ``make test`` nearest to a folder of the core: ``make check-core FOLDER=monitor/splice``."""

import argparse
import subprocess
import sys

_EDITING = ["tests/adapters/etcd/editing", "tests/monitor/message_rules"]
_RUNS = ["tests/driver/run", "tests/driver/testing/test_judging.py"]
TESTS_OF = {
    "monitor/queue": ["tests/monitor/queue", "tests/monitor/test_process.py"],
    "monitor/rules": ["tests/monitor/rules", "tests/monitor/dry_run", "tests/monitor/control", *_EDITING],
    "monitor/message_rules": [
        *_EDITING,
        "tests/monitor/recorder/test_fates.py",
        "tests/monitor/rules/test_message_stage.py",
        "tests/monitor/control",
    ],
    "monitor/splice": ["tests/monitor/splice", *_EDITING],
    "adapters/etcd/editing": _EDITING,
    "setup/network": [
        "tests/setup/network",
        "tests/monitor/queue/test_packet_log.py",
        "tests/monitor/test_client_links.py",
    ],
    "driver/run/cluster": _RUNS,
    "driver/run/runner.py": _RUNS,
}


def build_command(tests, jobs):
    """Return the command that stops at the first failure of these tests."""
    options = ["-q", "-x", "-m", "not extended", "-n", str(jobs), "--dist", "loadgroup"]
    return [sys.executable, "-m", "pytest", *options, *tests]


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", choices=TESTS_OF, type=lambda text: text.rstrip("/"))
    parser.add_argument("--jobs", type=int, default=4)
    arguments = parser.parse_args()
    return subprocess.run(build_command(TESTS_OF[arguments.folder], arguments.jobs), check=False).returncode


if __name__ == "__main__":
    sys.exit(main())
