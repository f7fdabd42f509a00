"""How fast orders of messages are tried, and how soon one is found: ``python -m tests.bench.orders [--seeds 10]``.

First ``--minutes`` of schedules in which nothing is copied, on a version that they do not break, with as many clusters
as processors. Then searches for etcd issue 20418, each with ``--clusters`` of them and as many seeds, and what is left
of what they found (docs/benchmarks.md).
"""

from __future__ import annotations

import argparse
import statistics
import tempfile
from pathlib import Path
from typing import Any

import psutil

from raftmon.driver.search.messages.pool import search_beside
from raftmon.driver.search.messages.search import shows_again
from raftmon.driver.search.messages.systems import Subject


def ordered(server: str, seed: int, minutes: float, copies: float) -> dict[str, Any]:
    """What a search is told."""
    return {
        **Subject("etcd", server).order(),
        "seed": seed,
        "seconds": minutes * 60,
        "copies": copies,
        "losses": 0.0,
        "shrink_s": 60.0,
    }


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seeds", type=int, default=10)
    parser.add_argument("--clusters", type=int, default=1)
    parser.add_argument("--minutes", type=float, default=1.0)
    parser.add_argument("--plain", default="etcd@3.7.4")
    parser.add_argument("--server", default="etcd@3.4.23")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        store = Path(folder)
        order, clusters = ordered(arguments.plain, 0, arguments.minutes, 0.0), psutil.cpu_count() or 1
        plain = search_beside(order, store, "search-bench", lambda _text: None, clusters)
        schedules, seconds = plain["schedules"], plain["seconds"]
        rate, each = schedules / seconds * 60, plain["steps"] / schedules
        print(f"{arguments.plain}: {rate:.0f} schedules a minute, {each:.0f} steps each", flush=True)
        resets = plain["reset_s"] / seconds / clusters
        print(f"  {resets:.0%} of the time until everybody agrees again; {len(plain['found'])} found")
        found = []
        for number in range(arguments.seeds):
            seed = 1 + number * arguments.clusters
            order = ordered(arguments.server, seed, 5.0, 0.4)
            result = search_beside(order, store, "search-bench", lambda _text: None, arguments.clusters)
            shown = [one for one in result["found"] if shows_again(one["again"], one["of"])]
            if shown:
                one = min(shown, key=lambda one: one["seconds"])
                found.append(one)
                short = f"{one['length']} steps, {len(one['steps'])} after {one['shrunk_s']:.0f} s"
                again = f"again {one['again']} of {one['of']}"
                print(
                    f"  seed {seed}: schedule {one['schedules']}, {one['seconds']:.1f} s; {short}; {again}", flush=True
                )
        if found:
            median_s = statistics.median(one["seconds"] for one in found)
            print(f"found by {len(found)} of {arguments.seeds} searches, median {median_s:.1f} s")


if __name__ == "__main__":
    main()
