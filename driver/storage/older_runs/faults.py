"""The faults of earlier releases, whose signals and rules did not name their fault.

The owner of each such act is guessed here, by its time, its nodes and its mechanism.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from msgspec.structs import replace

from raftmon.driver.histories.operation import NEVER
from raftmon.driver.storage.fault_record import FaultOwner, FaultRecord
from raftmon.monitor.stored_counters import Counters
from raftmon.setup.util.durations import parse_duration
from raftmon.setup.util.mechanisms import Mechanism

UNKNOWN_ID = "?"
"""Stands for the id of an act that has none, and begins the id that the upgrade gives to a fault."""

_LONGEST_START_NS = 500_000_000  # from a fault's first rule to its record


def upgrade_fault_row(row: dict[str, Any]) -> dict[str, Any]:
    """Return a row of ``faults`` in results.json with today's fields, except for its id."""
    if "id" in row:
        return row
    fault = {"hard": "unclear", **row}
    if isinstance(row.get("did"), str):  # an operation of the API repeated its name
        fault["did"] = row["did"].removeprefix(f"{row.get('name')}: ")
    if isinstance(row.get("receipt"), str):  # the first releases had the evidence beside the verdict
        fault["receipt"] = {"verdict": row["receipt"], "sentence": row.get("shown_by") or ""}
    if isinstance(cuts := fault.pop("cuts", None), list):
        fault["in_force"] = [
            [cut.get("start_ns"), cut.get("stop_ns")] if isinstance(cut, dict) else cut for cut in cuts
        ]
    if Mechanism.MEMBERS in (row.get("mechanisms") or ()) and "completed_ns" not in row and row.get("did"):
        fault["in_force_ns"] = row.get("start_ns")  # it was dated by its end
    if not row.get("mechanisms") and row.get("hard") in ("crash", "power-cut"):
        fault["mechanisms"] = [Mechanism.KILL.value]
    if row.get("planned_s") == [0, 0]:
        fault["owner"] = FaultOwner.TEST.value
    if row.get("name") == "slow-disk" and isinstance(row.get("options"), dict):
        fault["wait_ns"] = _read_wait_ns(row["options"])
    return fault


def _read_wait_ns(options: Mapping[str, Any]) -> int:
    delay = options.get("delay", "20ms")
    return NEVER if delay == "forever" else int(parse_duration(delay, "ns", bare_unit="s") or 0)


def number_faults(stored: Sequence[FaultRecord], logged: Sequence[FaultRecord]) -> list[FaultRecord]:
    """Give each stored fault that lacks an id that of its event, which has the same name and about the same time."""
    unpaired = list(logged)
    numbered = []
    for number, fault in enumerate(stored, 1):
        if not fault.id:
            namesakes = [event for event in unpaired if event.name == fault.name and fault.did]
            event = min(namesakes, key=lambda event: _measure_distance(event, fault), default=None)
            unpaired = [other for other in unpaired if other is not event]
            fault = replace(fault, id=event.id if event else f"{UNKNOWN_ID}{number}")
        numbered.append(fault)
    return numbered


def _measure_distance(event: FaultRecord, fault: FaultRecord) -> tuple[bool, int]:
    return event.did != fault.did, abs(event.start_ns - fault.start_ns)


def guess_owners(records: Sequence[FaultRecord], acts: Sequence[FaultRecord], counters: Counters) -> list[FaultRecord]:
    """Return the acts. Each that was recorded without an id gets that of its likeliest fault, if it has one."""
    candidates = [record for record in records if record.has_begun and record.id.startswith(UNKNOWN_ID)]
    candidates.sort(key=lambda record: (not record.links, -record.start_ns))
    upgraded = []
    for act in acts:
        if act.id in ("", UNKNOWN_ID):
            owner = next((record for record in candidates if _is_part_of(act, record)), None)
            act = _date_by_silence(replace(act, id=owner.id if owner else UNKNOWN_ID), counters)
        upgraded.append(act)
    return upgraded


def _is_part_of(act: FaultRecord, fault: FaultRecord) -> bool:
    requested_ns = fault.requested_ns or fault.start_ns
    if (act.stop_ns or NEVER) > fault.start_ns:  # not every record has the time of the request
        requested_ns = min(requested_ns, fault.start_ns - _LONGEST_START_NS)
    if not requested_ns <= act.start_ns < (fault.stop_ns or NEVER):
        return False
    if fault.links and act.affected_links.isdisjoint(fault.links):
        return False
    return fault.may_act(act.affected_nodes, act.mechanisms)


def _date_by_silence(act: FaultRecord, counters: Counters) -> FaultRecord:
    """Let a kill begin when its node was out of reach. It first cut the node's links, and that could take a while."""
    for window in counters.rule_windows if act.nodes else ():
        if window.name == f"dead-{act.nodes[0]}" and 0 < act.start_ns - window.start_ns < 2 * _LONGEST_START_NS:
            return replace(act, cuts=(act.cuts[0]._replace(start_ns=window.start_ns),))
    return act
