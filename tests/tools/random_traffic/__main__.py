"""Sends random requests to one healthy server of each protocol. Fails if a verdict on their traffic is wrong."""

from __future__ import annotations

import argparse
import shutil
import sys
import tempfile
from pathlib import Path

from tests.tools.random_traffic.trial import REQUESTS, find_wrong_verdicts


def main() -> int:
    """Run the trials, and keep the files of those that fail."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--systems", nargs="+", choices=REQUESTS, default=list(REQUESTS))
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--rounds", type=int, default=5, help="trials per system")
    parser.add_argument("--scale", type=int, default=10, help="requests, as a multiple of those in make test")
    arguments = parser.parse_args()

    status = 0
    for seed in range(arguments.seed, arguments.seed + arguments.rounds):
        for system in arguments.systems:
            folder = Path(tempfile.mkdtemp(prefix=f"traffic-{system}-"))
            wrong = list(find_wrong_verdicts(system, seed, arguments.scale, folder))
            print(f"{system}, seed {seed}: {len(wrong)} wrong verdicts", *wrong, sep="\n  ", flush=True)
            if wrong:
                status = 1
            else:
                shutil.rmtree(folder)
    return status


if __name__ == "__main__":
    sys.exit(main())
