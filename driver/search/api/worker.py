"""Runs a search's programs on a cluster, which is started when it is needed, and reused until a finding damages it.

``players.py`` runs this module in its own process (``campaign/apart.py``). The first order has ``system``, ``options``
(the adapter's) and ``folder``. Each further one has ``program`` and ``patience_s``, and may have ``keep``, a folder for
the nodes' logs if there is a finding.
"""

from __future__ import annotations

import contextlib
import itertools
import os
import shutil
import signal
from collections.abc import Iterator, Mapping
from dataclasses import asdict
from pathlib import Path
from typing import Any

from raftmon.adapters.api_spec import Api
from raftmon.adapters.hooks import hooks
from raftmon.adapters.registry import system
from raftmon.driver.run.cluster.cluster import Cluster, ClusterOptions
from raftmon.driver.run.cluster.plan import ClusterPlan
from raftmon.driver.search.api.executor import PlayedProgram, ProgramRun
from raftmon.driver.search.api.faults import Nodes
from raftmon.driver.search.api.findings import FindingKind
from raftmon.driver.search.api.program import Program, program_of
from raftmon.driver.search.api.spec_loader import declared_api
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.driver.trials.worker_process import worker
from raftmon.setup.errors import InputError
from raftmon.setup.network.namespaces import Network
from raftmon.setup.process.python_child import wake_in_time
from raftmon.setup.topology import Topology

_START_S = 180.0  # time limit for the start of nodes: a slow one on a busy machine is not a finding
_STEPS_S = 120.0  # later steps are skipped, so that a program with many slow faults is still checked in time
_BEYOND_REPAIR = (FindingKind.ENDED, FindingKind.SILENT, FindingKind.ALARM, FindingKind.FAILED)


class Bench:
    """Runs programs, each with its own objects. ``options`` are the adapter's, without a program's ``settings``."""

    def __init__(self, name: str, options: Mapping[str, Any], api: Api, folder: Path) -> None:
        if "tls" in options and hooks(system(name, options)).clients_use_tls:
            raise InputError("the clients of this search do not talk TLS: give --system-option tls=peers")

        self._name, self._options, self._api, self._folder = name, options, api, folder
        self._open, self._networks = contextlib.ExitStack(), contextlib.ExitStack()
        self._network: Network | None = None
        self._nodes: Nodes | None = None
        self._of: tuple[Any, int] | None = None
        self._numbers = itertools.count(1)
        self.clusters = 0

    def play(self, program: Program, patience_s: float | None = None, keep: Path | None = None) -> PlayedProgram:
        """Run a program. If there is a finding, copy the nodes' logs to the folder ``keep``."""
        nodes = self._cluster(program)
        run = ProgramRun(program, nodes, f"p{next(self._numbers)}", patience_s)
        played = run.play(_STEPS_S)
        if keep is not None and played.wrong:
            self._keep_logs(nodes, keep)
        kinds = {one.kind for one in played.wrong}
        damaged = kinds.intersection(_BEYOND_REPAIR) or (
            not self._api.separate and not all(one.harmless for one in kinds)
        )
        if damaged or program.other is not None or not self._api.reused:
            run.leave()
            self._end()
        else:
            run.clean()
        return played

    def _cluster(self, program: Program) -> Nodes:
        wanted = (dict(program.settings), program.nodes)
        if self._nodes is None or self._of != wanted:
            self._end()
            self.clusters += 1
            options = {**self._options, **self._api.options(program.settings)}
            folder = RunFolder(self._folder / f"cluster-{self.clusters}")
            folder.path.mkdir(parents=True)
            self._open.callback(shutil.rmtree, folder.path, ignore_errors=True)
            settings = ClusterOptions(
                monitored=False, system=self._name, system_options=options, start_timeout_s=_START_S
            )
            plan = ClusterPlan.star(settings, program.nodes)
            cluster = Cluster.create(plan, folder, network=self._network_of(plan.topology))
            self._nodes, self._of = Nodes(self._open.enter_context(cluster), self._api), wanted
        return self._nodes

    def _network_of(self, topology: Topology) -> Network:
        """Return the network of the last cluster if it fits, because a new one takes longer than a program."""
        if self._network is None or self._network.topology != topology:
            self._networks.close()
            self._network = self._networks.enter_context(Network(topology))
        return self._network

    def _keep_logs(self, nodes: Nodes, keep: Path) -> None:
        for name in nodes.names:
            (keep / name).mkdir(parents=True, exist_ok=True)
            for path in nodes.cluster.folder.node(name).glob("*.log"):
                shutil.copy(path, keep / name / path.name)

    def _end(self) -> None:
        """End the cluster. Its network stays for the next one."""
        if self._nodes is not None:
            self._nodes.isolate(set())
        self._nodes = None
        self._open.close()

    def close(self) -> None:
        """End the cluster, and remove its network."""
        self._end()
        self._networks.close()
        self._network = None


def _played(orders: Iterator[Mapping[str, Any]]) -> Iterator[dict[str, Any]]:
    first = next(orders)
    api = declared_api(first["system"])
    with contextlib.closing(Bench(first["system"], first["options"], api, Path(first["folder"]))) as bench:
        yield {}
        for order in orders:
            keep = Path(order["keep"]) if order.get("keep") else None
            yield asdict(bench.play(program_of(order["program"]), order["patience_s"], keep))


if __name__ == "__main__":
    # All nodes of all clusters share the CPUs. More threads of Go would only search for work.
    os.environ.setdefault("GOMAXPROCS", "1")
    os.environ.setdefault("GOGC", "400")  # servers live for seconds, and their small heaps are collected too often
    wake_in_time(0.005)  # Go's runtime wakes up every 20 µs otherwise, which takes a fifth of the CPU time
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # the parent process handles Ctrl-C
    raise SystemExit(worker(_played))
