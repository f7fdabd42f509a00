"""One client's thread, for tests: made for a workload, and what it wrote down."""

from __future__ import annotations

import orjson

from raftmon.driver.histories.event_writer import EventWriter
from raftmon.driver.run.clients.host_config import HostConfig
from raftmon.driver.run.clients.worker import ClientThread, StartSignal
from raftmon.driver.run.spec import LoadSpec


def one_worker(path, workload, connect, start_signal=None, *, slot=0, slots=1, node="n1", others=(), arrivals=None):
    """The worker of a slot, and a function that closes its history (in ``path``) and gives the events in it."""
    writer = EventWriter(path)
    load = LoadSpec(seed="1", clients=slots)
    config = HostConfig("c1", 0, 1, [slot], {slot: node}, [], str(path.parent), load, "none", {}, 20.0)
    every = {node: connect, **{f"other-{number}": one for number, one in enumerate(others)}}
    worker = ClientThread(config, slot, every, workload, writer, start_signal or StartSignal())
    worker._arrivals = arrivals

    def written():
        writer.close()
        return [orjson.loads(line) for line in path.read_bytes().splitlines()]

    return worker, written
