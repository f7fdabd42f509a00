"""Draws a picture for each kind of check: cycles of transactions, locks, leases, sets and watches.

The pictures are SVG, made from a history and a checker's result. ``picture`` selects one.
"""

from __future__ import annotations

import html
from collections.abc import Callable, Iterator, Mapping, Sequence
from textwrap import wrap
from typing import Any, TypeVar

from raftmon.driver.analysis.report.pictures.frame import Frame, frame_of, label
from raftmon.driver.checkers.findings import Findings
from raftmon.driver.checkers.lock import holds_of
from raftmon.driver.histories.history import History, freeze
from raftmon.driver.histories.operation import Operation, Outcome
from raftmon.driver.storage.results import CheckerRow

_Examples = Sequence[Mapping[str, Any]]
"""The findings of a checker."""
_Item = TypeVar("_Item")


def _name_client(operation: Operation) -> str:
    return f"process {operation.process}" + (f" at {operation.node}" if operation.node else "")


def _indexes_in_findings(examples: _Examples) -> set[Any]:
    """Return the indexes of the operations that findings concern."""
    return {index for example in examples for index in example.get("operations") or ()}


def _thin_out(items: Sequence[_Item], count: int) -> Sequence[_Item]:
    """Return evenly spaced items, fewer than twice ``count``."""
    return items[:: max(1, len(items) // count)]


_MAX_PICTURES = 4
_MAX_TRANSACTIONS = 12
_LEFT = 270  # of the boxes, which are below each other
_RIGHT = 730
_BOX_HEIGHT = 54
_BOX_PITCH = 84
_LINES = 2
_LETTERS = 72
_EDGE_LABELS = {
    "ww": "ww: overwrote it",
    "wr": "wr: read it",
    "rw": "rw: did not see it",
    "process": "same process, later",
    "realtime": "real time: called after the return",
}


def _draw_cycles(examples: _Examples) -> str:
    """Return a graph for each of the first anomalies that are cycles, one per name of an anomaly."""
    drawn: dict[str, str] = {}
    for example in examples:
        graph = example.get("cycle")
        name = str(example.get("name"))
        if isinstance(graph, Mapping) and name not in drawn and len(drawn) < _MAX_PICTURES:
            drawn[name] = _draw_cycle(name, graph, [str(step) for step in example.get("steps") or ()])
    return "".join(drawn.values())


def _draw_cycle(name: str, graph: Mapping[str, Any], steps: Sequence[str]) -> str:
    """Return a figure with a box per transaction, an arrow per dependency, and the explaining ``steps`` below."""
    transactions = [(str(who), str(what)) for who, what in graph.get("transactions") or ()][:_MAX_TRANSACTIONS]
    edges = [
        (source, target, kind)
        for source, target, kind in graph.get("edges") or ()
        if max(source, target) < len(transactions)
    ]
    if not edges:
        return ""

    parts = [
        '<defs><marker id="tip" viewBox="0 0 8 8" refX="7" refY="4" markerWidth="9" markerHeight="9" '
        'orient="auto-start-reverse"><path d="M0 0L8 4L0 8z" class="tip"/></marker></defs>'
    ]
    parts += [_draw_edge(source, target, str(kind)) for source, target, kind in edges]
    for position, (who, what) in enumerate(transactions):
        top = position * _BOX_PITCH + 4
        parts.append(
            f'<rect x="{_LEFT}" y="{top}" width="{_RIGHT - _LEFT}" height="{_BOX_HEIGHT}" rx="5" class="box">'
            f"<title>{label(what, 300)}</title></rect>"
            f'<text x="{_LEFT + 8}" y="{top + 16}" class="name who">{label(who, 30)}</text>'
        )
        for number, line in enumerate(wrap(what, _LETTERS, max_lines=_LINES, placeholder="…")):
            y = top + 30 + 14 * number
            parts.append(f'<text x="{_LEFT + 8}" y="{y}" class="name">{label(line, _LETTERS)}</text>')

    names = [who for who, _ in transactions]
    order = [names[source] for source, _, _ in edges]
    title = label(f"{name}: {' before '.join([*order, order[0]])}", 300)
    listed = "".join(f"<li>{label(step, 400)}</li>" for step in steps)
    return (
        f'<figure class="cycle" tabindex="0">'
        f"<figcaption>{title} <span>each must come before the next, which no order allows</span>"
        f'</figcaption><svg viewBox="0 0 1000 {len(transactions) * _BOX_PITCH}" role="img" aria-label="{title}">'
        f"{''.join(parts)}</svg><ol>{listed}</ol></figure>"
    )


def _draw_edge(source: int, target: int, kind: str) -> str:
    """Return a curved arrow between the boxes at two positions: down on their right, or up on their left."""
    is_downward = target > source
    x = _RIGHT if is_downward else _LEFT
    direction = 1 if is_downward else -1
    anchor = "start" if is_downward else "end"

    # A longer arrow bulges out further. Its ends are off the boxes' middles, so that arrows do not touch.
    far = x + direction * min(30 + 20 * abs(target - source), 90)
    middle = _BOX_HEIGHT / 2 + 4
    start = source * _BOX_PITCH + middle + direction * 8
    end = target * _BOX_PITCH + middle - direction * 8
    known = kind if kind in _EDGE_LABELS else "realtime"
    return (
        f'<path d="M{x} {start}C{far} {start} {far} {end} {x} {end}" class="edge {known}" marker-end="url(#tip)"/>'
        f'<text x="{far}" y="{(start + end) / 2 + 4}" text-anchor="{anchor}" class="name on">'
        f"{label(_EDGE_LABELS.get(kind, kind))}</text>"
    )


_MAX_LOCKS = 3
_MAX_HOLDS = 300
_MAX_PROCESSES = 14
_MAX_LEASES = 12
_MAX_READS = 300


def _draw_locks(operations: Sequence[Operation], examples: _Examples, zero_ns: int | None) -> str:
    """Return a picture for each of the first locks. Those with findings come first."""
    locks: dict[Any, list[Operation]] = {freeze(example.get("key")): [] for example in examples}
    for operation in operations:
        if operation.f in ("acquire", "release", "guarded"):
            locks.setdefault(freeze(operation.key), []).append(operation)

    pictures = []
    for key, lock_operations in locks.items():
        findings = [example for example in examples if freeze(example.get("key")) == key]
        if svg := _draw_lock(lock_operations, findings, zero_ns):
            pictures.append(svg)

    left_out = len(pictures) - _MAX_LOCKS
    hint = f'<p class="hint">{left_out} more locks are not drawn.</p>' if left_out > 0 else ""
    return "".join(pictures[:_MAX_LOCKS]) + hint


def _draw_lock(operations: Sequence[Operation], examples: _Examples, zero_ns: int | None) -> str:
    """Return a picture of one lock: when each process waited for it and held it, and when two held it at once."""
    holds = holds_of(operations, Findings(), expires=any(operation.f == "guarded" for operation in operations))
    total = len(holds)
    if total > _MAX_HOLDS:
        # Draw only the holds around the first finding.
        finding_times_ns = [example["at_ns"] for example in examples if isinstance(example.get("at_ns"), int)]
        first_ns = min(finding_times_ns, default=holds[0].start_ns)
        position = sum(hold.start_ns < first_ns for hold in holds)
        start = max(0, min(position - _MAX_HOLDS // 2, total - _MAX_HOLDS))
        holds = holds[start : start + _MAX_HOLDS]

    frame = frame_of([operation for hold in holds for operation in hold.operations], zero_ns)
    if frame is None:
        return ""

    bad = _indexes_in_findings(examples)
    end_ns = frame.axis.end_ns
    processes = sorted({hold.acquire.process for hold in holds})[:_MAX_PROCESSES]
    rows = {process: frame.row(f"process {process}") for process in processes}
    for hold in holds:
        acquire = hold.acquire
        y = rows.get(hold.acquire.process)
        if y is not None:
            token = "" if acquire.value is None else str(acquire.value)
            frame.bar(y, acquire.call_ns, hold.start_ns, "asking", f"{_name_client(acquire)} asks for the lock")
            released = "" if hold.release is not None else ", never released"
            title = f"{_name_client(acquire)} holds the lock, token {token or 'none'}{released}"
            kind = "wrong" if acquire.index in bad else "held"
            frame.bar(y, hold.start_ns, min(hold.stop_ns, end_ns), kind, title, token)

    overlaps = [overlap for overlap in examples if overlap.get("name") == "overlap"]
    for overlap in overlaps:
        if overlap["start_ns"] < end_ns:
            frame.band(overlap["start_ns"], min(overlap.get("stop_ns") or end_ns, end_ns), str(overlap.get("sentence")))

    shown = "" if total == len(holds) else f", {len(holds)} of them drawn"
    title = f"lock {operations[0].key if operations else ''}: {total} times held{shown}"
    legend = "bars: certainly held; numbers: tokens; faint: asking or unreleased"
    if overlaps:
        legend += ", red bands: two holders"
    return frame.svg(title, legend)


def _draw_leases(operations: Sequence[Operation], examples: _Examples, zero_ns: int | None) -> str:
    """Return a picture with a row per lease: the promised time, renewals, the revoke, and reads of its key."""
    bad = {(example.get("operations") or [None])[-1] for example in examples}  # the contradicting one is last
    leases = [operation for operation in operations if operation.f == "grant" and operation.outcome is Outcome.OK]
    key_of_lease = {
        freeze((operation.extra or {}).get("lease")): freeze(operation.key)
        for operation in operations
        if operation.f == "attach" and operation.extra
    }

    def has_finding(grant: Operation) -> bool:
        lease = freeze(grant.key)
        return lease in wrong or key_of_lease.get(lease) in wrong

    wrong = {freeze(example.get("key")) for example in examples}
    leases.sort(key=has_finding, reverse=True)

    drawn = leases[:_MAX_LEASES]
    lease_ids = {freeze(grant.key) for grant in drawn}
    attached_keys = {key_of_lease.get(lease) for lease in lease_ids} - {None}
    ids = lease_ids | attached_keys
    relevant = [operation for operation in operations if freeze(operation.key) in ids]
    frame = frame_of(relevant, zero_ns)
    if frame is None:
        return ""

    for grant in drawn:
        _draw_lease(frame, grant, key_of_lease.get(freeze(grant.key)), relevant, bad)
    shown = "" if len(drawn) == len(leases) else f", {len(drawn)} drawn, odd ones first"
    return frame.svg(
        f"{len(leases)} {'lease' if len(leases) == 1 else 'leases'}{shown}",
        "bars: the life that was promised; lines: renewals and revokes; filled: the key was there, hollow: gone, "
        "cross: against the promise",
    )


def _draw_lease(frame: Frame, grant: Operation, key: Any, operations: Sequence[Operation], bad: set[Any]) -> None:
    """Add a row with a lease's promised life, its renewals and revokes, and the reads of its attached ``key``.

    ``bad`` has the indexes of the operations that contradict the promise.
    """
    y = frame.row(f"lease {grant.key}")
    for from_ns, until_ns in _promised_periods(grant, operations):
        frame.bar(y, from_ns, min(until_ns, frame.axis.end_ns), "held", f"alive for {(until_ns - from_ns) / 1e9:.3f} s")

    reads = 0
    for operation in operations:
        name = freeze(operation.key)
        at_ns = operation.return_ns or operation.call_ns
        if operation.outcome is not Outcome.OK:
            continue
        if name == freeze(grant.key) and operation.f in ("keepalive", "revoke"):
            gone = operation.f == "keepalive" and not operation.value
            title = "keepalive answered: the lease is gone" if gone else f"{operation.f} {operation.value or ''}"
            frame.mark(y, at_ns, "bad" if operation.index in bad else "at", title)
        elif key is not None and name == key and operation.f == "read" and reads < _MAX_READS:
            reads += 1
            presence = "no" if operation.value is None else "yes"
            shape = "bad" if operation.index in bad else presence
            frame.mark(y, at_ns, shape, f"read: {'gone' if operation.value is None else operation.value}")


def _promised_periods(grant: Operation, operations: Sequence[Operation]) -> list[list[int]]:
    """Return the periods in which the lease was promised to live, as [from, until]. They follow from the calls."""
    periods: list[list[int]] = []
    for operation in operations:
        renews = (
            operation.f in ("grant", "keepalive")
            and freeze(operation.key) == freeze(grant.key)
            and operation.outcome is Outcome.OK
        )
        if renews and isinstance(operation.value, int | float) and operation.value:
            # The value is the time to live in seconds. A renewal in time extends the last period.
            until_ns = operation.call_ns + int(operation.value * 1e9)
            if periods and operation.call_ns <= periods[-1][1]:
                periods[-1][1] = max(periods[-1][1], until_ns)
            else:
                periods.append([operation.call_ns, until_ns])
    return periods


_MAX_ODD = 12
_MAX_POINTS = 1500


def _draw_sets(operations: Sequence[Operation], examples: _Examples, zero_ns: int | None) -> str:
    """Return a plot of how many elements were acknowledged and read, and a row for each element with a finding."""
    adds = [operation for operation in operations if operation.f == "add" and operation.outcome is not Outcome.FAIL]
    reads = [
        (operation, {freeze(value) for value in operation.value})
        for operation in operations
        if operation.f == "read" and operation.outcome is Outcome.OK and isinstance(operation.value, list | tuple | set)
    ]
    frame = frame_of([*adds, *(read for read, _ in reads)], zero_ns)
    if frame is None or not adds:
        return ""

    acknowledged_ns = sorted(add.return_ns for add in adds if add.outcome is Outcome.OK and add.return_ns is not None)
    y_of = frame.plot("elements", 0, max([len(acknowledged_ns), *(len(seen) for _, seen in reads), 1]))
    if acknowledged_ns:
        steps = _thin_out(range(len(acknowledged_ns)), _MAX_POINTS)
        frame.line(((acknowledged_ns[n], y_of(n + 1)) for n in steps), "median", "acknowledged elements")
    if len({freeze(read.key) for read, _ in reads}) == 1:  # reads of single sets cannot be compared with the sum
        for read, seen in _thin_out(reads, _MAX_POINTS):
            frame.mark(y_of(len(seen)), read.return_ns or read.call_ns, "yes", f"a read saw {len(seen):,}")

    anomalous = _anomalous_adds(operations, examples)
    for add, names in anomalous:
        _draw_element(frame, add, names, reads)

    kinds = f": the first {len(anomalous)} odd elements below" if anomalous else ""
    below = "; below: filled the read saw it, cross it did not" if anomalous else ""
    legend = f"line: acknowledged elements; dots: how many a read saw{below}"
    return frame.svg(f"{len(adds):,} adds and {len(reads):,} reads{kinds}", legend)


def _draw_element(
    frame: Frame, add: Operation, anomalies: list[str], reads: Sequence[tuple[Operation, set[Any]]]
) -> None:
    """Add a row with the add of one element of a set, and with whether the reads after its call saw it."""
    row = frame.row(f"{add.value}: {', '.join(dict.fromkeys(anomalies))}")
    end_ns = add.return_ns if add.return_ns is not None else frame.axis.end_ns
    frame.bar(row, add.call_ns, end_ns, "held", f"add of {add.value!r} by {_name_client(add)}")

    later_reads = [
        (read, elements)
        for read, elements in reads
        if read.key == add.key and (read.return_ns or read.call_ns) >= add.call_ns
    ]
    # Mark a sample of the reads, the last one, and each one at which the element appears or vanishes.
    step = max(1, len(later_reads) // 100)
    was_seen = None
    for number, (read, elements) in enumerate(later_reads):
        is_seen = freeze(add.value) in elements
        if number % step == 0 or number == len(later_reads) - 1 or is_seen != was_seen:
            at_ns = read.return_ns or read.call_ns
            if is_seen:
                frame.mark(row, at_ns, "yes", f"{_name_client(read)} saw it")
            else:
                had_to_see = add.return_ns and read.call_ns > add.return_ns
                frame.mark(row, at_ns, "bad" if had_to_see else "no", f"{_name_client(read)} did not see it")
        was_seen = is_seen


def _anomalous_adds(operations: Sequence[Operation], examples: _Examples) -> list[tuple[Operation, list[str]]]:
    """Return the elements that findings concern, worst first, each with the findings' names."""
    by_index = {operation.index: operation for operation in operations}
    order = {"lost": 0, "stale": 2, "never-read": 3}  # all other anomalies have the rank 1
    adds: dict[int, tuple[Operation, list[str]]] = {}
    for example in sorted(examples, key=lambda example: order.get(str(example.get("name")), 1)):
        for index in example.get("operations") or ():
            add = by_index.get(index)
            if add is not None and add.f == "add":
                _, names = adds.setdefault(index, (add, []))
                names.append(str(example.get("name")))
    return list(adds.values())[:_MAX_ODD]


_MAX_SESSIONS = 40
_MAX_WRITES = 3000
_LINE_STYLES = ("median", "p99", "maximum")  # CSS classes with different colours


def _draw_watches(operations: Sequence[Operation], examples: _Examples, zero_ns: int | None) -> str:
    """Return a picture: sessions are lines of the revisions that they delivered, writes dots, findings crosses."""
    bad = _indexes_in_findings(examples)
    deliveries: dict[int, list[tuple[int, int]]] = {}  # (time, revision) of each event, by the watch's index
    for operation in operations:
        if operation.f in ("watch", "observe") and (delivered := list(_delivered_revisions(operation))):
            deliveries[operation.index] = delivered

    sessions = [operation for operation in operations if operation.index in deliveries]
    sessions.sort(key=lambda session: session.index in bad, reverse=True)  # those with findings first
    drawn = sessions[:_MAX_SESSIONS]
    frame = frame_of(drawn, zero_ns)
    if frame is None:
        return ""

    revisions = [revision for operation in drawn for _, revision in deliveries[operation.index]]
    first = min(revisions)
    last = max(revisions)
    y_of = frame.plot("revision", first, last)
    for at, revision in _thin_out(_list_written_revisions(operations, first, last), _MAX_WRITES):
        position = f'x="{frame.axis.x(at) - 1.5:.1f}" y="{y_of(revision) - 1.5:.1f}"'
        frame.parts.append(f'<rect {position} width="3" height="3" class="dot"/>')

    for number, operation in enumerate(drawn):
        points = deliveries[operation.index]
        points = [*_thin_out(points, 200), points[-1]]
        kind = "wrong" if operation.index in bad else _LINE_STYLES[number % len(_LINE_STYLES)]
        title = f"watch of {_name_client(operation)}"
        if start_revision := (operation.extra or {}).get("start_revision"):
            title += f" from revision {start_revision}"
        frame.line(((at, y_of(revision)) for at, revision in points), kind, title)
    shown = {operation.index for operation in drawn}

    for example in examples:  # a cross where the finding's revision meets its watch
        finding_revision = example.get("revision")
        watches = [index for index in example.get("operations") or () if index in shown]
        if watches and finding_revision is not None:
            points = deliveries[watches[-1]]
            at_ns = next((at for at, seen in points if seen >= finding_revision), points[-1][0])
            frame.mark(y_of(finding_revision), at_ns, "bad", f"{example.get('name')}: {example.get('sentence')}")

    more = "" if len(drawn) == len(sessions) else f", {len(drawn)} drawn, odd ones first"
    trouble = "; red crosses: findings, at the revision they are about" if examples else ""
    return frame.svg(
        f"{len(sessions)} {'watch' if len(sessions) == 1 else 'watches'}{more}",
        f"dots: a write's revision when it was acknowledged; lines: what a watch delivered{trouble}",
    )


def _list_written_revisions(operations: Sequence[Operation], first: int, last: int) -> list[tuple[int, int]]:
    """Return (time, revision) of the acknowledged writes with a revision from ``first`` to ``last``."""
    writes = []
    for operation in operations:
        if operation.f in ("write", "delete", "cas", "put", "create", "update") and operation.outcome is Outcome.OK:
            revision = (operation.extra or {}).get("revision")
            if isinstance(revision, int) and first <= revision <= last:
                writes.append((operation.return_ns or operation.call_ns, revision))
    return writes


def _delivered_revisions(session: Operation) -> Iterator[tuple[int, int]]:
    """Yield (time, revision) for each event. If arrivals are not recorded, they are spread over the session."""
    responses = session.value if isinstance(session.value, list | tuple) else ()
    end_ns = session.call_ns if session.return_ns is None else session.return_ns
    for position, response in enumerate(responses):
        if not isinstance(response, Mapping):
            continue
        arrived = response.get("time_ns")
        if not isinstance(arrived, int):
            arrived = session.call_ns + (end_ns - session.call_ns) * (position + 1) // (len(responses) + 1)
        for event in response.get("events") or ():
            revision = event.get("revision", event.get("mod")) if isinstance(event, Mapping) else None
            if isinstance(revision, int):
                yield arrived, revision


MAX_OPERATIONS = 200_000  # of a longer history, the operations are not drawn
_DRAW_BY_CHECKER: Mapping[str, Callable[[Sequence[Operation], _Examples, int | None], str]] = {
    "set-full": _draw_sets,
    "g-set": _draw_sets,
    "watch": _draw_watches,
    "kubernetes": _draw_watches,
    "lock": _draw_locks,
    "lease": _draw_leases,
}
_OF_TRANSACTIONS = ("list-append", "rw-register")


def draws_history(checker: str) -> bool:
    """Whether the picture of this checker needs the history."""
    return checker in _DRAW_BY_CHECKER


def picture(result: CheckerRow, history: History | None, zero_ns: int | None = None) -> str:
    """Return the HTML of the picture for one checker's result. Empty if its kind has none.

    Times count from ``zero_ns``, by default from the first operation drawn. Never raises, whatever a result contains:
    if a picture cannot be drawn, a text says so.
    """
    name = result.checker
    try:
        stored = result.details.get("examples")
        examples = [example for example in stored or () if isinstance(example, Mapping)]
        if name in _OF_TRANSACTIONS:
            return _draw_cycles(examples)
        draw = _DRAW_BY_CHECKER.get(name)
        if draw is None or history is None:
            return ""
        if len(history) > MAX_OPERATIONS:
            return f'<p class="hint">No picture: it would have {len(history):,} operations.</p>'
        return draw(history.operations, examples, zero_ns)
    except (TypeError, ValueError, KeyError, AttributeError, IndexError, OverflowError) as error:
        return f'<p class="hint">No picture: {html.escape(str(error)[:200])}</p>'
