"""``python -m raftmon``, and the command ``raftmon``."""

import os
import signal
import sys


def main() -> int:
    """Run the command; returns its exit status."""
    if signal.getsignal(signal.SIGINT) is signal.default_int_handler:
        signal.signal(signal.SIGINT, signal.SIG_DFL)  # Ctrl-C while modules load: there is nothing to tidy up
    if "SUDO_UID" in os.environ and os.geteuid() == 0:
        return _run_under_sudo()
    from raftmon.driver.cli import main as run

    return run()


def _run_under_sudo() -> int:
    """Run the command, and leave nothing in the checkout that its owner cannot change."""
    sys.dont_write_bytecode = True  # after an early Ctrl-C, root's folders would stay
    from raftmon.driver.cli import main as run
    from raftmon.setup.process.ownership import hand_over_checkout

    try:
        return run()
    finally:
        hand_over_checkout()


if __name__ == "__main__":
    sys.exit(main())
