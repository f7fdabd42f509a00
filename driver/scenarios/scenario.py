"""A scenario: a short program that reproduces a known bug on a cluster.

A file of your own has ``SCENARIO = Scenario(...)`` and ``def play(stage)``. ``play`` returns a description of
the anomaly if the bug showed, else None. It raises ``CouldNotSetUp`` if the conditions of the bug could not be
reproduced. The history contains the operations of ``stage.client``, and ``stage.judge`` checks it.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any

from raftmon.driver.scenarios.status import BugStatus
from raftmon.setup.process.limits import START_S


def scenario_source(
    of: str, fields: Iterable[tuple[str, Any]], play: Iterable[str], uses: str = "", data: Iterable[str] = ()
) -> str:
    """Return the Python source of a scenario file.

    ``of`` is the file's docstring, ``fields`` are the arguments of ``Scenario``, and ``play`` are the lines of the
    function ``play``. ``uses`` is one more name to import, and ``data`` are further lines at module level.
    """
    imports = f"Scenario, {uses}" if uses else "Scenario"
    lines = [f'"""{of}"""', "", f"from raftmon.scenario import {imports}", ""]

    lines.append("SCENARIO = Scenario(")
    lines += [f"    {name}={value!r}," for name, value in fields]
    lines += [")", ""]
    if data:
        lines += [*data, ""]

    lines += ["", "def play(stage):"]
    lines += [f"    {line}" for line in play]
    return "\n".join(lines) + "\n"


def as_name(text: str) -> str:
    """Return the name of a scenario about ``text``: lower case, with hyphens."""
    return re.sub(r"[^a-z0-9]+", "-", text.lower()).strip("-")


def in_short(sentence: str, most: int = 200) -> str:
    """Return the sentence, shortened to ``most`` characters."""
    return sentence if len(sentence) <= most else sentence[: most - 1] + "…"


BEYOND_TCP = "not with TCP alone"
"""How ``Scenario.needs`` begins if messages must overtake each other on one TCP connection, or come twice."""


class CouldNotSetUp(Exception):
    """The conditions of the bug could not be reproduced; the message says which and why."""


@dataclass(frozen=True, slots=True)
class Scenario:
    """What a scenario reproduces, and where: ``title`` in a few words, ``sources`` (addresses of reports).

    ``name`` defaults to the file's name. For a built-in scenario, ``system`` defaults to its folder in ``adapters``.

    The cluster has ``nodes`` nodes and ``client_hosts`` hosts of clients.
    ``system`` may be an adapter's ``.py`` file, and ``codecs`` are files that read its messages; their paths, and those
    of a ``workload`` and of ``rules`` files, are relative to the scenario's folder. ``rule_options`` are
    NAME=VALUE texts for those ``rules`` files.
    ``affected`` and ``control`` are server specifications (``etcd@3.4.23``), the default one first; a system of one's
    own needs none. Where every version that can be had is affected, ``control`` is empty and ``why_no_control`` says
    so. ``options`` are the adapter's; ``control_options`` are added on the control, where a setting mends it: without a
    ``control``, that is the affected version with these.
    ``control_without`` names what ``play`` leaves out on the control, by ``stage.on_control``.
    ``disks``, ``client_traffic`` and ``spares`` say what its faults need (FaultKind).
    ``leader`` is the node that leads at the start. Until then, the other nodes' vote requests are dropped.
    ``start_timeout_s`` is how long the nodes may take to start.
    ``alone`` prevents parallel attempts (``--jobs``), for a scenario whose result depends on the load.
    ``seen`` is what a client or the wire shows, ``needs`` the events required; it begins with "not with TCP alone" if
    no real network can cause them.
    ``fixed_in`` has the releases with the fix as the project says, the first of each line (``("3.4.38", "3.5.22")``);
    ``fixed_source`` is the address of the project's own text: a change log, pull request, commit or its source.
    ``fixed`` is what else is known, such as a setting that avoids the bug.
    ``report`` is the address of the original report, and ``proposed_fix`` links to an unreleased fix.
    ``related_report`` is the address of a report of the same cause elsewhere, or of a similar bug.
    ``documented`` says that the system's documentation allows the behaviour.
    ``found_with_raftmon`` says that no report or fix is known from before raftmon showed the bug.
    ``newest_tried`` is the newest release on which the bug was looked for, such as ``3.7.4``.
    ``formerly`` has the scenario's earlier names, which stay accepted.
    ``promise`` is what the system's documentation promises there, or that it promises nothing, in your own words;
    ``promise_source`` is the address of that very page, by default the one with all that the system promises.
    """

    name: str = ""
    system: str = ""
    title: str = ""
    seen: str = ""
    needs: str = ""
    affected: tuple[str, ...] = ()
    control: tuple[str, ...] = ()
    fixed: str = ""
    why_no_control: str = ""
    nodes: int = 3
    disks: bool = False
    client_traffic: bool = False
    spares: int = 0
    workload: str = "register"
    options: Mapping[str, Any] = field(default_factory=dict)
    control_options: Mapping[str, Any] = field(default_factory=dict)
    leader: str | None = None
    alone: bool = False
    sources: tuple[str, ...] = ()
    codecs: tuple[str, ...] = ()
    rules: tuple[str, ...] = ()
    client_hosts: int = 1
    start_timeout_s: float = START_S
    promise: str = ""
    promise_source: str = ""
    fixed_in: tuple[str, ...] = ()
    fixed_source: str = ""
    formerly: tuple[str, ...] = ()
    control_without: str = ""
    report: str = ""
    related_report: str = ""
    proposed_fix: str = ""
    documented: bool = False
    found_with_raftmon: bool = False
    newest_tried: str = ""
    rule_options: tuple[str, ...] = ()

    @property
    def beyond_tcp(self) -> bool:
        """Whether no real network can cause what the bug needs."""
        return self.needs.startswith(BEYOND_TCP)

    @property
    def status(self) -> BugStatus:
        """Return the bug's status, which follows from the declared report and fix."""
        if self.fixed_in:
            return BugStatus.FIXED
        if self.documented:
            return BugStatus.DOCUMENTED
        if self.proposed_fix:
            return BugStatus.FIX_PROPOSED
        if self.report:
            return BugStatus.REPORTED
        if self.found_with_raftmon:
            return BugStatus.NOT_REPORTED
        return BugStatus.UNKNOWN

    @property
    def status_source(self) -> str:
        """Return the address of the evidence for ``status``, or "" if there is none."""
        sources = {
            BugStatus.FIXED: self.fixed_source,
            BugStatus.DOCUMENTED: self.promise_source,
            BugStatus.FIX_PROPOSED: self.proposed_fix,
            BugStatus.REPORTED: self.report,
        }
        return sources.get(self.status, "")

    @property
    def fix(self) -> str:
        """Return the releases with the fix or else the status, and after a semicolon what else is known."""
        state = ", ".join(self.fixed_in) or self.status.value
        return f"{state}; {self.fixed}" if self.fixed else state
