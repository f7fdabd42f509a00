"""Clients in a separate process, which can be stopped together with the nodes. Their timeouts then stop too.

The first line of standard input has ``system``, ``options`` and ``nodes``. Each other line is an operation, with
``id``, ``f``, ``node``, ``key`` and ``value``. Each response is a line with ``id``, ``outcome`` and ``value``, in any
order.
"""

from __future__ import annotations

import contextlib
import os
import sys
import threading
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any

import orjson

from raftmon.adapters.base import Client, Definite, open_client
from raftmon.adapters.capabilities import OneNode
from raftmon.adapters.file_check import DescribedByFile
from raftmon.adapters.hooks import hooks
from raftmon.adapters.registry import system
from raftmon.driver.histories.operation import Outcome
from raftmon.setup.topology import Host, Topology

_PATIENCE_S = 3600.0


def main() -> int:
    """Execute operations until the end of input, each in its own thread and connection. Return 0."""
    output = os.dup(1)
    os.dup2(2, 1)  # what an adapter prints goes to the log and not between our lines

    setup = orjson.loads(sys.stdin.buffer.readline())
    adapter = system(setup["system"], setup["options"])
    hooks(adapter).client_class()  # imports its library now
    nodes = [Host(**node) for node in setup["nodes"]]
    topology = Topology(tuple(nodes))
    connect = {node.name: partial(open_client, adapter, node, _PATIENCE_S, topology) for node in nodes}

    # The client of a TOML file would first write a probe, which would take the place of the write in the schedule.
    writes_directly = isinstance(adapter, DescribedByFile)
    for line in sys.stdin.buffer:
        request = orjson.loads(line)
        arguments = (output, connect[request["node"]], request, writes_directly)
        threading.Thread(target=_execute, args=arguments, daemon=True).start()
    return 0


def _execute(output: int, connect: Callable[[], Client], request: Mapping[str, Any], writes_directly: bool) -> None:
    """Run one operation on a new connection, and write its outcome to the file descriptor ``output``."""
    value = request["value"]
    outcome = Outcome.OK
    try:
        with contextlib.closing(connect()) as client:
            if request["f"] == "write":
                if writes_directly and isinstance(client, OneNode):
                    client.stay_at_node()
                client.write(request["key"], value)
            else:
                value = client.read(request["key"])
    except Definite:
        outcome = Outcome.FAIL
    except Exception:  # as of all clients: whatever else it raises, the operation may have happened
        outcome = Outcome.INFO if request["f"] == "write" else Outcome.FAIL

    response = {"id": request["id"], "outcome": outcome.value, "value": value}
    os.write(output, orjson.dumps(response, default=str) + b"\n")


if __name__ == "__main__":
    raise SystemExit(main())
