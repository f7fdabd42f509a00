"""The cluster of a session: access to the nodes, the monitor's triggers and gdb."""

from __future__ import annotations

import contextlib
import shutil
import subprocess
from collections.abc import Collection
from pathlib import Path

from raftmon.driver.analysis.logs.grid import format_grid
from raftmon.driver.run.cluster.cluster import Cluster
from raftmon.driver.testing.stepping.executor import ScheduleResult
from raftmon.driver.tools.search.engine.report import check_scenario_file
from raftmon.driver.tools.search.engine.subject import Subject
from raftmon.driver.tools.search.messages.scenario_file import format_scenario
from raftmon.driver.tools.search.messages.systems import searched_system
from raftmon.driver.tools.step.saved_test import format_test
from raftmon.driver.tools.step.view import NodeView, nodes_now, read_grids
from raftmon.monitor.message_rules.triggers import of_groups
from raftmon.setup.errors import InputError
from raftmon.setup.process.freezer.freezer import Freezer
from raftmon.setup.util.atomic_write import write_whole

_ANSWER_S = 60.0


class DebugTarget:
    """The cluster of a session. ``server`` is its specification as the user gave it; ``freezer`` stops the nodes.

    Only Raft groups whose names begin with ``groups`` are displayed.
    """

    def __init__(self, cluster: Cluster, freezer: Freezer, server: str, groups: str = "") -> None:
        assert cluster.monitor is not None
        self._cluster = cluster
        self._monitor = cluster.monitor
        self._freezer = freezer
        self._server = server
        self._groups = groups

    def alive(self) -> Collection[str]:
        """Return the nodes whose processes run."""
        return self._cluster.alive()

    def nodes(self) -> list[NodeView]:
        """Return the state of each node according to its messages."""
        return nodes_now(self._cluster.folder.path, self._cluster.alive(), self._groups)

    def draw_divergence(self) -> list[str]:
        """Return the lines of the nodes' logs if they have conflicting entries. Call it after ``nodes``."""
        grids = read_grids(self._cluster.folder.path, self._groups).values()
        return [line for grid in grids if grid.divergence for line in format_grid(grid).splitlines()]

    def arm(self, trigger: str) -> str:
        """Make the monitor stop all nodes at an event. Return the trigger's name. Raises InputError."""
        names = self._cluster.topology.node_names()
        return self._monitor.when(of_groups(trigger, names, self._groups), "freeze")

    def disarm(self, name: str) -> str:
        """Remove a trigger by the name of its rule. Return the message at which it fired, or an empty string."""
        message = next((trigger["message"] for trigger in self._monitor.triggers() if trigger["name"] == name), "")
        with contextlib.suppress(InputError):  # it fired, and is gone
            self._monitor.remove(name)

        # The monitor writes "MsgVote n1->n2 ...", and the debugger displays "n1->n2 MsgVote ...".
        kind, _, rest = str(message).partition(" ")
        link, _, numbers = rest.partition(" ")
        return f"{link} {kind} {numbers}".strip()

    def debug(self, node: str, command: str) -> str:
        """Return gdb's output for a node. Without a command, gdb has the terminal. Raises InputError if it is down."""
        pids = self._cluster.processes(node)
        if not pids:
            raise InputError(f"{node} is down")
        if shutil.which("gdb") is None:
            raise InputError("there is no gdb on this machine: apt install gdb")

        argv = ["gdb", "-q", "-p", str(pids[0])]
        try:
            if not command:
                subprocess.run(argv, check=False)
                return ""
            argv += ["-batch", "-ex", command]
            gdb = subprocess.run(argv, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=_ANSWER_S)
            return (gdb.stdout + gdb.stderr).strip()
        except subprocess.TimeoutExpired as error:
            raise InputError(f"gdb did not end within {_ANSWER_S:g} s") from error
        finally:
            self._freezer.hold()  # gdb may have let the node run alone, so its clock will jump back

    def keep(self, steps: list[tuple[str, str]], file: str) -> None:
        """Write a scenario file of (step, effect) pairs. Raises InputError if that is impossible."""
        target = Path(file)
        spec = self._cluster.spec
        # This raises InputError if the system's steps cannot be replayed.
        searched_system(self._cluster.system, spec.codecs)
        check_scenario_file(target)

        schedule = ScheduleResult(steps=[step for step, _ in steps], trace=[effect for _, effect in steps])
        options = {name: value for name, value in spec.system_options.items() if name != "server"}
        subject = Subject(self._cluster.system, self._server or None, options, spec.codecs, spec.peers)
        sentence = "steps chosen by hand with raftmon step"
        _write(target, format_scenario(schedule, sentence, subject, "Written by raftmon step.", target.parent))

    def keep_test(self, steps: list[str], file: str) -> None:
        """Write a frozen test with these steps. Raises InputError if that is impossible."""
        target = Path(file)
        if target.suffix != ".py" or target.exists():
            raise InputError(f"{target} cannot be the test: name a new file that ends in .py")
        options = {name: value for name, value in self._cluster.spec.system_options.items() if name != "server"}
        _write(target, format_test(steps, {"nodes": len(self._cluster.topology.nodes), **options}, target))


def _write(target: Path, text: str) -> None:
    try:
        write_whole(target, text)
    except OSError as error:
        raise InputError(f"{target} cannot be written: {error.strerror}") from error
