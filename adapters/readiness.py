"""Starts the nodes of a new cluster, and asks an adapter whether they are ready."""

from __future__ import annotations

import math
import threading
import time
from collections.abc import Callable, Sequence
from concurrent.futures import Future, wait

from raftmon.adapters.base import Adapter
from raftmon.adapters.capabilities import Joinable
from raftmon.adapters.polling import ask_until, why_not_yet
from raftmon.setup.plugins.user_code import with_place
from raftmon.setup.process.limits import START_S
from raftmon.setup.topology import Host, Topology
from raftmon.setup.util.waiting import attempt

WAIT_LONGER = "if it only needs longer, give --start-timeout"
_POLL_S = 0.1
_HANGS = "ready does not return: give its client a time-out, timeout_s"


class Readiness:
    """Calls ``Adapter.ready``. An unexpected exception means no, and the last one is reported if the node never becomes
    ready.
    """

    def __init__(self, adapter: Adapter, topology: Topology) -> None:
        self._adapter = adapter
        self._topology = topology
        self._last_errors: dict[str, str] = {}

    def ask(self, node: Host, timeout_s: float, most_s: float = math.inf) -> bool:
        """Whether ``node`` is ready within ``timeout_s``. False if ``Adapter.ready`` takes longer than ``most_s``."""
        self._last_errors.pop(node.name, None)
        future: Future[tuple[bool, Exception | None]] = Future()

        def call_adapter() -> None:
            try:
                serves = self._adapter.ready(node, self._topology, timeout_s)
                future.set_result((serves, why_not_yet()))
            except BaseException as error:
                future.set_exception(error)

        if most_s == math.inf:
            call_adapter()
        else:  # a client library without time-outs may never return, and no thread can be stopped
            threading.Thread(target=call_adapter, name=f"ready-{node.name}", daemon=True).start()
            if not wait([future], most_s).done:
                self._last_errors[node.name] = _HANGS
                return False

        # Keep the reason for a no: what ``ready`` raised, or else the last error of its own retries.
        result, raised = attempt(future.result)
        serves, error = (False, raised) if result is None else result
        if not serves and error is not None:
            self._last_errors[node.name] = f"ready raised {with_place(error)}"
        return serves

    def advice(self, node: Host, cause: str = "") -> str:
        """Return the end of "was not ready": what ``ready`` raised, and ``cause`` or the advice to wait longer."""
        raised = f" ({self._last_errors[node.name]})" if node.name in self._last_errors else ""
        return f"{raised}: {cause or WAIT_LONGER}"


def start_in_turn(
    adapter: object,
    nodes: Sequence[Host],
    start: Callable[[Host], None],
    timeout_s: float = START_S,
    check: Callable[[Host], None] = lambda _node: None,
    say: Callable[[str], None] = lambda _text: None,
) -> None:
    """Call ``start`` for each node of a new cluster.

    With the capability Joinable, each node is started once the previous one answers its peers. A node may take an equal
    share of the rest of ``timeout_s``. Then the next one is started anyway, and ``say`` gets a message. ``check`` is
    called with the node that is waited for, and may raise.
    """
    deadline_s = time.monotonic() + timeout_s
    for index, node in enumerate(nodes):
        start(node)
        if isinstance(adapter, Joinable) and node is not nodes[-1]:
            # The remaining nodes share the remaining time equally.
            share_s = max(0.0, deadline_s - time.monotonic()) / (len(nodes) - index)
            if not _wait_until_joinable(adapter, node, share_s, check):
                say(f"{node.name} did not answer its peers in {share_s:.0f} s; {nodes[index + 1].name} is started now")


def _wait_until_joinable(adapter: Joinable, node: Host, timeout_s: float, check: Callable[[Host], None]) -> bool:
    """Return whether ``joinable`` was true in time. Meanwhile, ``check`` is called, and may raise."""
    future: Future[bool] = Future()

    def call_adapter(left_s: float) -> bool:
        future.set_result(adapter.joinable(node, left_s))
        return True  # only an exception is retried

    def retry_until_it_returns() -> None:
        try:
            if not ask_until(call_adapter, timeout_s, _POLL_S):
                future.set_result(False)
        except Exception as error:
            future.set_exception(error)

    # The adapter blocks, so it runs in a thread while this one calls ``check``.
    threading.Thread(target=retry_until_it_returns, name=f"joinable-{node.name}", daemon=True).start()
    while not wait([future], _POLL_S).done:
        check(node)
    return future.result()
