"""Derives the truth of a recorded run from the driver's acts, the members' own status, and their waits for a CPU."""

from __future__ import annotations

import itertools
import json
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from tests.bench.diagnosis.generated.plans import Plan
from tests.bench.diagnosis.generated.tcpdump_fault import REPORT
from tests.bench.diagnosis.generated.truth import NEVER_S, CpuWait, Kind, Span, Status, Trouble, Truth
from tests.tools.soak_verdicts.processes import Stretch

Row = dict[str, Any]

OBSERVED = "observed.json"
_STARTUP_S = 2.0
"""A process that is paused this soon after its start may not listen yet."""
_MIN_WAIT_S = 0.04
"""``explain`` reports no shorter stall."""
_KINDS_OF_LINKS = {
    "loss": Kind.CUT, "reject": Kind.REJECTING, "delay": Kind.SLOW, "rate": Kind.NARROW, "duplicate": Kind.DUPLICATING,
}  # fmt: skip
_KINDS_OF_MEMBERS = {"pause": Kind.STALLING, "disk": Kind.SLOW_DISK, "clock": Kind.WRONG_CLOCK}
_KINDS_BY_NAME = {"lossy-links": Kind.LOSSY, "jam": Kind.CUT}
_ENDINGS = ("node killed", "node stopped", "node died")


class Evidence:
    """The files of one recorded run. Raises FileNotFoundError if the run did not get as far as its results."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._config = json.loads((folder / "config.json").read_bytes())
        self._results = json.loads((folder / "results.json").read_bytes())
        self._faults = self._results["faults"]
        self._observed = json.loads((folder / OBSERVED).read_bytes())
        self._report = json.loads((folder / REPORT).read_bytes())
        events = map(json.loads, (folder / "events.jsonl").read_text().splitlines())
        self._events = sorted(events, key=lambda event: event["time_ns"])
        self._monotonic_zero_ns = min(row["began_ns"] for row in self._report.values())
        self._zero_ns = self._monotonic_zero_ns - self._config["monotonic_ns"] + self._config["wall_ns"]

    def derive_truth(self) -> Truth:
        """Return the truth. A host that failed has no capture, since tcpdump would not have survived."""
        plan = Plan(**self._observed["plan"])
        end_ns = max(row["ended_ns"] for row in self._report.values())
        started = {event["node"] for event in self._select_events("node started") if event["time_ns"] < end_ns}
        members = sorted({*self._report, *started})
        troubles = [trouble for member in members for trouble in self._list_states(member)]
        troubles += [*self._list_injected(), *self._list_maintenance()]
        captures = {
            member: span
            for member, row in self._report.items()
            if row["is_whole"]
            and not any(trouble.kind is Kind.OFF and trouble.ends == (member,) for trouble in troubles)
            and (span := self._measure_capture(member))
        }
        return Truth(
            plan=str(plan),
            has_tls=plan.has_tls,
            zero_ns=self._zero_ns,
            addresses={member: f"10.77.{member.removeprefix('n')}.2" for member in members},
            captures=captures,
            troubles=[trouble for trouble in troubles if trouble.span.start_s < self._to_s(end_ns)],
            statuses=[status for member in members for status in self._list_statuses(member)],
            cpu_waits=[wait for member in members for wait in self._list_cpu_waits(member)],
            system=plan.system,
            captured_s=self._to_s(end_ns),
            outages=tuple(self._list_outages()),
        )

    def _to_s(self, time_ns: int | None) -> float:
        return NEVER_S if time_ns is None else round((time_ns - self._monotonic_zero_ns) / 1e9, 2)

    def _select_events(self, *names: str, member: str | None = None) -> list[Row]:
        return [row for row in self._events if row["event"] in names and member in (None, row.get("node"))]

    def _find_next_s(self, after: Row, *names: str) -> float:
        later = (row for row in self._select_events(*names, member=after["node"]) if row["time_ns"] > after["time_ns"])
        return self._to_s(next((row["time_ns"] for row in later), None))

    def _measure_capture(self, member: str) -> Span | None:
        argv = ["tcpdump", "-Z", "root", "-nqtt", "-r", self._folder / f"{member}.pcap"]
        lines = subprocess.run(argv, capture_output=True, text=True, check=True).stdout.splitlines()
        times_s = [round(float(line.split()[0]) - self._zero_ns / 1e9, 2) for line in lines if line[:1].isdigit()]
        return Span(times_s[0], times_s[-1]) if times_s else None

    def _list_states(self, member: str) -> Iterator[Trouble]:
        """Yield the times in which a member had no process, was paused, or was no member."""
        for event in self._select_events(*_ENDINGS, member=member):
            span = Span(self._to_s(event["time_ns"]), self._find_next_s(event, "node started"))
            signalled_s = self._to_s(event["time_ns"] - event.get("took_ns", 0))
            if event.get("peers") == "silence":
                yield Trouble(Kind.OFF, (member,), Span(signalled_s, span.end_s))
            else:
                yield Trouble(Kind.IN_TRANSIT, (member,), Span(signalled_s, span.start_s))
                yield Trouble(Kind.DOWN, (member,), span)
        for event in self._select_events("node paused", member=member):
            span = Span(self._to_s(event["time_ns"]), self._find_next_s(event, "node resumed", *_ENDINGS))
            yield Trouble(Kind.PAUSED, (member,), span)
            starts_s = (self._to_s(row["time_ns"]) for row in self._select_events("node started", member=member))
            if any(0 <= span.start_s - start_s < _STARTUP_S for start_s in starts_s):
                yield Trouble(Kind.IN_TRANSIT, (member,), span)
        for event in self._select_events("member changed", member=member):
            if event["role"] == "removed":
                span = Span(self._to_s(event["time_ns"]), self._find_next_s(event, "member changed"))
                yield Trouble(Kind.REMOVED, (member,), span)
        if member not in self._report:  # a spare host, which is dialled from the moment that it is added
            added, started = (
                self._select_events(name, member=member)[0] for name in ("member changed", "node started")
            )
            yield Trouble(Kind.REMOVED, (member,), Span(-NEVER_S, self._to_s(added["time_ns"])))
            yield Trouble(Kind.IN_TRANSIT, (member,), Span(-NEVER_S, self._to_s(started["time_ns"])))

    def _list_injected(self) -> Iterator[Trouble]:
        """Yield the effects of the faults, except those that the members' states show."""
        for fault in self._faults:
            mechanism = next(iter(fault["mechanisms"]), "")
            if fault["in_force_ns"] is None or fault["name"].startswith("pause-"):
                continue
            periods = fault["in_force"] or [(fault["in_force_ns"], fault["stop_ns"])]
            for span in (Span(*map(self._to_s, period)) for period in periods):
                if mechanism in _KINDS_OF_LINKS:
                    kind = _KINDS_BY_NAME.get(fault["name"], _KINDS_OF_LINKS[mechanism])
                    yield from (Trouble(kind, tuple(link.split("->")), span) for link in fault["links"])
                elif mechanism in _KINDS_OF_MEMBERS:
                    yield from (Trouble(_KINDS_OF_MEMBERS[mechanism], (node,), span) for node in fault["nodes"])

    def _list_outages(self) -> Iterator[Span]:
        for outage in self._results["outages"]:
            start_s = self._to_s(self._results["began_ns"]) + outage["start_s"]
            yield Span(round(start_s, 2), round(start_s + outage["ms"] / 1000, 2))

    def _list_maintenance(self) -> Iterator[Trouble]:
        for event in self._select_events("operation called"):
            span = Span(self._to_s(event["time_ns"] - event["took_ns"]), self._to_s(event["time_ns"]))
            if event["fault"] != "move-leader":
                yield from (Trouble(Kind.MAINTAINED, (node,), span) for node in event["nodes"])

    def _list_cpu_waits(self, member: str) -> Iterator[CpuWait]:
        stretches = (Stretch(*row) for row in self._observed["stretches"])
        for one, other in itertools.pairwise(stretch for stretch in stretches if stretch.node == member):
            span = Span(self._to_s(one.first_ns), self._to_s(other.first_ns))
            waited_s = round((other.waited_ns - one.waited_ns) / 1e9, 2)
            if one.pid == other.pid and span.end_s > 0 and waited_s >= _MIN_WAIT_S:
                yield CpuWait(member, waited_s, span)

    def _list_statuses(self, member: str) -> Iterator[Status]:
        for event in self._select_events("status", member=member):
            span = Span(self._to_s(event["time_ns"]), self._find_next_s(event, "status"))
            yield Status(member, event["role"], event.get("term"), span)
