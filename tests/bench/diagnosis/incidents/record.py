"""Record the incidents: ``python -m tests.bench.diagnosis.incidents.record FOLDER [--set development]``.

Incidents that the folder already has are skipped. This needs tcpdump, iproute2, iptables, FUSE and /dev/net/tun.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import os
import shutil
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import TypedDict

from raftmon.setup.binaries.servers import resolve
from raftmon.setup.process import sandbox
from tests.bench.diagnosis.incidents import steps
from tests.bench.diagnosis.incidents.cases import SETS, Incident, load_incidents
from tests.bench.diagnosis.incidents.lab import Lab, NoEffect
from tests.bench.diagnosis.incidents.proofs import verify_quorum

CAPTURE_S = 30.0
_NICE = -15
SCRATCH = Path("/run/incident")
"""In the sandbox's own tmpfs, so that the machine's disk adds no trouble."""
_ONSET_S = 8.0
"""When a trouble begins that has no age, from the start of the captures."""


class Recording(TypedDict):
    """What an incident's cluster looked like. ``captures`` and ``addresses`` are by member."""

    name: str
    version: str
    leader: str
    culprits: list[str]
    effect: str
    addresses: dict[str, str]
    """As the member list has them."""
    moved_to: dict[str, str]
    captures: dict[str, str]


def _raise_priority() -> None:
    """Put this process and its children before the machine's other work, if the user may."""
    with contextlib.suppress(OSError):
        os.setpriority(os.PRIO_PROCESS, 0, _NICE)
        # The kernel may share the CPU between sessions first. The sandbox is a session of its own.
        Path("/proc/self/autogroup").write_text(str(_NICE))


def create_lab(incident: Incident) -> Lab:
    """Start the incident's cluster in this sandbox."""
    if incident.quorum != "lost":  # such a cluster dials all the time, and has no leader to lose while it ages
        _raise_priority()
    return Lab(incident, SCRATCH)


def record(incident: Incident, lab: Lab, folder: Path) -> Recording:
    """Stage an incident, and put its captures into the folder. Raises NoEffect."""
    addresses = {member.name: member.host.address for member in lab.members}
    parts = getattr(steps, incident.steps)(lab, *incident.arguments)
    next(parts)
    lab.start_clients()
    time.sleep(6)  # etcd refuses changes of the membership for 5 s after a member has connected
    if incident.age_s:
        next(parts)
        time.sleep(incident.age_s)

    points = [member for member in (lab.witness, lab.member) if member not in lab.powered_off]
    files = {member: SCRATCH / f"{incident.name}.on-{member.name}.pcap" for member in points}
    _raise_priority()
    with lab.capture(files):
        end_s = time.monotonic() + CAPTURE_S
        if not incident.age_s:
            time.sleep(_ONSET_S)
            next(parts)
        time.sleep(max(end_s - time.monotonic(), 2))
    effect = f"{next(parts)}; {verify_quorum(lab)}"

    for file in files.values():
        shutil.copy(file, folder)
    return Recording(
        name=incident.name,
        version=incident.version,
        leader=lab.leader.name,
        culprits=[member.name for member in lab.culprits],
        effect=effect,
        addresses=addresses,
        moved_to={m.name: m.host.address for m in lab.members if m.host.address != addresses[m.name]},
        captures={member.name: file.name for member, file in files.items()},
    )


def _record_here(incident: Incident, folder: Path) -> int:
    try:
        recording = record(incident, create_lab(incident), folder)
    except NoEffect as error:
        print(f"{incident.name}: DISCARDED: {error}")
        return 1
    finally:
        for log in SCRATCH.glob("*/etcd.log"):
            (folder / "logs").mkdir(exist_ok=True)
            shutil.copy(log, folder / "logs" / f"{incident.name}.{log.parent.name}.log")
    (folder / f"{incident.name}.json").write_text(json.dumps(recording, indent=1))
    print(f"{incident.name}: {recording['effect']}")
    return 0


def _record_in_sandbox(incident: Incident) -> bool:
    command = sandbox.sandboxed([sys.executable, *sys.orig_argv[1:], "--only", incident.name])
    return subprocess.run(command, check=False).returncode == 0


def main() -> int:
    """Record the missing incidents. Return 1 if one could not be recorded."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", type=Path)
    parser.add_argument("--set", choices=SETS, help="default: all")
    parser.add_argument("--only", nargs="+", metavar="NAME", help="incidents, such as host-powered-off")
    parser.add_argument("--jobs", type=int, default=6, help="clusters at a time")
    arguments = parser.parse_args()

    sets = [arguments.set] if arguments.set else SETS
    incidents = {incident.name: incident for set_name in sets for incident in load_incidents(set_name)}
    names = arguments.only or list(incidents)
    if unknown := set(names) - set(incidents):
        parser.error(f"there is no incident {min(unknown)} (available: {', '.join(incidents)})")
    if sandbox.inside():
        return _record_here(incidents[names[0]], arguments.folder)

    missing = [incidents[name] for name in names if not (arguments.folder / f"{name}.json").exists()]
    for version in {incident.version for incident in missing}:
        resolve(f"etcd@{version}")  # a sandbox cannot download it
    arguments.folder.mkdir(parents=True, exist_ok=True)
    with ThreadPoolExecutor(arguments.jobs) as pool:
        outcomes = zip(missing, pool.map(_record_in_sandbox, missing), strict=True)
        failed = [incident.name for incident, is_recorded in outcomes if not is_recorded]
    if failed:
        print(f"not recorded: {', '.join(failed)}. Run the command again to retry them.")
    return int(bool(failed))


if __name__ == "__main__":
    sys.exit(main())
