"""Run `raftmon test all` on releases of etcd, and tabulate which bugs of etcd's robustness track record it shows.

Results are reused until raftmon's source changes. Exit status: 1 if a test failed or was undecided on some release.
"""

from __future__ import annotations

import argparse
import json
import subprocess
import sys
from collections import Counter
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from raftmon.adapters.etcd.known_bugs import KNOWN_BUGS
from raftmon.setup.util.cache import cache_home
from tests.mutants.real.command import identify_source
from tests.mutants.table import format_table, replace_tables

RELEASES = ("3.4.23", "3.5.2", "3.5.16", "3.5.37", "3.6.18", "3.7.5")
ISSUES = (13766, 14370, 14571, 14685, 15220, 15271, 17529, 17780, 18055, 18089, 18667, 19179, 20221, 20271, 20418)
"""From tests/robustness/README.md of etcd, without 17247, which was never released."""
RECORD = {issue: next(bug for bug in KNOWN_BUGS if bug.link.endswith(f"/{issue}")) for issue in ISSUES}


def run_tests(release: str, *, again: bool) -> dict[str, Any]:
    """Return the JSON of `raftmon test all` on a release."""
    commit, changes = identify_source()
    folder = cache_home() / "track-record" / (f"{commit}-changed" if changes else commit)
    folder.mkdir(parents=True, exist_ok=True)
    result = folder / f"{release}.json"
    if again or changes or not result.exists():
        command = [sys.executable, "-m", "raftmon", "test", "all", "--json", f"--server=etcd@{release}"]
        process = subprocess.run(command, cwd=folder, stdout=subprocess.PIPE, check=False)
        if process.returncode not in (0, 1, 2):
            sys.exit(process.returncode)
        result.write_bytes(process.stdout)
    return json.loads(result.read_text())


def format_record(results: Mapping[str, Mapping[str, Any]]) -> str:
    """Return a row per release."""
    rows = []
    for release, result in results.items():
        names = {name for test in result["tests"] for name in test.get("known_bugs", ())}
        present = [issue for issue, bug in RECORD.items() if bug.affects(release)]
        shown = [str(issue) for issue in present if RECORD[issue].name in names]
        missed = [str(issue) for issue in present if RECORD[issue].name not in names]
        outcomes = Counter(test["outcome"] or "not run" for test in result["tests"])
        tests = ", ".join(f"{count} {outcome}" for outcome, count in outcomes.most_common())
        share = f"**{len(shown)} of {len(present)}**"
        rows.append([release, share, ", ".join(shown), ", ".join(missed), str(len(names) - len(shown)), tests])
    return format_table(["release", "share", "shown", "not shown", "other known bugs shown", "tests"], rows)


def main(words: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("releases", nargs="*", metavar="VERSION", help="run only these, and write no table")
    parser.add_argument("--again", action="store_true", help="discard the results so far")
    parser.add_argument("--write", type=Path, metavar="FILE.md", help="put the table between the page's markers")
    arguments = parser.parse_args(words)

    results = {release: run_tests(release, again=arguments.again) for release in arguments.releases or RELEASES}
    print(table := format_record(results))
    if arguments.write and not arguments.releases:
        arguments.write.write_text(replace_tables(arguments.write.read_text(), table, "track record"))
    return int(any(result["exit_status"] for result in results.values()))


if __name__ == "__main__":
    sys.exit(main())
