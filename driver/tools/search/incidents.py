"""Findings of a search that have a kept run instead of a repeatable schedule."""

from __future__ import annotations

import contextlib
from collections.abc import Iterable
from pathlib import Path
from typing import TypedDict

from raftmon.driver.analysis.verdict.invariants import new_violations
from raftmon.setup.errors import InputError

BROKEN_RULE = "broken rule"
NOT_RECOVERED = "not recovered"


class SearchIncident(TypedDict):
    """A BROKEN_RULE of Raft, or a cluster that has NOT_RECOVERED from a schedule.

    ``rule`` is empty for the latter. ``run`` is the folder with the messages and the nodes' logs, or None if it was on
    a Dask worker.
    """

    kind: str
    rule: str
    sentence: str
    run: str | None


def read_broken_rules(folder: Path) -> list[SearchIncident]:
    """Return the first violation of each property of Raft in a run's recording."""
    incidents: list[SearchIncident] = []
    with contextlib.suppress(InputError):  # the cluster ended before anything was recorded
        for violation in new_violations(folder)():
            incidents.append(
                SearchIncident(kind=BROKEN_RULE, rule=violation.rule, sentence=str(violation), run=str(folder))
            )
    return drop_repeats(incidents)


def drop_repeats(incidents: Iterable[SearchIncident]) -> list[SearchIncident]:
    """Return the incidents without further violations of the same property. Those that name none are all kept."""
    kept = []
    seen_rules: set[str] = set()
    for incident in incidents:
        rule = incident["rule"]
        if not rule or rule not in seen_rules:
            kept.append(incident)
            seen_rules.add(rule)
    return kept
