"""The cluster of a session: a network that delivers messages one by one, and access to the nodes and gdb."""

from __future__ import annotations

import contextlib
import shutil
import subprocess
import time
from collections import deque
from collections.abc import Collection, Iterable
from pathlib import Path

from raftmon.driver.histories.operation import Outcome
from raftmon.driver.run.cluster.cluster import Cluster
from raftmon.driver.search.debugger.view import NodeView, nodes_now
from raftmon.driver.search.engine.report import check_scenario_file
from raftmon.driver.search.engine.subject import Subject
from raftmon.driver.search.messages.adapter_clients import AdapterClients
from raftmon.driver.search.messages.controlled_network import ControlledNetwork, PendingOperation, Start
from raftmon.driver.search.messages.executor import ScheduleResult
from raftmon.driver.search.messages.scenario_file import format_scenario
from raftmon.driver.search.messages.systems import searched_system
from raftmon.monitor.control.client import TakenMessage, TakenMessages
from raftmon.monitor.message_rules.triggers import of_groups
from raftmon.monitor.raft.message import LEADER_KINDS
from raftmon.setup.errors import InputError, RaftmonError
from raftmon.setup.process.freezer.freezer import Freezer
from raftmon.setup.util.atomic_write import write_whole

_MARK = "raftmon-even"
_CONVERGE_S = 240.0
_CALM_S = 0.3  # without new entries
_COPIED = 5000  # messages that have arrived and can come once more


class SteppedNetwork(ControlledNetwork):
    """A ControlledNetwork whose nodes are stopped between the steps."""

    beats = True
    lasts_s = 1e9
    stands = False
    """Whether a node's election timer can be made to expire."""
    why_not: str | None = None
    """Why single messages cannot be delivered. Then all of them pass by themselves."""
    clients: int | None = None
    """The process id of the clients, which are stopped with the nodes."""
    _early = 0

    def give_all(self, messages: Iterable[TakenMessage]) -> None:
        """Deliver new messages in this order, in one request. One request each would be too slow on a busy machine."""
        raise NotImplementedError

    def give_early(self, message: TakenMessage) -> None:
        """Deliver a message to a stopped node, just before it continues and ``give`` is called for the message."""
        self.give(message)
        self._early = message.message

    def arrives(self, message: TakenMessage) -> bool:
        """Whether an in-flight message can still be delivered. False if its connection has broken."""
        return True


class SteppedSystem(SteppedNetwork):
    """The network of any system. ``group`` is the prefix of the Raft groups whose messages are controlled."""

    answer_s = 60.0
    ask_again_s = 3.0
    needs_all = False
    _clients: AdapterClients

    def __init__(self, cluster: Cluster, group: str = "") -> None:
        super().__init__(cluster)
        try:
            self._taken = TakenMessages(cluster.folder.control_socket, "step", group)
        except InputError as error:
            # The monitor cannot hold this system's messages. Keep the reason, and let them pass.
            self.why_not = str(error)
            self._taken = TakenMessages(cluster.folder.control_socket, "step", takes=False)

        self._clients = AdapterClients(cluster)
        self.clients = self._clients.pid
        self._lost: set[int] = set()
        self._delivered_numbers: deque[int] = deque()
        self._marker_count = 0
        self._last_entries_at_s = 0.0  # when entries were last on their way

    def _new(self) -> list[TakenMessage]:
        """Return the newly held messages. Note when entries were last sent, and any leader of a newer term."""
        messages = super()._new()
        for message in messages:
            if message.entries:
                self._last_entries_at_s = time.monotonic()
            if message.kind in LEADER_KINDS and message.term > self.start.term:
                last_index = max(message.index + message.entries, self.start.index)
                self.start = Start(leader=message.source, term=message.term, index=last_index)
        return messages

    def give(self, message: TakenMessage) -> None:
        if message.message == self._early:
            self._early = 0
        else:
            self.give_all([message])

    def give_all(self, messages: Iterable[TakenMessage]) -> None:
        """Deliver those of the messages whose connections still exist, in one request to the monitor."""
        numbers = [message.message for message in messages if self.arrives(message)]
        if numbers:
            self._monitor.give(*numbers, keep=True)

        for number in numbers:
            is_first_delivery = self._waiting.pop(number, None) is not None
            if is_first_delivery:
                self._delivered_numbers.append(number)

        # The monitor keeps delivered messages so that they can be copied. Release the oldest ones.
        excess = len(self._delivered_numbers) - _COPIED
        if excess > 0:
            oldest = [self._delivered_numbers.popleft() for _ in range(excess)]
            self._monitor.lose(*oldest)

    def arrives(self, message: TakenMessage) -> bool:
        return message.message not in self._lost

    def kill(self, node: str) -> None:
        """Crash a node. Messages in flight from and to it are lost with its connections."""
        self._crash(node)
        self.new()  # collects the last messages
        lost = [number for number, message in self._waiting.items() if node in (message.source, message.target)]
        for number in lost:
            del self._waiting[number]
        if lost:
            self._monitor.lose(*lost)
            self._lost.update(lost)

    def ask(self, f: str, node: str, key: str, value: int | None) -> PendingOperation:
        return self._clients.ask(f, node, key, value)

    def converge(self) -> None:
        """Restart crashed nodes, and deliver messages until a write is acknowledged and no more entries are sent."""
        self._restart_down_nodes()
        deadline = time.monotonic() + _CONVERGE_S
        while time.monotonic() < deadline:
            self._marker_count += 1
            node = self.nodes[self._marker_count % len(self.nodes)]  # each attempt uses the next node
            mark = self.ask("write", node, _MARK, self._marker_count)
            self._deliver_until(mark.poll, self.ask_again_s)
            self._last_entries_at_s = max(self._last_entries_at_s, time.monotonic())

            if mark.outcome is Outcome.OK and self._deliver_until(self._is_calm, self.ask_again_s):
                # Held messages normally reveal the leader. Correct that if none are held, or if it is outdated.
                leader = self._cluster.find_leader()
                holds_no_messages = self.why_not is not None
                if leader is not None and (holds_no_messages or leader.node != self.start.leader):
                    self.start = Start(leader.node, leader.term, self.start.index)
                return
        raise RaftmonError(
            f"no write was acknowledged within {_CONVERGE_S:g} s, or the nodes never finished replicating it"
        )

    def _is_calm(self) -> bool:
        return time.monotonic() - self._last_entries_at_s > _CALM_S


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
        text = format_scenario(schedule, sentence, subject, "Written by raftmon step.", target.parent)

        try:
            write_whole(target, text)
        except OSError as error:
            raise InputError(f"{target} cannot be written: {error.strerror}") from error
