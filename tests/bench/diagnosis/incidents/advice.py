"""Follow the advice of ``raftmon explain`` in the lab: ``python -m tests.bench.diagnosis.incidents.advice NAME``.

It prints the first finding of each capture, and the output of the advised commands on a struck and on another member.
The reader decides whether that confirms the cause. The commands need ping, mtr, openssl and iostat.
"""

from __future__ import annotations

import argparse
import os
import re
import subprocess
import sys
from dataclasses import replace

from raftmon.setup.binaries.servers import resolve
from raftmon.setup.network.namespaces import in_namespace
from raftmon.setup.process import sandbox
from tests.bench.diagnosis.incidents.cases import SETS, load_incidents
from tests.bench.diagnosis.incidents.lab import Lab
from tests.bench.diagnosis.incidents.member import Member
from tests.bench.diagnosis.incidents.record import SCRATCH, create_lab, record
from tests.bench.diagnosis.incidents.score import explain

_MAX_AGE_S = 20
_MAX_LINES = 14
_COMMAND = re.compile(r"`((?!raftmon|or )[a-z][^`]*)`")
_METRIC = re.compile(r"\betcd_[a-z_]+")


def _run_on(member: Member, command: str) -> None:
    environment = os.environ | {
        "PATH": f"{resolve('etcd').path.parent}:{os.environ['PATH']}",
        "MTR_OPTIONS": "--report --report-cycles 5 --no-dns",
    }
    with in_namespace(member.name):
        argv = [*member.wrapper, "timeout", "--signal=INT", "12", "sh", "-c", command]
        done = subprocess.run(argv, env=environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    print(f"{member.name}$ {command}", *(f"    {line}" for line in done.stdout.splitlines()[-_MAX_LINES:]), sep="\n")


def _follow(lab: Lab, advice: str) -> None:
    """Run the advice's commands, with its placeholders filled in, and read the metrics that it names."""
    commands = _COMMAND.findall(advice)
    commands += [f"curl -s 127.0.0.1:2379/metrics | grep -E '^{name}_(sum|count)'" for name in _METRIC.findall(advice)]
    for command in commands:
        if command.endswith(" NAME"):
            command = command.replace("NAME", lab.witness.name)
        for member in (lab.witness, lab.member):
            if member not in lab.powered_off:
                _run_on(member, command)


def main() -> int:
    """Stage one incident, and follow the advice."""
    incidents = {incident.name: incident for set_name in SETS for incident in load_incidents(set_name)}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("name", choices=incidents, metavar="NAME", help="an incident, such as wrong-mtu")
    incident = incidents[parser.parse_args().name]
    for server in ("etcd", f"etcd@{incident.version}"):
        resolve(server)  # a sandbox cannot download it
    sandbox.enter()

    incident = replace(incident, age_s=min(incident.age_s, _MAX_AGE_S))
    lab = create_lab(incident)
    (SCRATCH / "captures").mkdir()
    recording = record(incident, lab, SCRATCH / "captures")
    print(f"{incident.story} Struck: {', '.join(recording['culprits'])}; {recording['effect']}")

    followed = set()
    for name in recording["captures"].values():
        answer = explain(SCRATCH / name, recording["addresses"])
        for finding in answer["findings"][:1] if answer else ():
            print(f"\n{name}: {finding['reason']}\nnext: {finding['advice']}")
            if finding["advice"] not in followed:
                followed.add(finding["advice"])
                _follow(lab, finding["advice"])
    return 0


if __name__ == "__main__":
    sys.exit(main())
