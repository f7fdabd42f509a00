"""Calls that wait for a frozen cluster: the requests of clients, and changes of its members."""

from __future__ import annotations

import contextlib
import contextvars
import functools
from collections.abc import Callable
from typing import Any, TypeVar

from raftmon.driver.analysis.messages.formatting import shorten
from raftmon.driver.escaping import neutral
from raftmon.driver.run.faults.membership import JOIN_S
from raftmon.driver.testing.cluster_fixture import TestCluster
from raftmon.driver.testing.frozen.cluster import FrozenCluster
from raftmon.driver.testing.frozen.journal import Outcome
from raftmon.driver.testing.hosts import resolve_host
from raftmon.driver.testing.members_fixture import TestMembers
from raftmon.driver.testing.outcomes import NotSetUp
from raftmon.driver.testing.steering.pending import Pending

T = TypeVar("T")

MAX_DELIVERIES = 10_000
_MAX_POLLS = 60  # a call may sleep between two of its requests
_SHOWN_CHARACTERS = 32
_POLL_S = 0.05
_REQUESTS = ("read", "write", "cas", "acquire", "release")


class BlockingCalls:
    """Runs each call on a thread of its own, while the test's thread takes steps. After the thaw it only calls."""

    def __init__(self, cluster: FrozenCluster) -> None:
        self.is_frozen = True
        self._cluster = cluster

    @property
    def takes_steps(self) -> bool:
        """Whether the caller must take the steps for its own call. For a call in ``raft.begin``, the test does."""
        return self.is_frozen and self._cluster.is_own_thread

    def begin(self, start: Callable[[], T]) -> T:
        """Return ``start()``, which starts a thread, once the nodes have reacted to that thread's request."""
        with self._cluster.step() if self.takes_steps else contextlib.nullcontext():
            return start()

    def run(self, call: Callable[[], T], what: str, *, delivers: bool = True) -> T:
        """Return ``call()``, and deliver all messages meanwhile. Raises NotSetUp if it then still waits."""
        if not self.takes_steps:
            return call()

        pending = self.begin(lambda: Pending(functools.partial(contextvars.copy_context().run, call)))
        polls = 0
        while True:
            if delivers and self.deliver_all():
                polls = 0
            if pending.ended_ns:
                break
            if polls == _MAX_POLLS:
                advice = "the node may need a leader, a quorum or a tick" if delivers else "the node may need messages"
                raise NotSetUp(f"{what} does not return while the cluster is frozen: {advice}")
            polls += 1
            pending.succeeded(_POLL_S)
            self._cluster.observe()

        if pending.error is not None:
            raise pending.error
        result: T = pending.result
        return result

    def deliver_all(self) -> int:
        """Deliver messages until none is in flight, and return their number."""
        in_flight = self._cluster.journal.in_flight
        for count in range(MAX_DELIVERIES):
            if not in_flight:
                return count
            self._cluster.move(in_flight[0], Outcome.DELIVERED)
        raise NotSetUp(f"the nodes still answer each other after {MAX_DELIVERIES:,} messages")

    def adopt_client(self, client: object, node: str) -> None:
        """See ``FrozenMode``. The requests and their results are in the transcript."""
        for name in _REQUESTS:
            with contextlib.suppress(AttributeError):  # it lacks the method, or has slots
                setattr(client, name, functools.partial(self._request, node, name, getattr(client, name)))

    def _request(self, node: str, name: str, method: Callable[..., Any], *arguments: Any, **keywords: Any) -> Any:
        if not self.is_frozen:
            return method(*arguments, **keywords)
        subject = ("=" if name == "write" else " ").join(map(_abbreviate, arguments))

        def request() -> Any:
            self._cluster.add_note(node, f"is asked to {name} {subject}", is_cause=True)
            result = method(*arguments, **keywords)  # an error is not noted, because it may be a timeout in real time
            answer = f"reads {subject}={_abbreviate(result)}" if name == "read" else f"acknowledges {subject}"
            self._cluster.add_note(node, answer)
            return result

        return self.run(request, f"the {name} through {node}")


def _abbreviate(value: object) -> str:
    return neutral(shorten(" ".join(str(value).splitlines()), _SHOWN_CHARACTERS))


class FrozenMembers(TestMembers):
    """``raft.members`` of a frozen test. Each change delivers all messages, before and after its request."""

    def __init__(self, cluster: TestCluster, calls: BlockingCalls) -> None:
        super().__init__(cluster)
        self._calls = calls

    def names(self, but: str = "") -> list[str]:
        return self._calls.run(functools.partial(super().names, but), "members.names", delivers=False)

    def roles(self) -> dict[str, str]:
        return self._calls.run(super().roles, "members.roles", delivers=False)

    def add(self, node: str, *, learner: bool = False, start: bool = True) -> None:
        node = resolve_host(self._cluster, "members.add", node)
        # The node starts in a step of its own, because it would race with the messages about it.
        starts_later = start and self._calls.takes_steps
        self._run(functools.partial(super().add, node, learner=learner, start=start and not starts_later), "add")
        if starts_later:
            self._cluster.inner.start(node)
            self._calls.deliver_all()

    def promote(self, node: str, timeout_s: float = JOIN_S) -> None:
        self._run(functools.partial(super().promote, node, timeout_s), "promote")

    def remove(self, node: str) -> None:
        self._run(functools.partial(super().remove, node), "remove")

    def _run(self, change: Callable[[], None], name: str) -> None:
        if self._calls.takes_steps:
            self._calls.deliver_all()
        self._calls.run(change, f"members.{name}")
