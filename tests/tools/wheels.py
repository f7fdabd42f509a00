"""Checks ``NEWEST_PYTHON`` and ``WITHOUT_WHEELS`` against the package index (``make lock``). Needs uv on PATH."""

import configparser
import os
import re
import subprocess
import sys

from raftmon.setup.host import ROOT
from raftmon.setup.python_packages import COMPILED, LOCK_FILE, NEWEST_PYTHON, WITHOUT_WHEELS, uv_settings

OLDEST_MINOR = 11
ALWAYS_BUILT = ("pysyncobj", *COMPILED)  # pysyncobj has no wheel, but needs no compiler


def list_without_wheels(minor: int) -> list[str]:
    """Return the locked packages of ``make test`` that have no wheel for a Python on this platform."""
    config = configparser.ConfigParser()
    config.read(ROOT / "setup.cfg")
    requirements = config["options"]["install_requires"] + config["options.extras_require"]["test"]
    lacking: list[str] = []
    while True:  # uv names one package at a time
        command = ["uv", "pip", "compile", "-q", "-", "-c", LOCK_FILE, f"--python-version=3.{minor}"]
        command += ["--only-binary=:all:", *(f"--no-binary={name}" for name in (*ALWAYS_BUILT, *lacking))]
        environment = os.environ | uv_settings(os.environ)
        done = subprocess.run(
            command, input=requirements, cwd=ROOT, env=environment, capture_output=True, text=True, check=False
        )
        if done.returncode == 0:
            return sorted(lacking)
        named = re.search(r"Wheels are required for `(.+?)`", done.stderr)
        if named is None or named[1] in lacking:
            sys.exit(done.stderr)
        lacking.append(named[1])


def main() -> int:
    status = 0
    for minor in range(OLDEST_MINOR, NEWEST_PYTHON[1] + 2):
        expected = sorted(WITHOUT_WHEELS) if minor > NEWEST_PYTHON[1] else []
        if (lacking := list_without_wheels(minor)) != expected:
            print(f"Python 3.{minor} lacks wheels of {lacking}, not of {expected}: correct setup/python_packages.py")
            status = 1
    return status


if __name__ == "__main__":
    sys.exit(main())
