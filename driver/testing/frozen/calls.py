"""Calls that wait for a frozen cluster: the requests of clients, and changes of its members."""

from __future__ import annotations

import contextlib
import contextvars
import functools
import inspect
from collections.abc import Callable, Sequence
from typing import Any, TypeVar

from raftmon.driver.analysis.messages.formatting import shorten
from raftmon.driver.escaping import neutral
from raftmon.driver.run.faults.membership import JOIN_S
from raftmon.driver.testing.fixtures.cluster_fixture import FROZEN_TIMEOUT_S, TestCluster
from raftmon.driver.testing.fixtures.hosts import resolve_host
from raftmon.driver.testing.fixtures.members_fixture import TestMembers
from raftmon.driver.testing.frozen.cluster import FrozenCluster
from raftmon.driver.testing.outcomes import NotSetUp
from raftmon.driver.testing.steering.pending import Pending

T = TypeVar("T")

_MAX_POLLS = 60  # a call may sleep between two of its requests
_SHOWN_CHARACTERS = 32
_POLL_S = 0.05
_PLAIN_REQUESTS = ("read", "write", "cas", "acquire", "release")
_LOCAL_METHODS = ("close", "stay_at_node", "confirm_writes")
_is_requesting = contextvars.ContextVar("is_requesting", default=False)


class BlockingCalls:
    """Runs each call on a thread of its own, while the test's thread takes steps. After the thaw it only calls."""

    def __init__(self, cluster: FrozenCluster) -> None:
        self.is_frozen = True
        self.cluster = cluster

    @property
    def takes_steps(self) -> bool:
        """Whether the caller must take the steps for its own call. For a call in ``raft.begin``, the test does."""
        return self.is_frozen and self.cluster.is_own_thread

    def begin(self, start: Callable[[], T]) -> T:
        """Return ``start()``, which starts a thread, once the nodes have reacted to that thread's request."""
        with self.cluster.step() if self.takes_steps else contextlib.nullcontext():
            return start()

    def run(self, call: Callable[[], T], what: str, *, delivers: bool = True) -> T:
        """Return ``call()``, and deliver all messages meanwhile. Raises NotSetUp if it then still waits."""
        if not self.takes_steps:
            return call()

        pending = self.begin(lambda: Pending(functools.partial(contextvars.copy_context().run, call)))
        polls = 0
        while True:
            if delivers and self.cluster.stabilize():
                polls = 0
            if pending.ended_ns:
                break
            if polls == _MAX_POLLS:
                advice = "the node may need a leader, a quorum or a tick" if delivers else "the node may need messages"
                raise NotSetUp(f"{what} does not return while the cluster is frozen: {advice}")
            polls += 1
            pending.succeeded(_POLL_S)
            self.cluster.observe()

        if pending.error is not None:
            raise pending.error
        result: T = pending.result
        return result

    def adopt_client(self, client: object, node: str) -> None:
        """See ``FrozenMode``. The requests and their results are in the transcript."""
        for name in _list_requests(client):
            with contextlib.suppress(AttributeError):  # it lacks the method, or has slots
                setattr(client, name, self._wrap(getattr(client, name), name, node))

    def _wrap(self, method: Callable[..., Any], name: str, node: str) -> Callable[..., Any]:
        @functools.wraps(method)
        def call(*arguments: Any, **keywords: Any) -> Any:
            request = functools.partial(method, *arguments, **keywords)
            if not self.is_frozen or _is_requesting.get():  # a client may implement one request by others
                return request()
            values = inspect.signature(method).bind(*arguments, **keywords).args if keywords else arguments
            noted = functools.partial(self._request, request, name, node, _format_subject(name, values))
            return self.run(noted, f"the {name} through {node}", delivers=name != "read_local")

        return call

    def _request(self, request: Callable[[], T], name: str, node: str, subject: str) -> T:
        task = f"{name} {subject}".rstrip()
        self.cluster.add_note(node, f"is asked to {task}", is_cause=True)
        token = _is_requesting.set(True)
        try:
            result = request()  # an error is not noted, because it may be a timeout in real time
        finally:
            _is_requesting.reset(token)

        if name in ("read", "read_local"):
            self.cluster.add_note(node, f"reads {subject}={_abbreviate(result)}")
        else:
            self.cluster.add_note(node, f"acknowledges {subject if name in _PLAIN_REQUESTS else task}")
        return result


def _list_requests(client: object) -> set[str]:
    """Return the names of a client's methods that wait for a response. A watch has a duration of its own."""
    methods = inspect.getmembers(type(client), inspect.isfunction)
    public = {name for name, method in methods if not name.startswith("_") and not inspect.isgeneratorfunction(method)}
    return public.union(_PLAIN_REQUESTS).difference(_LOCAL_METHODS)


def _format_subject(name: str, arguments: Sequence[object]) -> str:
    """Return a request's arguments for the transcript. Most show only their key, because an id may be random."""
    if name not in _PLAIN_REQUESTS:
        arguments = [key for key in arguments[:1] if isinstance(key, str)]
    return ("=" if name == "write" else " ").join(map(_abbreviate, arguments))


def _abbreviate(value: object) -> str:
    return neutral(shorten(" ".join(str(value).splitlines()), _SHOWN_CHARACTERS))


class FrozenMembers(TestMembers):
    """``raft.members`` of a frozen test. Each change delivers all messages, before and after its request."""

    def __init__(self, cluster: TestCluster, calls: BlockingCalls, leaving: set[str]) -> None:
        super().__init__(cluster)
        self._leaving = leaving
        self._calls = calls

    @property
    def _request_s(self) -> float:
        return FROZEN_TIMEOUT_S if self._calls.is_frozen else super()._request_s

    @property
    def _repeats_changes(self) -> bool:
        return not self._calls.is_frozen  # real time would decide how many entries the log gets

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
            self._calls.cluster.stabilize()

    def promote(self, node: str, timeout_s: float = JOIN_S) -> None:
        self._run(functools.partial(super().promote, node, timeout_s), "promote")

    def remove(self, node: str) -> None:
        node = resolve_host(self._cluster, "members.remove", node)
        self._leaving.add(node)
        self._run(functools.partial(super().remove, node), "remove")

    def _run(self, change: Callable[[], None], name: str) -> None:
        if self._calls.takes_steps:
            self._calls.cluster.stabilize()
        self._calls.run(change, f"members.{name}")
