"""Finds out whether the user may use sudo. ``newer_python`` needs that, so this keeps to the syntax of Python 3.6."""

import subprocess


def may_use_sudo() -> bool:
    """Whether sudo works for this user, with a password or without. It never does inside a user namespace."""
    # Unlike `sudo -n true`, this distinguishes a user who needs a password from one who has no rule.
    status, output = subprocess.getstatusoutput("LC_ALL=C sudo -n -v")
    return status == 0 or "is required" in output  # "a password" in sudo, "interactive authentication" in sudo-rs
