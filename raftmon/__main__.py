"""``python -m raftmon``, and the command ``raftmon``."""

import os
import shlex
import shutil
import signal
import sys


def main() -> int:
    """Run the command; returns its exit status."""
    if signal.getsignal(signal.SIGINT) is signal.default_int_handler:
        signal.signal(signal.SIGINT, signal.SIG_DFL)  # Ctrl-C while modules load: there is nothing to tidy up
    is_under_sudo = "SUDO_UID" in os.environ and os.geteuid() == 0
    sys.dont_write_bytecode |= is_under_sudo  # after an early Ctrl-C, root's folders would stay
    from raftmon.driver.cli import main as run
    from raftmon.setup.errors import EXIT_UNKNOWN
    from raftmon.setup.process import ownership, refusals

    os.environ[refusals.ARGUMENTS_VARIABLE] = shlex.join(sys.argv[1:])
    try:
        status = run()
    finally:
        ownership.hand_over_checkout()

    # The verdict of `make run` suggests commands, which the user's shell may not find yet.
    if refusals.MAKE_GOAL_VARIABLE in os.environ and status <= EXIT_UNKNOWN and not shutil.which("raftmon"):
        print("To put raftmon on your PATH: . .venv/bin/activate", file=sys.stderr)
    return status


if __name__ == "__main__":
    sys.exit(main())
