"""Runs one program on a cluster, and returns what is wrong after it.

Compares the contents of the nodes after a program with each other, and with the possible states.
"""

from __future__ import annotations

import math
import threading
import time
from collections.abc import Collection, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import groupby

from raftmon.adapters.api_spec import Api, ApiObject, Cells, Observer, waits_until
from raftmon.driver.quantities import counted
from raftmon.driver.testing.server_features.api_findings import (
    SINGLE_CELL,
    Failure,
    FailureSignature,
    FindingKind,
    differences,
    short,
)
from raftmon.driver.tools.search.api.faults import ENDS_WELL, FAULTS, Nodes, apply_fault
from raftmon.driver.tools.search.api.objects import ProgramObject
from raftmon.driver.tools.search.api.program import FaultStep, Program, RequestStep
from raftmon.setup.plugins.user_code import with_place

LONGEST_S = 60.0
"""How long nodes are compared while their contents still change, or while one does not return them."""
_MAX_EXAMPLES = 3  # of cells that differ
_AGREED_S = 4.0
_FIRST_PAUSE_S = 0.02
_LONGEST_PAUSE_S = 1.0

View = Mapping[str, Cells | None] | str
"""The contents of all objects on one node, or why they could not be read."""


def disagreements(nodes: Nodes, objects: Sequence[ProgramObject], hurried_s: float | None) -> list[Failure]:
    """Poll the nodes' contents until they are right, or else return the failures that persist.

    A replica may merely lag. So a failure counts only if the object's contents have not changed for ``Api.patience_s``.
    A healthy node has ``LONGEST_S`` to respond at all. ``hurried_s`` replaces both limits.
    """
    began = time.monotonic()
    patience_s = nodes.api.patience_s if hurried_s is None else hurried_s
    object_names = [program_object.name for program_object in objects]
    changed_at = dict.fromkeys(object_names, began)
    last_contents: dict[str, object] = {}
    pause_s = _FIRST_PAUSE_S

    while True:
        # A node's view has its contents by object, or is an error message.
        responses = nodes.each(lambda node: _read_contents(nodes, node, object_names))
        views = dict(zip(nodes.names, responses, strict=True))
        now = time.monotonic()
        for name in object_names:
            contents = [view if isinstance(view, str) else view.get(name) for view in views.values()]
            if contents != last_contents.get(name):
                last_contents[name] = contents
                changed_at[name] = now

        node_is_late = any(isinstance(view, str) and nodes.is_healthy(node) for node, view in views.items())
        may_resolve = node_is_late and hurried_s is None
        lasting = []
        for program_object in objects:
            failure = _check_object(program_object, views, nodes.api.compared)
            if failure is None:
                continue
            unchanged_s = now - changed_at[program_object.name]
            if unchanged_s > _time_to_resolve(failure.kind, patience_s):
                lasting.append(replace(failure, text=f"{failure.text}, unchanged for {unchanged_s:.0f} s"))
            else:
                may_resolve = True

        if not may_resolve or now - began > LONGEST_S:
            return lasting
        time.sleep(pause_s)
        pause_s = min(_LONGEST_PAUSE_S, pause_s * 2)


def _time_to_resolve(kind: FindingKind, patience_s: float) -> float:
    """Return how long to wait for a failure to disappear. If all nodes agree, their contents will hardly change."""
    if kind in (FindingKind.DIFFER, FindingKind.SILENT):
        return patience_s
    return min(patience_s, _AGREED_S)


def _read_contents(nodes: Nodes, name: str, names: Sequence[str]) -> View:
    try:
        return nodes.api.contents(nodes.host(name), names)
    except Exception as error:
        return short(with_place(error))


def _check_object(target: ProgramObject, views: Mapping[str, View], compared: Collection[str] | None) -> Failure | None:
    """Compare an object's replicas with each other and with the model. Return the first failure, or None.

    ``views`` has each node's contents. ``compared`` are the cells that all replicas share, or None for all cells.
    """
    replicas: dict[str, Cells] = {}
    for node, view in views.items():
        if isinstance(view, str):
            return Failure(FindingKind.SILENT, f"{node} does not return its contents: {view}", target.number)
        if (cells := view.get(target.name)) is not None:
            replicas[node] = cells

    if not replicas:
        # That is right only if the model allows the object to be empty.
        may_be_empty = target.states.modelled and target.states.wrong({}, time.time()) is None
        return None if may_be_empty else Failure(FindingKind.GONE, f"no node has {target.name} any more", target.number)

    fullest = max(replicas, key=lambda node: len(replicas[node]))
    shared = {node: _select_cells(cells, compared) for node, cells in replicas.items()}
    for node in replicas:
        if shared[node] != shared[fullest]:
            difference = _describe_difference(fullest, shared[fullest], node, shared[node], target.api)
            return replace(difference, object=target.number)

    # The shared cells are equal. So one replica represents all, unless replicas have further cells.
    nodes_to_check = [node for node in replicas if len(replicas[node]) > len(shared[node])] or [fullest]
    for node in nodes_to_check:
        values = {cell: value for cell, (value, _metadata) in replicas[node].items()}
        mismatch = target.states.wrong(values, time.time())
        if mismatch is not None:
            kind, text = mismatch
            return Failure(kind, f"on {node}, {text}" if len(nodes_to_check) > 1 else text, target.number)
    return None


def _select_cells(cells: Cells, names: Collection[str] | None) -> Cells:
    return {name: cell for name, cell in cells.items() if names is None or name in names}


def _describe_difference(left_node: str, left: Cells, right_node: str, right: Cells, api: Api) -> Failure:
    """Describe how two replicas differ: by the cells (keys) that one lacks, or else by examples of unequal cells."""
    unequal = sorted(cell for cell in {*left, *right} if left.get(cell) != right.get(cell))
    for node, cells in ((left_node, left), (right_node, right)):
        missing = [cell for cell in unequal if cell not in cells]
        if missing:
            text = f"{node} lacks {counted(len(missing), 'cell')} that another node has: {short(missing, 120)}"
            return Failure(FindingKind.DIFFER, text)

    # A cell is (value, metadata). Different values make better examples than different metadata.
    with_unequal_values = [cell for cell in unequal if left[cell][0] != right[cell][0]]
    examples = (with_unequal_values or unequal)[:_MAX_EXAMPLES]
    details = [detail for cell in examples for detail in differences(left[cell], right[cell], cell, api.name_part)]
    summary = "1 cell differs" if len(unequal) == 1 else f"{len(unequal)} cells differ"
    text = f"{summary} on {left_node} and {right_node}: {short('; '.join(details), 400)}"
    return Failure(FindingKind.DIFFER, text, detail=SINGLE_CELL if len(unequal) == 1 else "")


SERVES_S = 60.0
"""Within this time after the last fault, all nodes must serve again."""
_FIRST_ASK_S = 1.5
_ASK_S = 5.0


@dataclass(slots=True)
class ProgramResult:
    """The findings after a program, and a ``trace`` of what happened, one line each.

    Of ``objects`` objects, ``made`` existed until the end, and the model could check ``judged`` until the end.
    ``skipped`` has the indexes of the steps that were not begun, as time was over or the program ended early.
    """

    failures: list[Failure] = field(default_factory=list)
    trace: list[str] = field(default_factory=list)
    objects: int = 0
    made: int = 0
    judged: int = 0
    skipped: list[int] = field(default_factory=list)

    def failed_objects(self, signature: FailureSignature) -> set[int | None]:
        """Return the numbers of the objects with such a finding. None represents the whole cluster."""
        return {failure.object for failure in self.failures if signature.fits(failure)}


class ProgramRun:
    """One run of a program. ``name`` is the prefix of its objects' names, and unique on the cluster."""

    def __init__(self, program: Program, nodes: Nodes, name: str, patience_s: float | None = None) -> None:
        self._program = program
        self._nodes = nodes
        self._api = nodes.api
        self._name = name
        self._patience_s = patience_s
        self._waits_after_faults = program.calm
        nodes.other = program.other  # the release for upgrades
        nodes.alarmed = False  # an earlier program may have used this cluster

        self._began = time.monotonic()
        self._crashes: list[str] = []
        self._begun_step_ids: set[int] = set()  # the ids of steps, which may be equal
        self._lock = threading.Lock()
        self.result = ProgramResult(objects=len(program.objects) * program.copies)
        self._objects = [self._new_object(name, number) for number in range(self.result.objects)]

    def _new_object(self, name: str, number: int) -> ProgramObject:
        """Return the run's object with this number. Numbers beyond the program's own objects are copies of these."""
        shape = self._program.objects[number % len(self._program.objects)]
        target = ApiObject(f"{name}o{number}", shape, self._nodes.hosts, last=number == self.result.objects - 1)

        # A wary client leaves a node that is paused or cut off, and every second client is wary. If the program waits
        # after faults, so is the last one, so that the result does not depend on which node is the leader.
        wary = number % 2 == 1 or (target.last and self._waits_after_faults)
        return ProgramObject(self._nodes, target, number, self._add_failure, self._note, wary=wary)

    def play(self, steps_s: float = math.inf) -> ProgramResult:
        """Run the steps for at most ``steps_s``, heal and check the cluster. Then call ``clean`` or ``disconnect``."""
        with ThreadPoolExecutor(len(self._objects)) as pool:
            self._pool = pool
            self._observer = self._start_observer()
            list(pool.map(ProgramObject.create, self._objects))
            self._run_steps(steps_s)

            try:
                self._check_cluster()
            finally:
                if self._observer is not None:
                    self._observer.close()

        self.result.skipped = [
            index for index, step in enumerate(self._program.steps) if id(step) not in self._begun_step_ids
        ]
        return self.result

    def _run_steps(self, limit_s: float) -> None:
        """Alternate between requests and faults. A fault with ``during_s`` is deferred until the next requests run."""
        deferred: FaultStep | None = None
        for is_fault, steps in groupby(self._program.steps, lambda step: isinstance(step, FaultStep)):
            self._crashes += self._nodes.deaths()
            if self._crashes or self._nodes.alarmed:  # further requests would only time out
                break
            if time.monotonic() - self._began > limit_s:
                break

            if is_fault:
                faults = [step for step in steps if isinstance(step, FaultStep)]
                if faults[-1].during_s is not None:
                    deferred = faults.pop()
                for fault in faults:
                    self._inject(fault)
            else:
                self._send_requests([step for step in steps if isinstance(step, RequestStep)], deferred)
                deferred = None

        if deferred is not None:
            self._inject(deferred)

    def explain_missing_object(self) -> str | None:
        """Return why one of the objects may not exist, or None if all do."""
        reasons = (program_object.why_missing for program_object in self._objects)
        return next(filter(None, reasons), None)

    def clean(self) -> None:
        """Delete the objects, and close their clients."""
        with ThreadPoolExecutor(len(self._objects)) as pool:
            list(pool.map(ProgramObject.remove, self._objects))

    def disconnect(self) -> None:
        """Close the clients, but keep the objects."""
        for program_object in self._objects:
            program_object.disconnect()

    def _send_requests(self, steps: Sequence[RequestStep], during: FaultStep | None) -> None:
        """Let all clients send their requests. If ``during`` is given, this fault happens in the meantime."""
        futures = []
        for program_object in self._objects:
            original = program_object.number % len(self._program.objects)  # copies have the steps of their original
            own_steps = [step for step in steps if step.object == original]
            futures.append(self._pool.submit(program_object.play, own_steps))

        if during is not None:
            time.sleep(during.during_s or 0.0)
            self._inject(during)

        for future in futures:
            self._begun_step_ids.update(id(step) for step in future.result())

    def _start_observer(self) -> Observer | None:
        """Start watching the changes of this run's objects. Return None if the system has no observer, or it fails."""
        try:
            object_prefix = f"{self._name}o"
            return self._api.observe(self._nodes.hosts, object_prefix)
        except Exception as error:
            self._note(f"nothing is observed: {short(with_place(error))}")
            return None

    def _inject(self, fault: FaultStep) -> None:
        """Inject a fault, and add it to the trace. If the program asks for it, wait until all objects are served."""
        began = time.monotonic()
        self._begun_step_ids.add(id(fault))
        try:
            description = apply_fault(fault, self._nodes)
        except Exception as error:
            description = f"{fault.kind}: {short(with_place(error))}"
        self._note(f"* {description} ({time.monotonic() - began:.2f} s)")

        if fault.kind not in FAULTS:  # an operation, such as a compaction, disturbs no node
            return
        for program_object in self._objects:
            program_object.disturbed(healed=fault.kind in ENDS_WELL)

        if self._waits_after_faults:
            are_served = self._nodes.wait_for(partial(waits_until, self._serves_objects))
            if not are_served:
                self._waits_after_faults = False  # further waits would be in vain
                self._note("* some objects are not served in time")

    def _serves_objects(self) -> bool:
        """Whether all healthy nodes return the contents of all objects. Raises the errors of the API."""
        names = [program_object.name for program_object in self._objects if program_object.exists]
        hosts = [self._nodes.host(node) for node in self._nodes.names if self._nodes.is_healthy(node)]
        return all(self._api.contents(host, names) is not None for host in hosts)

    def _check_cluster(self) -> None:
        """Heal the cluster, and compare the contents of the nodes with each other and with the model."""
        self._crashes += self._nodes.deaths()
        self._nodes.heal()
        self._note("* healed")

        if self._await_recovery():
            time.sleep(self._api.settles_s)
            self._check_data()
        for line in self._nodes.read_alarming_lines():
            self._add_failure(Failure(FindingKind.LOGGED, line))

        # Count the objects that still exist, and those that the model could check until the end.
        self.result.made = sum(program_object.exists for program_object in self._objects)
        self.result.judged = sum(program_object.states.judged for program_object in self._objects)

    def _check_data(self) -> None:
        """Check the nodes' contents, and if these are right, the events that the observer has watched."""
        self.disconnect()
        existing = [program_object for program_object in self._objects if program_object.exists]
        for failure in disagreements(self._nodes, existing, self._patience_s):
            self._add_failure(failure)
        for text in self._nodes.deaths():  # reading the contents may have crashed a node
            self._add_failure(Failure(FindingKind.ENDED, text))

        data_is_right = all(failure.kind.harmless for failure in self.result.failures)
        if self._observer is not None and data_is_right:
            for text in self._observer.wrong():
                self._add_failure(Failure.from_observer(text))

    def _await_recovery(self) -> bool:
        """Whether all nodes serve again in time, without a crash or an alarm. Otherwise, add the findings."""
        nodes = self._nodes
        deadline = time.monotonic() + SERVES_S
        probe_timeout_s = _FIRST_ASK_S

        while True:
            ready = nodes.each(partial(nodes.ready, timeout_s=probe_timeout_s))
            silent = [name for name, serves in zip(nodes.names, ready, strict=True) if not serves]
            self._crashes += nodes.deaths()
            alarms = [] if self._crashes else nodes.alarms()  # without a leader, nodes may not return them
            if not silent or self._crashes or alarms or time.monotonic() > deadline:
                break
            probe_timeout_s = _ASK_S

        for text in self._crashes:
            self._add_failure(Failure(FindingKind.ENDED, text))
        for text in alarms:
            self._add_failure(Failure(FindingKind.ALARM, text))
        if silent and not self._crashes and not alarms:
            text = f"{', '.join(silent)} did not serve {SERVES_S:.0f} s after the last fault"
            self._add_failure(Failure(FindingKind.SILENT, text))
        return not (silent or self._crashes or alarms)

    def _add_failure(self, failure: Failure) -> None:
        self.result.failures.append(failure)
        self._note(f"FOUND {failure}")

    def _note(self, text: str) -> None:
        with self._lock:
            self.result.trace.append(f"{time.monotonic() - self._began:7.2f} {text}")
