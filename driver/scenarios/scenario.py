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
from raftmon.setup.util.mechanisms import Peers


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


BEYOND_TCP = "not with TCP alone"
"""How ``Scenario.needs`` begins if messages must overtake each other on one TCP connection, or come twice."""


class CouldNotSetUp(Exception):
    """The conditions of the bug could not be reproduced; the message says which and why."""


@dataclass(frozen=True, slots=True)
class Scenario:
    """Declares the bug that a scenario reproduces, and the cluster that it needs.

    The bug:

    - ``name``: defaults to the file's name. ``formerly`` lists earlier names, which are still accepted
    - ``title``: the bug in a few words
    - ``seen``: the symptom, as a client or the recorded messages show it
    - ``needs``: the events that trigger the bug. Begin with "not with TCP alone" if no real network can cause them
    - ``promise``: what the system's documentation promises in this situation, if anything, in your own words
    - ``promise_source``: the URL of that promise. It defaults to the page with all of the system's guarantees
    - ``documented``: whether the system's documentation allows the behaviour

    The cluster (file paths are relative to the scenario's folder):

    - ``system``: a system's name or an adapter's ``.py`` file. A built-in scenario defaults to its folder in
      ``adapters``
    - ``nodes``, ``client_hosts``: the number of nodes and of client hosts
    - ``options``: the adapter's options
    - ``codecs``: codec files that decode the system's messages
    - ``workload``: a workload's name or file
    - ``rules``, ``rule_options``: rules files, and NAME=VALUE options for them
    - ``disks``, ``client_traffic``, ``spares``: what the scenario's faults need (see ``FaultKind``)
    - ``leader``: the node that leads at the start. Until it is elected, the other nodes' vote requests are dropped
    - ``peers``: what the other nodes see of the kills that do not choose: ``resets`` (the default) or ``silence``
    - ``start_timeout_s``: how long the nodes may take to start
    - ``alone``: prevents parallel attempts (``--jobs``). Set it if the result depends on the machine's load

    The versions and the control:

    - ``affected``, ``control``: servers with and without the bug, such as ``etcd@3.4.23``. The first of each is the
      default. Your own system needs neither
    - ``why_no_control``: the reason if ``control`` is empty, for example that every available version is affected
    - ``control_options``: adapter options that avoid the bug, which are added in control attempts. If ``control`` is
      empty, the control is the affected version with these options
    - ``control_without``: names the step that ``play`` skips when ``stage.on_control`` is true
    - ``newest_tried``: the newest release that was tested for the bug, such as ``3.7.4``

    Reports and fixes:

    - ``sources``: the URLs of reports. ``report`` is the URL of the original report
    - ``related_report``: the URL of a report on a similar bug, or on the same cause elsewhere
    - ``found_with_raftmon``: whether raftmon showed the bug before any known report or fix
    - ``fixed_in``: the first fixed release of each minor version, according to the project: ``("3.4.38", "3.5.22")``
    - ``fixed_source``: the URL of the project's evidence for the fix: a changelog, pull request, commit or source file
    - ``proposed_fix``: the URL of an unreleased fix
    - ``fixed``: anything else that is known, such as a setting that avoids the bug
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
    peers: Peers | None = None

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
        """Return the URL of the evidence for ``status``, or "" if there is none."""
        sources = {
            BugStatus.FIXED: self.fixed_source,
            BugStatus.DOCUMENTED: self.promise_source,
            BugStatus.FIX_PROPOSED: self.proposed_fix,
            BugStatus.REPORTED: self.report,
        }
        return sources.get(self.status, "")

    @property
    def fix(self) -> str:
        """Return the fixed releases, or else the status. If ``fixed`` is set, it follows after a semicolon."""
        state = ", ".join(self.fixed_in) or self.status.value
        return f"{state}; {self.fixed}" if self.fixed else state
