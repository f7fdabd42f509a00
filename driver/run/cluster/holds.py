"""The one record of who keeps each host of a cluster dead or paused.

Faults overlap, and come from schedules, tests and scenarios alike. A fault that ends must not end what another one does
to the same node, so a node runs again only when its last holder has released it (``faults/holding_target.py``).
A direct order, such as a test's ``cluster.start``, ends all holds of its node.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from dataclasses import dataclass

STEPS = "steps"
"""The name under which all steps hold a node, because any later step may end what an earlier one began."""


@dataclass(frozen=True, slots=True)
class Holder:
    """A fault, or a step such as ``cluster.kill``. One that ``has_thread`` ends while others wait for it."""

    fault_id: str
    is_step: bool = False
    has_thread: bool = False

    @property
    def name(self) -> str:
        """The holder's key in the record."""
        return STEPS if self.is_step else self.fault_id


class NodeHolds:
    """The hosts that the driver has left ``dead`` or ``paused``, each with its holders by name. ``changed`` guards all.

    A host has no holder if a direct order has halted it, or if its fault has ended without releasing it.
    ``deferred_starts`` has what faults wanted to start a dead node with, such as an empty disk or another release.
    The monitor itself ends a rule's timed pause, so ``report_pause`` tells it whether the driver keeps a host paused.
    """

    def __init__(
        self,
        is_paused_by_rule: Callable[[str], bool] = lambda _host: False,
        report_pause: Callable[[str, bool], None] = lambda _host, _is_kept: None,
    ) -> None:
        self._is_paused_by_rule = is_paused_by_rule
        self._report_pause = report_pause
        self._kept_paused: set[str] = set()  # as last reported
        self.dead: dict[str, dict[str, Holder]] = {}
        self.paused: dict[str, dict[str, Holder]] = {}
        self.deferred_starts: dict[str, list[Callable[[], None]]] = {}
        self.changed = threading.Condition()

    def note_dead(self, node: str, holder: Holder | None = None) -> None:
        """Record that a node is being killed or stopped."""
        self._add(self.dead, node, holder)

    def note_paused(self, host: str, holder: Holder | None = None) -> None:
        """Record that a host is about to be paused."""
        with self.changed:
            self._add(self.paused, host, holder)
            self._keep_paused(host, is_kept=True)

    def _keep_paused(self, host: str, *, is_kept: bool) -> None:
        if is_kept != (host in self._kept_paused):
            self._kept_paused ^= {host}
            self._report_pause(host, is_kept)

    def _add(self, holds: dict[str, dict[str, Holder]], host: str, holder: Holder | None) -> None:
        with self.changed:
            holders = holds.setdefault(host, {})
            if holder is not None:
                holders[holder.name] = holder

    def note_started(self, node: str, *, keeps_pause: bool) -> None:
        """Record that a dead node is about to get a new process."""
        with self.changed:
            self.dead.pop(node, None)
            self.deferred_starts.pop(node, None)
            if not (keeps_pause and self.paused.get(node)):
                self.note_resumed(node)
            self.changed.notify_all()

    def note_resumed(self, host: str) -> None:
        """Record that a host is about to continue."""
        with self.changed:
            self.paused.pop(host, None)
            self._keep_paused(host, is_kept=False)

    def release_pause(self, host: str, holder: Holder) -> bool:
        """End a holder's pause of a host. Return whether it may continue, because no other holder or rule pauses it."""
        with self.changed:
            holders = self.paused.get(host, {})
            holders.pop(holder.name, None)
            if holders:
                return False
            # In the other order, a rule's pause could end between the two calls, and the host would stay paused.
            self._keep_paused(host, is_kept=False)
            return not self._is_paused_by_rule(host)

    def is_paused_by_step(self, host: str) -> bool:
        """Whether a step keeps a host paused."""
        return STEPS in self.paused.get(host, ())

    def is_paused_only_by_rule(self, host: str) -> bool:
        """Whether a rule keeps a host paused, and no fault or step does."""
        return not self.paused.get(host) and self._is_paused_by_rule(host)

    def forget(self, holder: Holder) -> None:
        """End a holder's holds, and leave its hosts in whatever state they are."""
        with self.changed:
            for holders in (*self.dead.values(), *self.paused.values()):
                holders.pop(holder.name, None)
            self.changed.notify_all()
