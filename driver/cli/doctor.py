"""Check that this machine can run raftmon by trying everything a run needs: namespaces, veths, iptables, a packet
through a queue, a rewritten TCP connection, the store. Runs in sandboxes; changes nothing on the machine.

Exit status: 0 if raftmon can run here (warnings allowed), 70 if not.

raftmon doctor
raftmon doctor --json
"""

from __future__ import annotations

import argparse
import dataclasses

from raftmon.driver.cli.arguments import CommandParser, command
from raftmon.driver.cli.console import print_json
from raftmon.monitor.attach.chains import find_stale
from raftmon.setup.errors import EXIT_INTERNAL, NEEDS_LINUX, RaftmonError
from raftmon.setup.preflight import ProbeReport, examine, examine_store, fit
from raftmon.setup.speedups import loader
from raftmon.setup.speedups.compiler import find_blocker
from raftmon.setup.util.syscalls import is_linux

_MARKS = {"ok": "ok", "warning": "WARN", "failed": "FAIL", "skipped": "-"}


@command(__doc__)
def parser(options: CommandParser) -> None:
    options.share("json")
    options.add_store()


def main(arguments: argparse.Namespace) -> int:
    """Probe the machine and print the results. Return 0 if raftmon can run here, else 70."""
    if not is_linux():
        raise RaftmonError(NEEDS_LINUX)
    findings = [*examine(), *examine_store(arguments.store), _check_compiled_modules()]
    for chain in find_stale():
        why = f"{chain.name} of a killed monitor is in force"
        advice = f"remove it: {chain.removal()}"
        findings.append(ProbeReport("stale chain", "warning", why, advice))
    if arguments.json:
        print_json([dataclasses.asdict(finding) for finding in findings])
    else:
        advised = {""}  # one cause may fail several probes
        for finding in findings:
            print(f"{_MARKS[finding.state]:<5} {finding.name:<18} {finding.words}")
            if finding.advice not in advised:
                advised.add(finding.advice)
                print(f"      {'':<18} -> {finding.advice}")
        print(f"raftmon {'can run here' if fit(findings) else 'cannot run here yet: see the first FAIL above'}")
    return 0 if fit(findings) else EXIT_INTERNAL


def _check_compiled_modules() -> ProbeReport:
    """Report whether the optional compiled modules are in use, and if not, why."""
    name = "compiled parts"
    slower = "everything works, but decoding and long histories take 3 to 6 times as long"
    if not loader.wanted():
        return ProbeReport(name, "warning", f"RAFTMON_INTERPRETED is set: {slower}")
    uncompiled = loader.missing()
    if not uncompiled:
        return ProbeReport(name, "ok", "decoding, reading histories and searching are compiled")
    if why := find_blocker():
        return ProbeReport(
            name,
            "warning",
            f"could not be compiled: {slower}",
            f"{why}; then run python -m raftmon.setup.speedups.compiler",
        )
    missing = f"{len(uncompiled)} of {len(loader.TWINS)}"
    return ProbeReport(
        name,
        "warning",
        f"not compiled yet ({missing}): {slower}",
        "raftmon compiles them in the background after the next run",
    )
