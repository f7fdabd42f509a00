"""The debug shell: a prompt during a live run, with ``cluster monitor clients faults history`` in scope."""

from __future__ import annotations

import code
import contextlib
import importlib
from random import randrange
from typing import Any

from raftmon.driver.run.faults.base import Effect
from raftmon.driver.run.faults.registry import catalogue
from raftmon.driver.run.run import Run
from raftmon.driver.testing.clients.clients_fixture import TestClients, TestHistory
from raftmon.driver.testing.fixtures.cluster_fixture import TestCluster
from raftmon.driver.testing.fixtures.monitor_fixture import TestMonitor

BANNER = """
The cluster is up and the monitor is live. In scope:
  cluster   cluster.nodes, cluster.leader(), cluster.client("n1").write("x", 1), cluster.kill("n1"), cluster.heal() ...
  monitor   monitor.add("n1->n2 drop 10%"), monitor.rules(), monitor.heal(), monitor.stats()
  clients   clients.work(5)
  faults    faults.names(), faults.start("partial-partition"), faults.heal()
  history   history.check()
Leave with exit() or Ctrl-D: all faults are healed, and the nodes and the clients' history are checked.
"""


class Faults:
    """Starts and heals any fault of the catalogue manually."""

    def __init__(self, cluster: TestCluster) -> None:
        self._cluster = cluster
        self._active_faults = contextlib.ExitStack()

    def names(self) -> list[str]:
        """Return the names of the available faults."""
        return list(catalogue(self._cluster.nodes))

    def start(self, name: str, **options: str) -> Effect:
        """Start a fault, which lasts until ``heal``. Raises RaftmonError if it is impossible here."""
        return self._active_faults.enter_context(self._cluster.fault(name, randrange(1 << 32), **options))

    def heal(self) -> None:
        """Heal all faults that were started, the newest first."""
        self._active_faults.close()


def open_shell(run: Run) -> None:
    """Run a prompt until the user leaves it. It uses IPython if installed, otherwise code.interact."""
    test_cluster = TestCluster(run)
    faults = Faults(test_cluster)
    scope: dict[str, Any] = {
        "cluster": test_cluster,
        "monitor": TestMonitor(test_cluster) if run.cluster.monitor is not None else None,
        "clients": TestClients(test_cluster),
        "faults": faults,
        "history": TestHistory(test_cluster),
    }
    try:
        with contextlib.suppress(SystemExit):  # exit() ends the prompt, but the run must still be checked
            try:
                terminal = importlib.import_module("IPython.terminal.embed")
            except ImportError:
                code.interact(banner=BANNER, local=scope, exitmsg="")
            else:
                terminal.InteractiveShellEmbed(banner1=BANNER)(local_ns=scope, module=None)
        faults.heal()
        try:
            run.settle()
        except KeyboardInterrupt:
            run.facts.interrupted = True
    finally:
        faults.heal()
        test_cluster.close()
