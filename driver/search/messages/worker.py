"""Runs one search, in the process that ``apart.search_apart`` starts.

The order has ``folder``, ``seed`` and the result of ``Subject.order``. A search also has ``seconds`` and its settings.
To repeat ``steps``, the order has the number of ``times`` instead, and ``shrink_s`` if they are to be shortened.
Parallel searches share the file ``enough``. The first one with a finding creates it, and the others then end.
"""

from __future__ import annotations

import contextlib
import os
import signal
import time
from collections.abc import Iterator, Mapping
from dataclasses import asdict
from pathlib import Path
from random import Random
from typing import Any

from raftmon.adapters.declarations import SearchedSystem
from raftmon.adapters.hooks import has_local_reads
from raftmon.driver.analysis.results.wire import new_violations
from raftmon.driver.run.cluster.cluster import Cluster, ClusterOptions
from raftmon.driver.search.messages.controlled_network import ControlledNetwork
from raftmon.driver.search.messages.executor import Player, Recorded, held_to_wire
from raftmon.driver.search.messages.quiescence import keep_to_one
from raftmon.driver.search.messages.search import Enough, Searched, Searcher
from raftmon.driver.search.messages.steps import checked
from raftmon.driver.search.messages.systems import searched_system
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.driver.trials.worker_process import tell, worker


@contextlib.contextmanager
def _playing(
    row: SearchedSystem, order: Mapping[str, Any], folder: RunFolder
) -> Iterator[tuple[ControlledNetwork, Player]]:
    settings = ClusterOptions(
        seed=str(order["seed"]), system=order["system"], system_options=order["options"], codecs=tuple(order["codecs"])
    )
    began = time.monotonic()
    if not row.timers:
        keep_to_one(order["seed"])
    with Cluster.star(folder, settings, 3) as cluster:
        tell(f"three nodes of {Path(order['system']).stem} after {time.monotonic() - began:.0f} s")
        with (
            contextlib.closing(row.take(cluster)) as network,
            contextlib.closing(Player(network, local_reads=has_local_reads(cluster.adapter))) as player,
        ):
            yield network, player


def _done(order: Mapping[str, Any]) -> dict[str, Any]:
    """Return the result of an order: of a search, or of steps that are repeated, and shortened if requested."""
    row, folder = searched_system(order["system"], order["codecs"]), RunFolder(Path(order["folder"]))
    broken = new_violations(folder.path)
    with _playing(row, order, folder) as (network, player):
        searcher = Searcher(
            player,
            network.nodes,
            row,
            Random(order["seed"]),
            tell,
            copies=order.get("copies", 0.0),
            losses=order.get("losses", 0.0),
            late=order.get("late", 0.0),
            never=order.get("never", ()),
            shrink_s=order.get("shrink_s", 0.0),
            broken=broken,
            learns=order.get("learns", False),
            corpus=Path(order["corpus"]) if order.get("corpus") else None,
            enough=Enough.of(order),
        )
        if "steps" not in order:
            result = searcher.search(order["seconds"])
            if result.stopped is not None:
                folder.save("steps.json", player.played.steps)
            return asdict(result)
        steps = checked(order["steps"], network.nodes)
        played = [held_to_wire(player.play(Recorded(steps)), broken) for _ in range(order["times"])]
        wrong = next((one for one in played if one.wrong is not None), None)
        short = Searched()
        if wrong is not None and order.get("shrink_s"):
            searcher.confirm_schedule(wrong, short)
        rows = [{"steps": one.steps, "trace": one.trace, "wrong": one.wrong} for one in played]
        return {"played": rows, "found": [asdict(one) for one in short.found]}


if __name__ == "__main__":
    # A step wakes few threads, and the nodes share the CPUs. More threads of Go would only search for work.
    os.environ.setdefault("GOMAXPROCS", "1")
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # the parent process handles Ctrl-C and decides when to end
    raise SystemExit(worker(lambda orders: map(_done, orders)))
