"""Runs the tests of ``make test`` nearest to a folder or file: ``make check-core FOLDER=monitor/splice``."""

import argparse
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).parents[2]

_EDITING = ["tests/adapters/etcd/editing", "tests/monitor/message_rules"]
_ACCOUNT = [f"tests/driver/analysis/{folder}" for folder in ("account", "incidents", "health", "report", "results")]
_RUNS = ["tests/driver/run", "tests/driver/testing/test_judging.py"]


def _list_script_tests(script):
    return [
        "tests/driver/testing/test_script_checks.py",
        f"tests/driver/testing/test_shipped_scripts.py::test_the_script_passes_on_etcd[{script}]",
    ]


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
    "driver/analysis/account": _ACCOUNT,
    "driver/analysis/incidents": _ACCOUNT,
    "driver/analysis/report/timeline.py": _ACCOUNT,
    "driver/analysis/messages/operations": ["tests/driver/analysis/messages/test_operations.py"],
    "driver/run/cluster": _RUNS,
    "driver/run/run.py": _RUNS,
    "driver/run/runner.py": _RUNS,
    "driver/testing/scripts/test_sanity.py": _list_script_tests("sanity"),
    "driver/testing/scripts/test_multi_client.py": _list_script_tests("multi-client"),
    "driver/testing/scripts/test_restart.py": _list_script_tests("restart"),
    "driver/testing/scripts/test_partition.py": _list_script_tests("partition"),
}
"""The parts whose nearest tests are not just those in the mirrored folder of ``tests/``.

``make mutations`` draws its faults from these parts.
"""


def select_tests(path):
    """Return the tests nearest to a folder or file of the source. The root stands for all parts of ``TESTS_OF``."""
    for part, tests in TESTS_OF.items():
        if path.is_relative_to(part):
            return tests

    of_parts = [test for part, tests in TESTS_OF.items() if Path(part).is_relative_to(path) for test in tests]
    folders = [folder for folder in (path, *path.parents) if folder.name]
    mirrored = [f"tests/{folder}" for folder in folders if (ROOT / "tests" / folder).is_dir()]
    return list(dict.fromkeys([*mirrored[:1], *of_parts]))


def build_command(tests, jobs):
    """Return the command that stops at the first failure of these tests."""
    options = ["-q", "-x", "-m", "not extended", "-n", str(jobs), "--dist", "loadgroup"]
    return [sys.executable, "-m", "pytest", *options, *tests]


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", type=Path, help="a folder or file of the source")
    parser.add_argument("--jobs", type=int, default=4)
    arguments = parser.parse_args()

    tests = [] if arguments.folder.is_absolute() else select_tests(arguments.folder)
    if not tests or not (ROOT / arguments.folder).exists():
        parser.error(f"{arguments.folder} is not a folder or file of the source: give one such as monitor/splice")
    return subprocess.run(build_command(tests, arguments.jobs), check=False).returncode


if __name__ == "__main__":
    sys.exit(main())
