"""The one way to inject a fault and to record it. Schedules, steps and fixtures only decide when.

A schedule, a test and a search all start faults and heal them. The obvious way is that each calls the fault's ``start``
and ``stop`` itself. But there is more to do: the fault needs an id for its acts, it must not revive a node that another
fault keeps dead, its receipt must be taken before its heal, and its record and its events must agree. With a copy of
these duties in each caller, the same fault is recorded in three ways.

So a caller asks the cluster's ``FaultInjector`` for an ``Injection``, and calls its ``start`` and its ``heal``.
"""

from __future__ import annotations

import functools
import inspect
import time
from collections.abc import Callable
from random import Random
from typing import Any, cast

from raftmon.driver.run.cluster.acts import acting_for, make_fault_id
from raftmon.driver.run.cluster.holds import Holder
from raftmon.driver.run.faults.base import Effect, Fault, Receipt, Target, receipt_of, started
from raftmon.driver.run.faults.holding_target import HoldingTarget
from raftmon.driver.run.faults.links import Intermittent
from raftmon.driver.run.faults.registry import STEP_FAULTS
from raftmon.driver.storage.fault_record import FaultOwner, FaultRecord, ReceiptRow
from raftmon.setup.util import events
from raftmon.setup.util.numeric_order import sort_numerically


class FaultInjector:
    """Injects faults into one cluster. Several threads may use it, each for its own faults.

    ``records`` has the faults that have taken effect, without the steps. ``on_change`` gets the sentence of each event.
    Faults that ``have_threads`` can wait for each other.
    """

    def __init__(
        self, cluster: Target, on_change: Callable[[str], None] = lambda _text: None, *, have_threads: bool = False
    ) -> None:
        self.cluster = cluster
        self.log = cluster.log
        self.records: list[FaultRecord] = []
        self.have_threads = have_threads
        self._on_change = on_change
        self._random = Random(0)
        self._lasting_steps: dict[tuple[str, str], Injection] = {}

    def prepare(self, fault: Fault, record: FaultRecord) -> Injection:
        """Return the injection of a fault, which has not started yet. It fills in the ``record``."""
        return Injection(self, fault, record)

    def report(self, event: events.FaultEvent) -> None:
        """Log an event of a fault, and show it."""
        self.log.record(event)
        self._on_change(event.sentence)

    def inject(self, word: str, subject: str, **options: Any) -> Receipt:
        """Inject a step that is complete at once, such as ``kill``, and return its receipt. Raises Unavailable.

        A ``word`` is a key of ``STEP_FAULTS``. A ``subject`` is a host, or for ``cut`` a name for the links.
        """
        return self._log_receipt(self._start_step(word, subject, options))

    def begin(self, word: str, subject: str, **options: Any) -> None:
        """Inject a step that lasts until ``heal``, such as ``pause``. Raises Unavailable."""
        self._lasting_steps[word, subject] = self._start_step(word, subject, options)

    def heal(self, word: str, subject: str) -> Receipt | None:
        """End a step, and return its receipt. Return None if the step is not in force."""
        step = self._lasting_steps.pop((word, subject), None)
        if step is None:
            return None

        receipt = self._log_receipt(step)
        step.heal()
        return receipt

    def revive(self, node: str) -> None:
        """Start a node that a step has ended, unless a fault keeps it dead. A pause that is in force goes on."""
        holder = Holder(make_fault_id(), is_step=True)
        with acting_for(holder.fault_id):
            HoldingTarget(self.cluster, holder).start(node)

    def _start_step(self, word: str, subject: str, options: dict[str, Any]) -> Injection:
        fault = STEP_FAULTS[word](word, subject, **options)
        step = self.prepare(fault, FaultRecord(f"{word} {subject}", owner=FaultOwner.STEP))
        step.start(self._random)
        return step

    def _log_receipt(self, step: Injection) -> Receipt:
        receipt = step.take_receipt()
        self.log.record(
            events.StepReceipt(
                step=step.record.name, fault_id=step.record.id, receipt=receipt.verdict, shown_by=receipt.sentence
            )
        )
        return receipt


class Injection:
    """One fault, from its start to its heal. ``effect`` is None until its start has returned.

    A step has no end of its own: a later step, or the test, starts its node again. So its signal or its rule is its
    only event, and its hold on a node outlasts its heal.
    """

    def __init__(self, injector: FaultInjector, fault: Fault, record: FaultRecord) -> None:
        self.fault = fault
        self.record = record
        self.effect: Effect | None = None
        self.receipt: Receipt | None = None
        record.id = record.id or make_fault_id()
        self._injector = injector
        self._is_step = record.owner is FaultOwner.STEP
        self._holder = Holder(record.id, is_step=self._is_step, has_thread=injector.have_threads)
        holding = cast(Target, HoldingTarget(injector.cluster, self._holder))
        self._target = cast(Target, _NamingTarget(holding, record.id))

    def start(self, random: Random, watch: Callable[[Target], Target] = lambda target: target) -> Effect:
        """Start the fault, and return its effect. Raises what the fault raises, and must be healed even then.

        ``watch`` may wrap the cluster that the fault sees during its start.
        """
        record = self.record
        record.requested_ns = time.monotonic_ns()
        effect = self.effect = started(self.fault, watch(self._target), random)
        record.completed_ns = time.monotonic_ns()
        record.in_force_ns = effect.began_ns or record.completed_ns
        if record.triggered_ns is not None:
            record.reaction_ms = (record.in_force_ns - record.triggered_ns) / 1e6

        record.did = effect.sentence
        record.nodes = tuple(effect.nodes)
        record.links = tuple(sort_numerically(map(str, effect.links)))
        record.mechanisms = frozenset(map(str, effect.mechanisms))
        record.at_sender = effect.at_sender
        record.wait_ns = getattr(self.fault, "disk_wait_ns", 0)
        if not self._is_step:
            self._injector.records.append(record)
            self._injector.report(_describe_start(record, effect))
        return effect

    def take_receipt(self) -> Receipt:
        """Return the fault's receipt, and record it. Call this before the heal, which removes the evidence."""
        receipt = self.receipt = receipt_of(self.fault, self._injector.cluster)
        self.record.receipt = ReceiptRow(*receipt)
        self.record.met_nothing = receipt.met_nothing
        return receipt

    def find_early_end_ns(self) -> int | None:
        """Return when the user ended the fault by removing its rules, or None."""
        find = getattr(self.fault, "find_early_end_ns", None)
        return find(self._target) if find else None

    def heal(self, unrecorded_receipt: Receipt | None = None) -> None:
        """Heal the fault, and record its end if it had begun. Raises what the fault raises.

        An ``unrecorded_receipt`` appears only in the events, and so does not count for the verdict.
        """
        record = self.record
        try:
            early_end_ns = self.find_early_end_ns()
            self.fault.stop(self._target)
        finally:
            if not self._is_step:
                self._injector.cluster.holds.forget(self._holder)
            if isinstance(self.fault, Intermittent):
                record.in_force = tuple(self.fault.periods)
        if self.effect is None:
            return

        record.ended_early = early_end_ns is not None
        record.stop_ns = early_end_ns or time.monotonic_ns()
        if not self._is_step:
            self._injector.report(_describe_heal(record, self.receipt or unrecorded_receipt))


class _NamingTarget:
    """The cluster as seen by one fault. All that the fault does through it carries its id, on whichever thread."""

    def __init__(self, cluster: Target, fault_id: str) -> None:
        self._cluster = cluster
        self._fault_id = fault_id

    def __getattr__(self, name: str) -> Any:
        member = getattr(self._cluster, name)
        if not inspect.ismethod(member):
            return member

        @functools.wraps(member)
        def call(*arguments: Any, **options: Any) -> Any:
            with acting_for(self._fault_id):
                return member(*arguments, **options)

        return call


def _describe_start(record: FaultRecord, effect: Effect) -> events.FaultStarted:
    return events.FaultStarted(
        time_ns=record.start_ns,
        fault=record.name,
        fault_id=record.id,
        owner="test" if record.owner is FaultOwner.TEST else "plan",
        sentence=effect.sentence,
        effect=effect.sentence,
        nodes=list(record.nodes),
        links=list(record.links),
        mechanisms=sorted(record.mechanisms),
        hard=record.hard,
        wait_ns=record.wait_ns,
        lost_data=dict(effect.lost_data),
        changes_members=effect.changes_members,
        leader_witness=record.leader_witness,
        reaction_ms=record.reaction_ms,
    )


def _describe_heal(record: FaultRecord, receipt: Receipt | None) -> events.FaultHealed:
    assert record.stop_ns is not None
    ending = "ended early, when its rules were removed" if record.ended_early else "healed"
    return events.FaultHealed(
        time_ns=record.stop_ns,
        fault=record.name,
        fault_id=record.id,
        sentence=f"{record.name} {ending}",
        receipt=receipt.verdict if receipt else None,
        shown_by=receipt.sentence if receipt else None,
    )
