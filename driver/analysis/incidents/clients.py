"""Finds what the clients did in an outage, and what they were told. This needs only the history."""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Iterator
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from raftmon.driver.analysis.account.record import Account
from raftmon.driver.analysis.incidents.obstacles import WHOLE_CLUSTER, Obstacle, Strength, TimedFact
from raftmon.driver.checkers.availability.checker import only_reads
from raftmon.driver.histories.functions import STORING
from raftmon.driver.histories.history import OUTCOME_OK, Integers
from raftmon.driver.histories.outage import Outage
from raftmon.driver.histories.outages import OUTAGE_MS, Requests
from raftmon.driver.storage.incidents import PhaseKind

_MIN_REFUSALS = 10  # fewer in a row may be conflicts


class Waiting(NamedTuple):
    """The clients' side of an outage. They waited for ``node``, or for any node if that is None.

    ``obstacles`` are the clients' own, such as their timeouts and the errors that they got.
    """

    node: str | None
    begin: TimedFact
    end: TimedFact
    obstacles: tuple[Obstacle, ...] = ()
    hosts: frozenset[str] = frozenset()  # of all clients
    answering_node: str | None = None
    other_hosts: frozenset[str] = frozenset()  # those of ``hosts`` that had no request in the outage


def read_waiting(account: Account, requests: Requests, outage: Outage, *, has_programs: bool) -> Waiting:
    """Return how the clients went through an outage. If they all asked one node, they waited for that node."""
    start_ns, stop_ns = account.locate(outage)
    rows = requests.select_calls(start_ns, stop_ns)
    asked = {requests.find_node(row) for row in rows.tolist()}
    first = requests.find_node(rows[0]) if len(rows) else None
    error = requests.find_error(rows[0]) if len(rows) else ""
    outcome = f"was refused: {error}" if error else "got no answer in time"
    begin = TimedFact(start_ns, f"a client asked {first or 'the cluster'}, and {outcome}")
    last = requests.find_answering_node(stop_ns)
    end = TimedFact(stop_ns, "the clients stopped" if outage.at_least else f"{last or 'a node'} answered a client")

    obstacles = (*_list_pauses(account, requests, begin, end), *_list_errors(requests, start_ns, stop_ns))
    # An application may have sent nothing that the history has, and not every history names hosts.
    named = [host for _, host in requests.columns.places if host]
    hosts = frozenset(named if named and not has_programs else account.client_hosts)
    waiting_hosts = requests.list_hosts(start_ns, stop_ns)
    other_hosts = frozenset() if None in waiting_hosts else hosts - waiting_hosts
    return Waiting(asked.pop() if len(asked) == 1 else outage.node, begin, end, obstacles, hosts, last, other_hosts)


def list_cut_off_hosts(account: Account, requests: Requests, outage: Outage) -> tuple[str, ...]:
    """Return the client hosts that waited in the middle of an outage, if each was cut off while others were idle."""
    middle_ns = sum(account.locate(outage)) // 2
    cuts = [cut for fault in account.faults for cut in fault.cuts if cut.start_ns <= middle_ns]
    cut_off = {end for cut in cuts if cut.stop_ns is None or middle_ns < cut.stop_ns for end in cut.ends}
    waiting_hosts = requests.list_hosts(middle_ns, middle_ns)
    has_other_hosts = not cut_off.issuperset(account.client_hosts)
    return tuple(sorted(filter(None, waiting_hosts))) if has_other_hosts and waiting_hosts <= cut_off else ()


def _list_pauses(account: Account, requests: Requests, begin: TimedFact, end: TimedFact) -> Iterator[Obstacle]:
    """Yield the times of an outage in which the clients could not have noticed a recovery."""
    for stall in account.log.client_stalls:
        is_freeze = (stall.start_ns, stall.stop_ns) in account.freezes
        who = "the whole run" if is_freeze else "raftmon's clients"
        facts = TimedFact(stall.start_ns, f"{who} stopped running"), TimedFact(stall.stop_ns, f"{who} ran again")
        strength = Strength.FREEZES if is_freeze else Strength.BLOCKS
        yield Obstacle(PhaseKind.CLIENTS_STALLED, *facts, f"{who} stood still", (), WHOLE_CLUSTER, strength)

    if pause := requests.find_last_pause(begin.time_ns, end.time_ns):
        last_call = TimedFact(pause.start_ns, "the last call in vain began")
        last_end = TimedFact(pause.idle_ns, "the last call in vain ended")
        text = f"the clients waiting for earlier requests, with a timeout of {requests.timeout_ns / 1e9:g} s"
        if not requests.has_only_errors(begin.time_ns - requests.timeout_ns, end.time_ns):
            yield Obstacle(PhaseKind.CLIENT_TIMEOUT, last_call, last_end, text, (), WHOLE_CLUSTER, Strength.SLOWS)
        last_ns = int(requests.call_ns[max(int(requests.call_ns.searchsorted(pause.stop_ns)) - 1, 0)])  # of any node
        idle = max(last_end, TimedFact(min(last_ns, pause.stop_ns), "a client asked another node"))
        asking = TimedFact(pause.stop_ns, "a client asked again")
        yield Obstacle(PhaseKind.CLIENTS_IDLE, idle, asking, "no client asked", (), WHOLE_CLUSTER, Strength.SLOWS)


def _list_errors(requests: Requests, start_ns: int, stop_ns: int) -> Iterator[Obstacle]:
    """Yield an obstacle for each series of calls that one node failed with the same error before their timeout."""
    runs = []  # the first and the last call of each
    newest: dict[tuple[str | None, str], list[int]] = {}
    examples: dict[str, str] = {}  # so that the same error of several nodes is told once
    for position in sorted(requests.select_calls(start_ns, stop_ns).tolist(), key=requests.find_end_ns):
        if error := _generalize(requests.find_error(position)):
            examples.setdefault(error, requests.find_error(position))
            run = newest.get((requests.find_node(position), error))
            if not run or requests.find_end_ns(position) - requests.find_end_ns(run[-1]) > requests.timeout_ns:
                newest[requests.find_node(position), error] = run = [position, position]
                runs.append(run)
            run[-1] = position
    for first, last in runs:
        text = f"calls ended with: {examples[_generalize(requests.find_error(first))]}"
        facts = _cite_error(requests, first), _cite_error(requests, last)
        node = requests.find_node(first)
        yield Obstacle(PhaseKind.ERRORS, *facts, text, (), frozenset([node]) if node else WHOLE_CLUSTER, Strength.SLOWS)


def _cite_error(requests: Requests, row: int) -> TimedFact:
    return TimedFact(
        requests.find_end_ns(row), f"a call to {requests.find_node(row)} ended with: {requests.find_error(row)}"
    )


def _generalize(error: str) -> str:
    """Return an error without the numbers in it, which differ by node, key or call."""
    return re.sub(r"\d+", "", error)


def find_refused_writes(requests: Requests, zero_ns: int) -> Iterator[tuple[Outage, Obstacle]]:
    """Yield the times in which no write succeeded, and nodes that served other calls refused the writes."""
    columns = requests.columns
    positions = np.flatnonzero(
        (requests.rows >= 0) & (requests.call_ns >= zero_ns) & (requests.call_ns < requests.end_ns)
    )
    rows = requests.rows[positions]
    is_write, is_ok = columns.are_of(STORING)[rows], columns.outcome[rows] == OUTCOME_OK
    is_failed = is_write & ~requests.is_answered[positions]
    if is_failed.sum() < _MIN_REFUSALS:
        return
    for each in np.flatnonzero(columns.are_of(["txn"])[rows] & is_ok).tolist():
        is_write[each] = not only_reads(columns.operation(int(rows[each])))

    edges = np.array([-1, *np.flatnonzero(is_write & is_ok), len(rows)])
    failures = np.diff(np.flatnonzero(is_failed).searchsorted(edges))
    for gap in np.flatnonzero(failures >= _MIN_REFUSALS).tolist():
        between = slice(edges[gap] + 1, edges[gap + 1])
        refused = _select_refusals(requests, positions[between], is_write[between], is_failed[between])
        if len(refused) < max(_MIN_REFUSALS, failures[gap] / 2):
            continue
        if not requests.is_served[refused[0] : refused[-1]].any():
            continue  # an outage tells that
        begin, end = _cite_error(requests, refused[0]), _cite_error(requests, refused[-1])
        at_least = between.stop == len(rows)
        if not at_least:
            end = TimedFact(int(requests.until_ns[positions[between.stop]]), "a write succeeded")
        if end.time_ns - begin.time_ns >= OUTAGE_MS * 1e6:
            start_s, end_s = (round((each.time_ns - zero_ns) / 1e9, 4) for each in (begin, end))
            text = f"{len(refused):,} writes ended with: {requests.find_error(refused[0])}"
            outage = Outage(None, start_s, end_s, bool(at_least), of_writes=True)
            yield outage, Obstacle(PhaseKind.ERRORS, begin, end, text, (), WHOLE_CLUSTER)


def _select_refusals(
    requests: Requests, positions: Integers, is_write: NDArray[np.bool_], is_failed: NDArray[np.bool_]
) -> list[int]:
    """Return the writes that nodes refused with one error while they served reads.

    A node counts as serving if it answered its latest read. At least half of the writes with that error must have gone
    to such a node.
    """
    serving = set()
    by_error = defaultdict(list)
    while_serving: Counter[str] = Counter()
    for position, writes, has_failed in zip(positions.tolist(), is_write, is_failed, strict=True):
        node = requests.asked[position]
        if not writes and requests.is_answered[position]:
            serving.add(node)
        elif not writes:
            serving.discard(node)
        elif has_failed and (error := requests.find_error(position)):
            by_error[_generalize(error)].append(position)
            while_serving[_generalize(error)] += node in serving
    for error, count in while_serving.most_common(1):
        if 2 * count >= len(by_error[error]):
            return by_error[error]
    return []
