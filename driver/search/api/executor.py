"""Runs one program on a cluster, and returns what is wrong after it.

Compares the contents of the nodes after a program with each other, and with the possible states.
"""

from __future__ import annotations

import math
import threading
import time
from collections.abc import Collection, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from functools import partial
from itertools import groupby
from typing import Any

from raftmon.adapters.api_spec import ApiObject, Cells, Observer, waits_until
from raftmon.driver.quantities import counted
from raftmon.driver.search.api.faults import ENDS_WELL, FAULTS, Nodes, apply_fault
from raftmon.driver.search.api.findings import FindingKind, Sign, Wrong, differences, short
from raftmon.driver.search.api.objects import ProgramObject
from raftmon.driver.search.api.program import FaultStep, Program, RequestStep

LONGEST_S = 60.0
"""How long nodes are compared while their contents still change, or while one does not return them."""
_AGREED_S = 4.0
_FIRST_PAUSE_S, _LONGEST_PAUSE_S = 0.02, 1.0

View = Mapping[str, Cells | None] | str
"""The contents of all objects on one node, or why they could not be read."""


def disagreements(nodes: Nodes, objects: Sequence[ProgramObject], hurried_s: float | None) -> list[Wrong]:
    """Return what is wrong with the nodes' contents and stays so for ``Api.patience_s``. Empty at once if nothing is.

    A node that runs has ``LONGEST_S`` to return its contents. ``hurried_s`` replaces both limits.
    """
    began, patience_s = time.monotonic(), nodes.api.patience_s if hurried_s is None else hurried_s
    since, before = dict.fromkeys((one.name for one in objects), began), dict[str, Any]()
    pause_s = _FIRST_PAUSE_S
    while True:
        views = dict(zip(nodes.names, nodes.each(lambda name: _view(nodes, name, list(since))), strict=True))
        now = time.monotonic()
        for name in since:
            held = [view if isinstance(view, str) else view.get(name) for view in views.values()]
            if held != before.get(name):
                before[name], since[name] = held, now
        wrong = [(found, now - since[one.name]) for one in objects for found in _wrong(one, views, nodes.api.compared)]
        slow = {FindingKind.DIFFER: patience_s, FindingKind.SILENT: patience_s}  # else all agree: nothing will change
        lasting = [(one, s) for one, s in wrong if s > slow.get(one.kind, min(patience_s, _AGREED_S))]
        late = hurried_s is None and any(isinstance(one, str) and nodes.sound(name) for name, one in views.items())
        if (len(lasting) == len(wrong) and not late) or now - began > LONGEST_S:  # changing contents may become equal
            return [Wrong(one.kind, f"{one.text}, unchanged for {s:.0f} s", one.object) for one, s in lasting]
        time.sleep(pause_s)
        pause_s = min(_LONGEST_PAUSE_S, pause_s * 2)


def _view(nodes: Nodes, name: str, names: Sequence[str]) -> View:
    try:
        return nodes.api.contents(nodes.host(name), names)
    except Exception as error:
        return f"{type(error).__name__}: {short(error)}"


def _wrong(one: ProgramObject, views: Mapping[str, View], compared: Collection[str] | None) -> Iterator[Wrong]:
    held: dict[str, Cells] = {}
    for name, view in views.items():
        if isinstance(view, str):
            yield Wrong(FindingKind.SILENT, f"{name} does not return its contents: {view}", one.number)
            return
        if (cells := view.get(one.name)) is not None:
            held[name] = cells
    if not held:
        if not one.states.modelled or one.states.wrong({}, time.time()) is not None:
            yield Wrong(FindingKind.GONE, f"no node has {one.name} any more", one.number)
        return
    first = max(held, key=lambda name: len(held[name]))
    for name in held:
        both = (held[of].items() for of in (first, name))
        mine, theirs = ({cell: it for cell, it in of if compared is None or cell in compared} for of in both)
        if mine != theirs:
            yield Wrong(FindingKind.DIFFER, _difference(first, mine, name, theirs), one.number)
            return
    own = [name for name in held if compared is not None and held[name].keys() - {*compared}]
    for name in own or [first]:
        found = one.states.wrong({cell: value for cell, (value, _) in held[name].items()}, time.time())
        if found is not None:
            yield Wrong(found[0], f"on {name}, {found[1]}" if len(own) > 1 else found[1], one.number)
            return


def _difference(first: str, one: Cells, second: str, other: Cells) -> str:
    """Describe the differences between two nodes, if possible in values that the model knows."""
    cells = sorted(cell for cell in {*one, *other} if one.get(cell) != other.get(cell))
    lacking = {name: [cell for cell in cells if cell not in held] for name, held in ((first, one), (second, other))}
    for name, missing in lacking.items():
        if missing:
            return f"{name} lacks {counted(len(missing), 'cell')} that another node has: {short(missing, 120)}"
    plain = [cell for cell in cells if one[cell][0] != other[cell][0]]
    parts = [part for cell in (plain or cells)[:3] for part in differences(one[cell], other[cell], cell)]
    differ = "1 cell differs" if len(cells) == 1 else f"{len(cells)} cells differ"
    return f"{differ} on {first} and {second}: {short('; '.join(parts), 400)}"


SERVES_S = 60.0
"""Within this time after the last fault, all nodes must serve again."""
_FIRST_ASK_S, _ASK_S = 1.5, 5.0


@dataclass(slots=True)
class PlayedProgram:
    """The findings after a program, and a ``trace`` of what happened, one line each.

    Of ``objects`` objects, ``made`` existed until the end, and the model could check ``judged`` until the end.
    ``skipped`` has the indexes of the steps that were not begun, as time was over or the program ended early.
    """

    wrong: list[Wrong] = field(default_factory=list)
    trace: list[str] = field(default_factory=list)
    objects: int = 0
    made: int = 0
    judged: int = 0
    seconds: float = 0.0
    skipped: list[int] = field(default_factory=list)

    @classmethod
    def from_json(cls, value: Mapping[str, Any]) -> PlayedProgram:
        """Parse the result of another process, which used ``dataclasses.asdict``."""
        wrong = [Wrong(FindingKind(one["kind"]), one["text"], one["object"]) for one in value["wrong"]]
        return cls(**{**value, "wrong": wrong})

    def hit(self, sign: Sign) -> set[int | None]:
        """Return the numbers of the objects with such a finding. None represents the whole cluster."""
        return {one.object for one in self.wrong if sign.fits(one)}


class ProgramRun:
    """One run of a program. ``name`` is the prefix of its objects' names, and unique on the cluster."""

    def __init__(self, program: Program, nodes: Nodes, name: str, patience_s: float | None = None) -> None:
        self._program, self._nodes, self._api, self._name = program, nodes, nodes.api, name
        self._patience_s = patience_s
        nodes.other, nodes.alarmed = program.other, False
        self._calm = program.calm
        self._began = time.monotonic()
        self._died: list[str] = []
        self._begun: set[int] = set()  # the ids of steps, which may be equal
        self._lock = threading.Lock()
        self.played = PlayedProgram(objects=len(program.objects) * program.copies)
        self._objects = [self._object(name, number) for number in range(self.played.objects)]

    def _object(self, name: str, number: int) -> ProgramObject:
        def found(kind: FindingKind, text: str) -> None:
            self._found(Wrong(kind, text, number))

        shape = self._program.objects[number % len(self._program.objects)]
        target = ApiObject(f"{name}o{number}", shape, self._nodes.hosts, last=number == self.played.objects - 1)
        # Every second client stays at a node that is away. A calm program must not depend on which node leads.
        wary = bool(number % 2) or (target.last and self._calm)
        return ProgramObject(self._nodes, target, number, found, self._note, wary=wary)

    def play(self, steps_s: float = math.inf) -> PlayedProgram:
        """Run the steps for at most ``steps_s``, heal the cluster, and check it. Then call ``clean`` or ``leave``."""
        with ThreadPoolExecutor(len(self._objects)) as pool:
            self._pool = pool
            self._observer = self._observed()
            list(pool.map(ProgramObject.create, self._objects))
            during: FaultStep | None = None
            for is_fault, steps in groupby(self._program.steps, lambda step: isinstance(step, FaultStep)):
                self._died += self._nodes.deaths()
                if self._died or self._nodes.alarmed:  # what follows would only wait
                    break
                if time.monotonic() - self._began > steps_s:
                    break
                if not is_fault:
                    self._ask([step for step in steps if isinstance(step, RequestStep)], during)
                    during = None
                    continue
                for fault in steps:
                    assert isinstance(fault, FaultStep)
                    if during is not None:
                        self._fault(during)
                    during = fault if fault.during_s is not None else None
                    if during is None:
                        self._fault(fault)
            if during is not None:
                self._fault(during)
            try:
                self._judge()
            finally:
                if self._observer is not None:
                    self._observer.close()
        self.played.skipped = [at for at, step in enumerate(self._program.steps) if id(step) not in self._begun]
        self.played.seconds = time.monotonic() - self._began
        return self.played

    def clean(self) -> None:
        """Delete the objects, and close their clients."""
        with ThreadPoolExecutor(len(self._objects)) as pool:
            list(pool.map(ProgramObject.remove, self._objects))

    def leave(self) -> None:
        """Close the clients, but keep the objects."""
        for one in self._objects:
            one.leave()

    def _ask(self, steps: Sequence[RequestStep], during: FaultStep | None) -> None:
        """Let all clients send their requests. If ``during`` is given, this fault happens in the meantime."""
        indexes = len(self._program.objects)
        work = [
            self._pool.submit(one.play, [step for step in steps if step.object == one.number % indexes])
            for one in self._objects
        ]
        if during is not None:
            time.sleep(during.during_s or 0.0)
            self._fault(during)
        for one in work:
            self._begun.update(map(id, one.result()))

    def _observed(self) -> Observer | None:
        try:
            return self._api.observe(self._nodes.hosts, f"{self._name}o")
        except Exception as error:
            self._note(f"nothing is observed: {type(error).__name__}: {short(error)}")
            return None

    def _fault(self, fault: FaultStep) -> None:
        began = time.monotonic()
        self._begun.add(id(fault))
        try:
            done = apply_fault(fault, self._nodes)
        except Exception as error:
            done = f"{fault.kind}: {type(error).__name__}: {short(error)}"
        self._note(f"* {done} ({time.monotonic() - began:.2f} s)")
        if fault.kind in FAULTS:
            for one in self._objects:
                one.disturbed(healed=fault.kind in ENDS_WELL)
            if self._calm and not self._nodes.waits(partial(waits_until, self._serves_objects)):
                self._calm = False  # further waits would be in vain
                self._note("* some objects are not served in time")

    def _serves_objects(self) -> bool:
        """Whether all sound nodes return the contents of all objects. Raises the errors of the API."""
        names = [one.name for one in self._objects if one.made]
        hosts = [self._nodes.host(one) for one in self._nodes.names if self._nodes.sound(one)]
        return all(self._api.contents(host, names) is not None for host in hosts)

    def _judge(self) -> None:
        """Heal the cluster, and compare the contents of the nodes with each other and with the model."""
        self._died += self._nodes.deaths()
        self._nodes.heal()
        self._note("* healed")
        if self._serves():
            time.sleep(self._api.settles_s)
            for one in self._objects:
                one.leave()
            for wrong in disagreements(self._nodes, [one for one in self._objects if one.made], self._patience_s):
                self._found(wrong)
            for text in self._nodes.deaths():  # a read may have been why
                self._found(Wrong(FindingKind.ENDED, text))
            if self._observer is not None and all(one.kind.harmless for one in self.played.wrong):
                for text in self._observer.wrong():
                    self._found(Wrong(FindingKind.HISTORY, text))
        for line in self._nodes.logged():
            self._found(Wrong(FindingKind.LOGGED, line))
        self.played.made = sum(one.made for one in self._objects)
        self.played.judged = sum(one.states.judged for one in self._objects)

    def _serves(self) -> bool:
        """Whether all nodes serve again in time, without a crash or an alarm. Otherwise, add the findings."""
        nodes, deadline, ask_s = self._nodes, time.monotonic() + SERVES_S, _FIRST_ASK_S
        while True:
            ready = nodes.each(partial(nodes.ready, timeout_s=ask_s))
            silent = [name for name, serves in zip(nodes.names, ready, strict=True) if not serves]
            self._died += nodes.deaths()
            alarms = [] if self._died else nodes.alarms()  # without a leader, nodes may not return them
            if not silent or self._died or alarms or time.monotonic() > deadline:
                break
            ask_s = _ASK_S
        for text in self._died:
            self._found(Wrong(FindingKind.ENDED, text))
        for text in alarms:
            self._found(Wrong(FindingKind.ALARM, text))
        if silent and not self._died and not alarms:
            text = f"{', '.join(silent)} did not serve {SERVES_S:.0f} s after the last fault"
            self._found(Wrong(FindingKind.SILENT, text))
        return not (silent or self._died or alarms)

    def _found(self, wrong: Wrong) -> None:
        self.played.wrong.append(wrong)
        self._note(f"FOUND {wrong}")

    def _note(self, text: str) -> None:
        with self._lock:
            self.played.trace.append(f"{time.monotonic() - self._began:7.2f} {text}")
