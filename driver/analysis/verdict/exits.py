"""Judges how the programs of the nodes have ended. ``node_failures`` applies the exemptions to the result.

| a program that                    | is      | unless                                                               |
|-----------------------------------|---------|----------------------------------------------------------------------|
| ends by itself                    | invalid | it did not crash, and was removed, or kept from a majority (unknown) |
| crashes after SIGTERM             | invalid |                                                                      |
| ends with an undeclared code then | unknown |                                                                      |
| has to be killed after SIGTERM    | invalid | it had a short grace period or no quorum, or was hindered (unknown)  |
"""

from __future__ import annotations

import contextlib
import signal
import sqlite3
from collections.abc import Collection, Iterable, Iterator
from typing import NamedTuple

from raftmon.driver.histories.history import NEVER
from raftmon.driver.storage.fault_record import CutPeriod, FaultRecord, InForce
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.results import ExitKind, ExitRow
from raftmon.monitor.fidelity import describe_starvation
from raftmon.setup.errors import RaftmonError
from raftmon.setup.process.exit_codes import to_shell_code
from raftmon.setup.process.limits import STOP_GRACE_S
from raftmon.setup.util.events import MemberChanged, NodeDied, NodeStarted
from raftmon.setup.util.mechanisms import Mechanism
from raftmon.setup.util.run_log import RunLog

_HARMLESS_MECHANISMS = (frozenset({Mechanism.KILL}), frozenset({Mechanism.DUPLICATE}))
_MAX_BACKOFF_NS = 120_000_000_000  # TCP_RTO_MAX
_JOIN_NS = 1_000_000_000
"""Nodes that restart together miss each other for less than this, and a node needs as long to notice a heal."""


class FailedExit(NamedTuple):
    """An end of a program that counts against its node, unless an exemption covers it.

    With a ``doubt`` or a ``disturbance`` of the monitor, it is *unknown*. ``advice`` says how to remove the doubt.
    """

    sentence: str
    node: str
    at_ns: int
    is_stop: bool = False
    doubt: str = ""
    advice: str = ""
    disturbance: str = ""


def list_failed_exits(recording: Recording) -> Iterator[FailedExit]:
    """Yield the exits of a run that are failures, or may be."""
    for row in recording.facts.exits:
        at = f"at {(row.at_ns - (recording.facts.began_ns or 0)) / 1e9:.1f} s"
        judge = _judge_own_exit if row.how == ExitKind.BY_ITSELF else _judge_stop
        if failure := judge(recording, row, at):
            yield failure


def _judge_own_exit(recording: Recording, row: ExitRow, at: str) -> FailedExit | None:
    if recording.settings.scripts and row.exit_code == -signal.SIGKILL:
        failure = FailedExit(f"{row.program} got a SIGKILL {at}, and not by context.kill", row.node, row.at_ns)
        has_acted = any(counts.scripted and counts.hits for counts in recording.counters.rules.values())
        return failure._replace(doubt="your Python rules may have sent it") if has_acted else failure

    sequel = " and did not come back" if row.stayed_down else ""
    failure = FailedExit(f"{row.program} ended by itself {at}{sequel}", row.node, row.at_ns)
    if row.exit_code == 0 and row.at_ns >= find_unnamed_removal_ns(recording):
        return failure._replace(doubt="another tool had removed a member, and the recording does not say which")
    if not row.has_crashed and _was_kept_from_majority(recording, row.node, row.at_ns):
        return failure._replace(
            doubt="faults had kept it from every majority since its start, and some servers give up then"
        )
    return failure


def _judge_stop(recording: Recording, row: ExitRow, at: str) -> FailedExit | None:
    failure = FailedExit(f"{row.program} crashed in its graceful stop {at}", row.node, row.at_ns, is_stop=True)
    if row.how == ExitKind.CRASH_IN_STOP:
        return failure

    if row.how == ExitKind.UNDECLARED_CODE_IN_STOP:
        code = to_shell_code(row.exit_code or 0)
        return failure._replace(
            sentence=f"{row.program} ended its graceful stop {at} with exit code {code}",
            doubt="the system does not declare that code as clean",
            advice=f"if its log shows a normal end, add `clean_exit_codes = [{code}]` to the TOML file or the adapter",
        )

    until_ns = row.at_ns + round(row.grace_s * 1e9)
    if row.grace_s < STOP_GRACE_S or not _could_hand_over(recording, row.node, row.at_ns, until_ns):
        return None
    return failure._replace(
        sentence=f"{row.program} did not end within {row.grace_s:g} s of its SIGTERM {at}, and was killed",
        disturbance=describe_starvation(recording.counters, row.at_ns, until_ns),
        doubt=_describe_hindrance(recording, row.at_ns, until_ns),
    )


def _describe_hindrance(recording: Recording, since_ns: int, until_ns: int) -> str:
    """Name the first fault or rule that may have delayed a stop, or return an empty text."""
    for fault in recording.faults:
        if any(start_ns < until_ns and since_ns < (stop_ns or NEVER) for start_ns, stop_ns in list_hindrances([fault])):
            return f"{fault.label} may have hindered it"
    return ""


def _could_hand_over(recording: Recording, node: str, since_ns: int, until_ns: int) -> bool:
    """Whether the others were a quorum during a node's stop, and no cut kept the node from them.

    A server may wait in its shutdown until the cluster has taken over its duties.
    """
    log, nodes = recording.log, recording.config.nodes
    roles = find_roles(nodes, log, since_ns)
    voters = {name for name, role in roles.items() if role == "voter"}
    halted = {halt.node for halt in log.halts if halt.overlaps(since_ns, until_ns)}
    started = {*nodes, *(start.node for start in log.select(NodeStarted) if start.time_ns < since_ns)}
    cuts = [cut for fault in recording.faults for cut in fault.cuts if len(cut.ends) > 1 and node in cut.ends]
    cut_off = {end for cut in cuts if cut.start_ns < until_ns and since_ns < (cut.stop_ns or NEVER) for end in cut.ends}
    others = (voters & started) - halted - cut_off - {node}
    is_member = roles.get(node, "removed") != "removed"
    return is_member and (voters == {node} or 2 * len(others) > len(voters))


def _was_kept_from_majority(recording: Recording, node: str, exit_ns: int) -> bool:
    """Whether cuts, kills and pauses have kept a node from every majority, from its last start until its exit."""
    log = recording.log
    starts_ns = [start.time_ns for start in log.select(NodeStarted) if start.node == node and start.time_ns <= exit_ns]
    if not starts_ns:
        return False  # it has formed the cluster with the others

    start_ns = starts_ns[-1]
    voters = [name for name, role in find_roles(recording.config.nodes, log, exit_ns).items() if role == "voter"]
    cuts = [cut for fault in recording.faults for cut in fault.cuts]
    heals_ns = [cut.stop_ns for cut in cuts if cut.stop_ns and cut.stop_ns > start_ns]
    reached_ns = min(
        (at_ns for at_ns in (start_ns, *heals_ns) if _reaches_majority(node, voters, cuts, at_ns)), default=NEVER
    )
    return start_ns + _JOIN_NS <= reached_ns and exit_ns - _JOIN_NS < reached_ns


def _reaches_majority(node: str, voters: Collection[str], cuts: Iterable[CutPeriod], at_ns: int) -> bool:
    in_force = [cut.ends for cut in cuts if cut.start_ns <= at_ns < (cut.stop_ns or NEVER)]
    reached = [voter for voter in voters if not any(ends <= {node, voter} for ends in in_force)]
    return 2 * len(reached) > len(voters)


def find_roles(first_members: Iterable[str], log: RunLog, at_ns: int) -> dict[str, str]:
    """Return voter, learner or removed for each node that has been a member by a time."""
    changes = [change for change in log.select(MemberChanged) if change.time_ns < at_ns]
    return dict.fromkeys(first_members, "voter") | {change.node: change.role for change in changes}


def find_first_removal_ns(recording: Recording) -> int:
    """Return when an entry that removes a member was first sent, or NEVER. A user's own tool may have asked for it."""
    query = "SELECT min(time_ns) FROM entries JOIN messages ON messages.id = message WHERE detail = 'remove_node'"
    with contextlib.suppress(RaftmonError, sqlite3.Error):
        return recording.messages.execute(query).fetchone()[0] or NEVER
    return NEVER


def find_unnamed_removal_ns(recording: Recording) -> int:
    """Return when a user's own tool removed a member, or NEVER. The recording does not say which member."""
    is_named = any(change.role == "removed" for change in recording.log.select(MemberChanged))
    is_named |= any(death.was_removed for death in recording.log.select(NodeDied))
    return NEVER if is_named else find_first_removal_ns(recording)


def list_hindrances(faults: Iterable[FaultRecord]) -> Iterator[InForce]:
    """Yield the times in which a fault or a rule may have hindered running nodes.

    Each lasts as long again after its heal, because TCP doubles its wait after every lost retransmission.
    """
    for fault in faults:
        if not fault.is_setup and fault.mechanisms not in _HARMLESS_MECHANISMS:
            for start_ns, stop_ns in fault.periods:
                yield InForce(start_ns, stop_ns and stop_ns + min(stop_ns - start_ns, _MAX_BACKOFF_NS))
