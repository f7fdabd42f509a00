"""How fast orders of messages are tried, and how soon one is found: ``python -m tests.bench.orders [--seeds 10]``.

First ``--minutes`` of schedules in which nothing is copied, on a version that they do not break, with as many clusters
as processors. Then searches for etcd issue 20418, each with ``--clusters`` of them and as many seeds, and what is left
of what they found.
"""

from __future__ import annotations

import argparse
import statistics
import tempfile
from pathlib import Path
from typing import Any

import psutil

from raftmon.driver.tools.search.messages.runner import MessageSearchConfig, search_messages


def search(server: str, seed: int, minutes: float, copies: float, clusters: int, store: Path) -> dict[str, Any]:
    """Return the JSON of a search on etcd."""
    output = store / f"found-{seed}.py"
    config = MessageSearchConfig(
        server=server, seed=seed, minutes=minutes, copies=copies, jobs=clusters, store=store, output=output
    )
    return search_messages(config).to_json()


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
        clusters = psutil.cpu_count() or 1
        plain = search(arguments.plain, 0, arguments.minutes, 0.0, clusters, store)
        schedules, seconds = plain["schedules"], plain["seconds"]
        rate, each = schedules / seconds * 60, plain["steps"] / schedules
        print(f"{arguments.plain}: {rate:.0f} schedules a minute, {each:.0f} steps each", flush=True)
        resets = plain["reset_s"] / seconds / clusters
        print(f"  {resets:.0%} of the time until everybody agrees again; {len(plain['found'])} found")
        found = []
        for number in range(arguments.seeds):
            seed = 1 + number * arguments.clusters
            result = search(arguments.server, seed, 5.0, 0.4, arguments.clusters, store)
            shown = [one for one in result["found"] if "file" in one]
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
