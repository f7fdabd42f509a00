"""How soon ``raftmon search --only api`` finds something: ``make bench-search``.

Each row of ``GOALS`` is a release, and how many seeds must find something there, or a certain bug, within so many
minutes. The rows of a release share its searches. These know the other bugs of the library, but not those of the rows
(``--hide``), or none at all (``--blind``): then known bugs only name what was found. Each search is a line of
``searched_programs.jsonl`` beside this file, with the commit and the number of processors: the same command goes on
where it was interrupted, on any machine. ``--again`` forgets those of the rows. A search ends when it has found what
its rows want, and a release is left when enough seeds have. The shortest program of each seed should have at most five
steps.

A row that wants nothing found searches for all its minutes, and knows the whole library. It counts what may be a false
alarm: a finding that the library does not know, unless a node has ended. The last line counts these on all ``NEWEST``.
"""

from __future__ import annotations

import argparse
import json
import os
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Collection, Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple

from raftmon.driver.testing.server_features.api_findings import FindingKind
from raftmon.driver.tools.search.api.shrinker import SHORT

KEPT = Path(__file__).with_name("searched_programs.jsonl")


class Goal(NamedTuple):
    """``least`` of so many seeds find something within ``minutes``, or this bug. If ``least`` is 0, none may.

    The searches run at least ``per_minute`` programs.
    """

    server: str
    minutes: float
    least: int
    seeds: int = 5
    bug: str = ""
    per_minute: int = 0

    def counted(self, row: Mapping[str, Any]) -> list[Any]:
        """Return the findings of a search that the goal is about."""
        return [one for one in row["found"] if self.bug in ("", one["known"])] if self.least else doubtful(row)


GOALS = (
    Goal("nats@2.10.22", 4, 4),
    Goal("nats@2.11.17", 4, 4),
    Goal("nats@2.12.1", 4, 4),
    Goal("nats@2.14.10", 4, 4),
    Goal("nats@2.15.3", 4, 4),
    Goal("kafka@4.4.0", 10, 3, bug="kafka-old-retention"),
    Goal("redis@7.0.15", 4, 4, bug="redis-12898"),
    Goal("valkey@8.1.1", 4, 4),
    Goal("dqlite@1.11.5", 4, 0),
    *(Goal("etcd@3.5.1", 20, 8, 10, f"etcd-{issue}") for issue in (12535, 15220, 17506, 17529, 18089, 18667)),
    *(Goal("etcd@3.5.5", 20, 8, 10, f"etcd-{issue}") for issue in (14685, 15271, 17780)),
    Goal("etcd@3.5.16", 20, 8, 10, "etcd-19179"),
    Goal("etcd@3.7.4", 20, 0, 1, per_minute=100),
)
NEWEST = ("nats@2.15.3", "kafka@4.4.0", "etcd@3.7.4")
PER_FALSE_ALARM = 1000


def searched(server: str, seed: int, minutes: float, shrink: float, bugs: Collection[str]) -> dict[str, Any]:
    """Search once until these bugs are found ("" is any), in a folder that is gone afterwards.

    Without bugs, the search takes all its time. Raises SystemExit if the search failed or was interrupted.
    """
    system = "redis" if server.startswith("valkey") else server.partition("@")[0]
    command = [sys.executable, "-P", "-m", "raftmon.driver.cli", "search", "--system", system, "--server", server]
    commit = subprocess.check_output(["git", "rev-parse", "--short=8", "HEAD"], text=True).strip()
    began = time.monotonic()
    with tempfile.TemporaryDirectory() as folder:
        words = [
            *command,
            "--only",
            "api",
            "--minutes",
            str(minutes),
            "--shrink",
            str(shrink),
            "--seed",
            str(seed),
            "--json",
            *(f"--hide={bug}" if bug else "--blind" for bug in bugs),
        ]
        search = subprocess.Popen(words, cwd=folder, stdout=subprocess.PIPE, text=True)
        ended = False
        while not ended and search.poll() is None:
            time.sleep(0.5)
            found = [path.read_text() for path in Path(folder).glob("found-*.py")]
            if ended := bool(bugs) and all(any(bug in text for text in found) for bug in bugs):
                search.send_signal(signal.SIGTERM)
        output = search.communicate()[0]
    result = json.loads(output) if output else {"interrupted": True}
    if result["interrupted"] and not ended:
        raise SystemExit(f"the search on {server} ended before its time (status {search.returncode}): run this again")
    rows = [
        {
            "after_s": one["confirmed_s"],
            "steps": len(one["program"]["steps"]),
            "kind": one["kind"],
            "known": one["known"],
            "shown": [one["again"], one["of"]],
            # A new finding is kept, so that it can be checked. One that may be a security problem is not.
            **({} if one["known"] or one["report_privately"] else {"seen": one["sentence"], "program": one["program"]}),
        }
        for one in result["found"]
    ]
    return {
        "server": server,
        "seed": seed,
        "minutes": minutes,
        "shrink": shrink,
        "programs": result["programs"],
        "found": rows,
        "vanished": len(result["vanished"]),
        "failed": result["failed"],
        "took_s": round(time.monotonic() - began),
        "commit": commit,
        "processors": os.cpu_count(),
    }


def doubtful(row: Mapping[str, Any]) -> list[Any]:
    """Return the findings of a search that may be false alarms."""
    return [one for one in row["found"] if not one["known"] and one["kind"] != FindingKind.ENDED]


def false_alarms(rows: Sequence[Mapping[str, Any]]) -> tuple[str, bool]:
    """Return a line about the newest releases, and whether enough programs had few enough doubtful findings."""
    newest = [row for row in rows if row["server"] in NEWEST]
    count, programs = sum(len(doubtful(row)) for row in newest), sum(row["programs"] for row in newest)
    good = max(count, 1) * PER_FALSE_ALARM <= programs
    return (
        f"{'  ' if good else '! '}newest releases: {count} findings in {programs} programs may be false alarms "
        f"(wanted: at most 1 in {PER_FALSE_ALARM})"
    ), good


def table(rows: Sequence[Mapping[str, Any]], goals: Sequence[Goal]) -> tuple[list[str], bool]:
    """Return a line for each goal, and whether all are reached. A goal without enough searches is not."""
    lines, reached = [], True
    for goal in goals:
        mine = [row for row in rows if row["server"] == goal.server and row["seed"] <= goal.seeds]
        found = [goal.counted(row) for row in mine]
        first = [min((one["after_s"] for one in ours), default=None) for ours in found]
        hits = [after_s for after_s in first if after_s is not None and after_s <= goal.minutes * 60]
        good = len(hits) >= goal.least if goal.least else not hits and len(mine) == goal.seeds
        programs = sum(row["programs"] for row in mine)
        per_minute = programs / (goal.minutes * max(1, len(mine)))
        good = good and per_minute >= goal.per_minute
        speed = f" ({per_minute:.0f} per minute; wanted: {goal.per_minute})" if goal.per_minute else ""
        reached = reached and good
        steps = [min(one["steps"] for one in ours) for ours in found if ours]
        known = sorted({one["known"] or "new" for ours in found for one in ours})
        when = ", ".join("-" if after_s is None else f"{after_s:.0f} s" for after_s in first) or "not searched"
        wanted = f"{goal.least} of {goal.seeds} within {goal.minutes:g} min" if goal.least else "none"
        lines.append(
            f"{'  ' if good else '! '}{goal.server:<14}{len(hits)} of {len(mine)} seeds (wanted: {wanted}): {when}; "
            f"steps {steps}{'' if max(steps, default=0) <= SHORT else ' (too many)'}; "
            f"{goal.bug or ', '.join(known) or 'nothing'}; {programs} programs{speed}, "
            f"{sum(row['vanished'] for row in mine)} not repeatable"
        )
    return lines, reached


def main() -> int:
    """Do what is missing, and print the table after each search."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("servers", nargs="*", help="only these rows: nats@2.15.3")
    parser.add_argument("--seeds", type=int, default=99, help="only the first so many seeds")
    parser.add_argument("--shrink", type=float, default=5, metavar="M", help="minutes to make each finding short")
    parser.add_argument("--again", action="store_true", help="forget the searches of these rows")
    given = parser.parse_args()
    if strange := set(given.servers) - {goal.server for goal in GOALS}:
        parser.error(f"there is no row {', '.join(strange)}, only {', '.join(goal.server for goal in GOALS)}")
    goals = [goal for goal in GOALS if not given.servers or goal.server in given.servers]
    rows = [json.loads(line) for line in KEPT.read_text().splitlines()] if KEPT.exists() else []
    if given.again:
        rows = [row for row in rows if row["server"] not in {goal.server for goal in goals}]
        KEPT.write_text("".join(json.dumps(row) + "\n" for row in rows))
    done = {(row["server"], row["seed"]) for row in rows}
    for seed in range(1, given.seeds + 1):
        for goal in goals:
            ours = [one for one in goals if one.server == goal.server]
            if seed > goal.seeds or (goal.server, seed) in done or table(rows, ours)[1]:
                continue
            done.add((goal.server, seed))
            bugs = {one.bug for one in ours if one.least}
            rows.append(searched(goal.server, seed, goal.minutes, given.shrink, bugs))
            with KEPT.open("a") as file:
                file.write(json.dumps(rows[-1]) + "\n")
            print(*table(rows, goals)[0], "", sep="\n", flush=True)
    lines, reached = table(rows, goals)
    alarms, few = false_alarms(rows)
    print(*lines, alarms, sep="\n")
    return 0 if reached and (few or given.servers) else 1


if __name__ == "__main__":
    raise SystemExit(main())
