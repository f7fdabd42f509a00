"""Copies a recorded failover of etcd into ./store and shows it. It needs no privileges and no server.

    make demo                                  in a checkout
    python -m raftmon.examples.recording       wherever raftmon is installed

``make recording`` records it again.
"""

import argparse
import sys
from pathlib import Path

from raftmon.driver import cli
from raftmon.driver.analysis.exports.archive import unpack
from raftmon.driver.analysis.report.report import write_report
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.run_folder import RunFolder, check_store
from raftmon.driver.wrapping import print_wrapped
from raftmon.setup.errors import EXIT_USAGE, InputError
from raftmon.setup.process.refusals import name_raftmon
from raftmon.setup.util.shell_commands import format_command

ARCHIVE = Path(__file__).with_name("failover.zip")
RULE = Path(__file__).resolve().parents[1] / "rules" / "lose_every_fifth_append.py"
STORE = Path("store")
ELECTION = ("messages", "--where", "kind ~ Vote and time > 0")


def copy_to_store() -> RunFolder:
    """Make the recording the run that commands read by default, and write its report. Raises InputError."""
    check_store(STORE)
    new_folders = [] if STORE.exists() else [STORE]
    path = unpack(ARCHIVE, STORE).path
    write_report(
        Recording.open(path), caption="This is a recording that comes with raftmon. No cluster ran on this machine."
    )

    run = RunFolder(path, [*new_folders, path.parent])
    run.make_latest()
    run.hand_over()
    return run


def main() -> int:
    """Show the election and the commands to try next, and return the exit status."""
    argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter).parse_args()
    try:
        run = copy_to_store()
    except InputError:
        print(f"raftmon: cannot copy the recording to {STORE.absolute()}: use a writable folder", file=sys.stderr)
        return EXIT_USAGE

    raftmon = name_raftmon()
    print_wrapped(
        "This is a RECORDING: no cluster runs on this machine. Three etcd nodes served clients. Their leader n1 was "
        "killed after 2 s, and the others held this election:",
        indent=0,
    )
    print(f"\n$ {raftmon} {format_command(*ELECTION)}", flush=True)
    status = cli.main(ELECTION)

    rule = RULE.relative_to(Path.cwd()) if RULE.is_relative_to(Path.cwd()) else RULE
    print("\nRead the recording's events, check it, and see what a rule would do to it:")
    for arguments in ("timeline", "check", format_command("messages", "--rules", rule)):
        print(f"    {raftmon} {arguments}")
    print(f"Open its report in a browser:\n    {run.path / 'report.html'}")
    return status


if __name__ == "__main__":
    sys.exit(main())
