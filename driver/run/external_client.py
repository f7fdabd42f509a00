"""``raftmon run --client PROGRAM``: the clients are a program of the user, and its traffic is the history.

The program runs on a client host of the cluster, and needs no adapter. Faults come as planned. The run ends with it.
"""

from __future__ import annotations

import contextlib
import os
import shlex
import signal
import subprocess
import sys
import time
from collections.abc import Callable

from raftmon.adapters.hooks import hooks
from raftmon.driver.analysis.captures.operations import Observed
from raftmon.driver.analysis.captures.reader import Clock, Traffic
from raftmon.driver.analysis.results.results import RunFacts
from raftmon.driver.analysis.results.wire import CLIENTS_CAPTURE
from raftmon.driver.histories.writers import write_history
from raftmon.driver.run.cluster.cluster import Cluster
from raftmon.driver.run.faults.worker import FaultWorkers
from raftmon.driver.run.plan import RunPlan
from raftmon.driver.storage.run_folder import CONFIG, RunFolder
from raftmon.setup.errors import InputError, RaftmonError
from raftmon.setup.process.python_child import module_command
from raftmon.setup.util.waiting import eventually

ENDPOINTS = "RAFTMON_ENDPOINTS"
"""The environment variable with the nodes' addresses for clients, separated by commas."""
_END_S = 5.0


class OwnProgram:
    """Runs the user's program on the live cluster instead of clients. Raises InputError if the command is unusable."""

    def __init__(self, command: str) -> None:
        try:
            self._words = shlex.split(command)
        except ValueError as error:
            raise InputError(f"--client {command!r}: {error}; give a command as for a shell") from error
        if not self._words:
            raise InputError("--client needs a command: --client './my-load-test'")
        self._facts = RunFacts()

    def __call__(self, cluster: Cluster, plan: RunPlan) -> Callable[[RunFolder, RunFacts], None]:
        if not cluster.topology.clients:
            raise InputError(f"--client needs a cluster, and {plan.config.system} has no nodes")
        host, path = cluster.topology.clients[0].name, cluster.folder.path / CLIENTS_CAPTURE
        capturing = cluster.launch(host, module_command("raftmon.driver.analysis.captures.sniffer", str(path)))
        eventually(lambda: path.exists() or capturing.poll() is not None, "the capture of the clients' packets")
        workers = FaultWorkers(cluster, plan.faults, plan.config.seed, self._say)
        port = hooks(cluster.adapter).client_port
        nodes = [f"{node.address}{'' if port is None else f':{port}'}" for node in cluster.topology.nodes]
        self._facts.began_ns = time.monotonic_ns()
        workers.begin(self._facts.began_ns)
        try:
            self._run(cluster, host, nodes)
        finally:
            workers.end(_END_S if self._facts.interrupted else 60.0, hurry=self._facts.interrupted)
            self._facts.ended_ns = time.monotonic_ns()
            cluster.revive()
            capturing.send_signal(signal.SIGTERM)
            if capturing.wait(_END_S):
                self._say("the kernel dropped packets of the clients: the history has gaps")
        self._facts.faults = [record.to_json() for record in workers.records]
        names = {node.address: node.name for node in cluster.topology.nodes}
        return lambda folder, facts: self._finish(folder, facts, names)

    def _run(self, cluster: Cluster, host: str, nodes: list[str]) -> None:
        environment = {**os.environ, ENDPOINTS: ",".join(nodes)}
        self._say(f"starting {self._words[0]} with {ENDPOINTS}={environment[ENDPOINTS]}")
        program = cluster.launch(host, self._words, env=environment, stdout=sys.stderr)
        try:
            status = program.wait()
        except KeyboardInterrupt:
            self._facts.interrupted = True
            with contextlib.suppress(ProcessLookupError):
                os.killpg(program.pid, signal.SIGTERM)
            with contextlib.suppress(subprocess.TimeoutExpired):
                program.wait(_END_S)
            return
        self._say(f"{self._words[0]} ended with exit code {status}")
        if status == 127 or status == 126:
            raise RaftmonError(f"{self._words[0]} could not be started: exit code {status}")

    def _finish(self, folder: RunFolder, facts: RunFacts, names: dict[str, str]) -> None:
        """Create the history from the capture, and complete the run's facts."""
        observed = Observed(names=names)
        traffic = Traffic(observed)
        traffic.read([Clock(folder.path / CLIENTS_CAPTURE)])
        registers, _ = observed.histories(folder.path / CLIENTS_CAPTURE, closed=True)
        for sentence in traffic.sentences():
            self._say(sentence)
        history, logs = registers, observed.log_history(folder.path / CLIENTS_CAPTURE)
        if not len(registers) and len(logs):
            history, config = logs, folder.load(CONFIG)
            config["config"]["workload"] = "log"
            folder.save(CONFIG, config)
        write_history(history, folder.history, "jsonl")
        facts.began_ns, facts.ended_ns, facts.faults = self._facts.began_ns, self._facts.ended_ns, self._facts.faults
        facts.interrupted |= self._facts.interrupted

    def _say(self, text: str) -> None:
        began_ns = self._facts.began_ns
        seconds = "" if began_ns is None else f"{(time.monotonic_ns() - began_ns) / 1e9:7.1f}s  "
        print(f"{seconds or ' ' * 10}{text}", file=sys.stderr, flush=True)
