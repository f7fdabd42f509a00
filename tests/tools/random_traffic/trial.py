"""Runs the random client on one healthy server, and checks its capture in several ways."""

from __future__ import annotations

import random
import shlex
import sys
from collections.abc import Iterator
from pathlib import Path

from raftmon.driver.checkers.base import combine
from raftmon.driver.checkers.runner import check_safely
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.driver.tools.captures.verdict import check_captures
from raftmon.monitor.packets.capture_reader import read_capture
from tests.driver.tools.captures.made_captures import write_capture
from tests.support.command_line import raftmon
from tests.support.results import read_results
from tests.tools.random_traffic.client import PLANTS

REQUESTS = {"redis": 600, "etcd": 200, "consul": 150, "zookeeper": 150, "nats": 200, "kafka": 6}
"""The number of random steps in a short trial."""
_ROOT = Path(__file__).resolve().parents[3]
_BEGINNINGS = 3
_LIMIT_S = 1800


def find_wrong_verdicts(system: str, seed: int, scale: int, folder: Path) -> Iterator[str]:
    """Yield a description of each wrong verdict. ``scale`` multiplies the number of requests."""
    client = [sys.executable, "-m", "tests.tools.random_traffic.client", system, seed, REQUESTS[system] * scale]
    program = shlex.join(map(str, ["env", f"PYTHONPATH={_ROOT}", *client]))
    options = ["--system", system, "--nodes", 1, "--fault", "none", "--duration", _LIMIT_S, "--store", folder]
    run = raftmon("run", "--client", program, *options, timeout=2 * _LIMIT_S)
    if run.returncode and not is_unknown_for_unnamed_keys(folder / "latest"):
        yield f"the run ended with {run.returncode}: {run.stdout}{run.stderr}"
    capture = folder / "latest" / "clients.pcapng"
    if capture.exists():
        yield from check_variants(capture, seed, folder)


def is_unknown_for_unnamed_keys(run: Path) -> bool:
    """Whether a run is unknown only because a request such as SWAPDB changed keys that it does not name."""
    results = read_results(RunFolder(run))
    undecided = [row["sentence"] for row in results.get("checkers", {}).values() if row["valid"] != "valid"]
    is_due_to_request = bool(undecided) and all("a request that does not name the key" in text for text in undecided)
    return results.get("valid") == "unknown" and is_due_to_request


def check_variants(capture: Path, seed: int, folder: Path) -> Iterator[str]:
    """Check a capture as it is, begun in the middle, and with planted violations. Yield the wrong verdicts."""
    packets = [(packet.time_ns, packet.data) for packet in read_capture(capture)]

    def expect(allowed, name, variant, *, closed):
        path = write_capture(folder / f"{name}.pcapng", variant)
        _, results = check_captures([path], check_safely, closed=closed)
        # A request such as SWAPDB changes keys that it does not name, which makes a healthy capture unknown.
        is_rightly_unknown = "valid" in allowed and all("request" in result.details for result in results)
        if combine(results).value not in allowed and not is_rightly_unknown:
            yield f"{path}{' --closed' * closed}: {'; '.join(result.sentence for result in results)}"

    beginnings = random.Random(seed).sample(range(len(packets)), _BEGINNINGS)
    for closed in (False, True):
        yield from expect(["valid"], "whole", packets, closed=closed)
        for first in beginnings:
            yield from expect(["valid", "unknown"], f"from-{first}", packets[first:], closed=closed)

    for name, (key, renamed) in PLANTS.items():
        planted = [(time_ns, data.replace(renamed.encode(), key.encode())) for time_ns, data in packets]
        yield from expect(["invalid"], name, planted, closed=True)
