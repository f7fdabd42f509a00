"""The client of a run: ``python -m tests.tools.random_traffic.client SYSTEM SEED REQUESTS``.

Among random requests, it uses two pairs of keys. If the second key of a pair is renamed to the first one in the
capture, the server seems to have returned a stale value, or to have lost one.
"""

from __future__ import annotations

import importlib
import os
import random
import sys

PLANTS = {"stale": ("planted1", "planted2"), "lost": ("planted3", "planted4")}
KEYS = ["a", "b", "ab", "a" * 70, "a" * 70 + "b"]
VALUES = [b"0", b"1", b"2", b"", b"0.50", b'{"a": 1}', b"\xff\xfe", b"x" * 100, b"x" * 300, b"x" * 299 + b"y"]
"""Few values, so that a missed write looks like a stale read."""


def main(system: str, seed: str, requests: str) -> None:
    """Send the requests to the first node."""
    chance = random.Random(int(seed))
    endpoint = os.environ["RAFTMON_ENDPOINTS"].split(",")[0].removeprefix("http://")
    client = importlib.import_module(f"tests.tools.random_traffic.{system}_requests").RandomClient(endpoint, chance)

    plant_at = chance.randrange(int(requests))
    for number in range(int(requests)):
        if number == plant_at:
            client.write(PLANTS["stale"][0], b"old")
            client.write(PLANTS["lost"][0], b"kept")
            client.write(PLANTS["stale"][1], b"new")
            client.read(PLANTS["stale"][0])
            client.read(PLANTS["lost"][1])
        client.send_random()


if __name__ == "__main__":
    main(*sys.argv[1:])
