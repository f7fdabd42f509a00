"""Starts a cluster on a sandbox's loopback, attaches the monitor to its open streams, and detaches it under load."""

from __future__ import annotations

import base64
import contextlib
import http.client
import json
import pickle
import signal
import subprocess
import sys
import threading
import time
from functools import partial
from pathlib import Path
from random import Random

from pyroute2 import IPRoute

from raftmon.setup.process import sandbox
from raftmon.setup.util.waiting import eventually
from tests.witness.messages import S
from tests.witness.plans import Plan
from tests.witness.steering import PATIENCE_S, RAFTMON, sleep_until, steer, write_options

_CLIENT_PORTS = 2300
_PEER_PORTS = 2400
_AFTERMATH_S = 1


def _address(name: str, ports: int) -> str:
    return f"127.0.0.1:{ports + int(name.removeprefix('n'))}"


def _start_node(plan: Plan, name: str, etcd: Path, folder: Path) -> subprocess.Popen[bytes]:
    members = ",".join(f"{member}=http://{_address(member, _PEER_PORTS)}" for member in plan.names)
    command = [str(etcd), f"--name={name}", f"--data-dir={folder / 'data' / name}", f"--initial-cluster={members}"]
    for flag in ("listen-peer-urls", "initial-advertise-peer-urls"):
        command.append(f"--{flag}=http://{_address(name, _PEER_PORTS)}")
    for flag in ("listen-client-urls", "advertise-client-urls"):
        command.append(f"--{flag}=http://{_address(name, _CLIENT_PORTS)}")
    return subprocess.Popen(command, stderr=subprocess.DEVNULL)


def _request(name: str, method: str, **fields: str) -> bool:
    """Send a request to a node's JSON gateway, and return whether it succeeded."""
    body = json.dumps({field: base64.b64encode(text.encode()).decode() for field, text in fields.items()})
    connection = http.client.HTTPConnection(_address(name, _CLIENT_PORTS), timeout=1)
    with contextlib.suppress(OSError, http.client.HTTPException), contextlib.closing(connection):
        connection.request("POST", f"/v3/kv/{method}", body)
        return connection.getresponse().status == http.HTTPStatus.OK
    return False


def _send_requests(plan: Plan, name: str) -> None:
    random = Random(f"{plan.seed}/{name}")
    while True:
        key = random.choice([plan.key, "other"])
        if plan.value_bytes or random.random() < 0.5:
            _request(name, "put", key=key, value=str(random.getrandbits(32)).ljust(plan.value_bytes, "x"))
        else:
            _request(name, "range", key=key)
        time.sleep(plan.nodes / plan.rate)


def _attach(plan: Plan, folder: Path) -> subprocess.Popen[bytes]:
    command = [RAFTMON, "monitor", "--queue=5", "--system=etcd", "--install", f"--seed={plan.seed}"]
    command += [f"--record={folder / 'run'}", f"--store={folder / 'store'}"]
    command += [f"--node={name}={_address(name, _PEER_PORTS)}" for name in plan.names]
    monitor = subprocess.Popen(command + write_options(list(plan.rules), folder))
    eventually(lambda: "talks to this monitor" in (folder / "output.txt").read_text(), "the monitor", PATIENCE_S)
    return monitor


def play_attached(plan: Plan, etcd: Path, folder: Path) -> None:
    """The nodes and the clients end with the sandbox."""
    assert sandbox.inside(), "this changes the loopback interface and the firewall"
    signal.signal(signal.SIGINT, signal.default_int_handler)  # a shell's background job would pass on SIG_IGN
    with IPRoute() as netlink:
        netlink.link("set", index=1, state="up", mtu=plan.loopback_mtu)
    for name in plan.names:
        _start_node(plan, name, etcd, folder)
    for name in plan.names:
        eventually(partial(_request, name, "put", key="ready"), f"a write through {name}", PATIENCE_S)

    monitor = _attach(plan, folder)
    zero_ns = time.monotonic_ns()
    for name in plan.names:
        threading.Thread(target=_send_requests, args=(plan, name), daemon=True).start()
    steer(plan, folder, zero_ns)
    sleep_until(zero_ns + plan.seconds * S)
    monitor.send_signal(signal.SIGINT)
    monitor.wait(PATIENCE_S)
    time.sleep(_AFTERMATH_S)


if __name__ == "__main__":
    play_attached(*pickle.load(sys.stdin.buffer))
