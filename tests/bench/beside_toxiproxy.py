"""etcd's Go client on slow links, behind raftmon and behind toxiproxy: ``python -m tests.bench.beside_toxiproxy``.

The client writes to three nodes as fast as they answer. Only the links between the nodes have the delay. raftmon
records all packets, and checks the messages and the client's history. Use a quiet machine.
"""

from __future__ import annotations

import argparse
import contextlib
import hashlib
import http.client
import os
import pwd
import shlex
import shutil
import socket
import statistics
import subprocess
import sys
import tempfile
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import orjson

from raftmon.adapters.registry import with_server
from raftmon.driver.cli.console import machine
from raftmon.driver.storage.recording import Recording
from raftmon.setup.binaries.toolchains import Go
from raftmon.setup.util.cache import cache_home, ensure_entry
from raftmon.setup.util.temporary_folder import temporary_folder
from raftmon.setup.util.waiting import eventually
from tests.bench.runs import Account, Outcome, format_share, run_as

_TOXIPROXY = "github.com/Shopify/toxiproxy/v2/cmd/server"
_MODULES = (f"{_TOXIPROXY}@v2.11.0", "go.etcd.io/etcd/client/v3@v3.5.30")
_WRITERS_SOURCE = Path(__file__).with_name("etcd_writers") / "main.go"
_LOADS = ("64:256:0", "64:10000:0", "64:256:5", "64:10000:5", "8:500000:5", "64:2000:1", "16:100000:25")
_NODES = ("n1", "n2", "n3")
_LOOPBACK = "127.0.0.1"
_START_S = 30
_USUAL_SOCKET_BYTES = 208 << 10
_DIRECT, _PROXIED = "no proxy", "toxiproxy"


class Load(NamedTuple):
    """One row of the table. ``delay_ms`` is that of each direction."""

    writers: int
    value_bytes: int
    delay_ms: int

    @classmethod
    def parse(cls, text: str) -> Load:
        """Parse ``WRITERS:BYTES:MS``."""
        return cls(*map(int, text.split(":")))

    def __str__(self) -> str:
        return f"{self.writers} writers, {self.value_bytes:,} bytes, {self.delay_ms} ms"


def build_programs() -> Path:
    """Return the folder of ``toxiproxy`` and ``etcd-writers``, which are built once."""

    def build_into(folder: Path) -> None:
        go = Go(cache_home() / "toolchains")
        with temporary_folder(".build-", folder) as module:
            shutil.copy(_WRITERS_SOURCE, module)
            go("begin the benchmark's build", module, "mod", "init", "etcd-writers")
            go("fetch toxiproxy and etcd's client", module, "get", *_MODULES)
            for name, package in (("toxiproxy", _TOXIPROXY), ("etcd-writers", ".")):
                go.build(name, package, module, ["-trimpath"], folder / name)

    digest = hashlib.sha256(_WRITERS_SOURCE.read_bytes() + orjson.dumps(_MODULES)).hexdigest()[:12]
    return ensure_entry(cache_home() / "bench", f"toxiproxy-{digest}", "toxiproxy", build_into).parent


def _find_free_addresses(count: int) -> Iterator[str]:
    with contextlib.ExitStack() as sockets:
        ports = [sockets.enter_context(socket.create_server((_LOOPBACK, 0))).getsockname()[1] for _ in range(count)]
    return (f"{_LOOPBACK}:{port}" for port in ports)


def _request(address: str, path: str, **body: object) -> None:
    """Get a path, or post the ``body`` to it, as soon as a server that is starting accepts that."""

    def succeeds() -> bool:
        with contextlib.closing(http.client.HTTPConnection(address, timeout=_START_S)) as connection:
            try:
                connection.request("POST" if body else "GET", path, orjson.dumps(body) if body else None)
                return connection.getresponse().status in (http.client.OK, http.client.CREATED)
            except OSError:
                return False

    eventually(succeeds, f"{address}{path}", _START_S)


def _read_rate(output: bytes, label: str, facts: str = "") -> float:
    """Return the writes per second that the client has printed, and print a line about them."""
    result = orjson.loads(next(line for line in output.splitlines() if line.startswith(b'{"rate"')))
    print(f"{label}: {result['rate']:,.0f} writes a second, {result['failed']} failed. {facts}", flush=True)
    return float(result["rate"])


def measure_on_loopback(options: argparse.Namespace, load: Load, column: str) -> Outcome:
    """Run the nodes without raftmon. In toxiproxy's column, it stands before each peer port."""
    addresses = _find_free_addresses(3 * len(_NODES) + 1)
    clients = {node: next(addresses) for node in _NODES}
    peers = {node: next(addresses) for node in _NODES}
    advertised = {node: next(addresses) for node in _NODES} if column == _PROXIED else peers

    with tempfile.TemporaryDirectory(prefix="raftmon-bench-") as folder, contextlib.ExitStack() as processes:

        def start(*command: str | Path) -> None:
            process = subprocess.Popen(
                command, cwd=folder, env={}, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
            )
            processes.enter_context(process)
            processes.callback(process.kill)

        if column == _PROXIED:
            api = next(addresses)
            start(options.programs / "toxiproxy", "-host", _LOOPBACK, "-port", api.partition(":")[2])
            latency = {"type": "latency", "attributes": {"latency": load.delay_ms}}
            for node in _NODES:
                _request(api, "/proxies", name=node, listen=advertised[node], upstream=peers[node])
                for stream in ("upstream", "downstream") if load.delay_ms else ():
                    _request(api, f"/proxies/{node}/toxics", stream=stream, **latency)

        members = ",".join(f"{node}=http://{advertised[node]}" for node in _NODES)
        for node in _NODES:
            start(
                options.server,
                f"--name={node}",
                f"--listen-peer-urls=http://{peers[node]}",
                f"--initial-advertise-peer-urls=http://{advertised[node]}",
                f"--listen-client-urls=http://{clients[node]}",
                f"--advertise-client-urls=http://{clients[node]}",
                f"--initial-cluster={members}",
                "--log-level=error",
            )
        for address in clients.values():
            _request(address, "/health")

        arguments = map(str, (load.writers, load.value_bytes, options.seconds))
        output = subprocess.check_output([options.programs / "etcd-writers", ",".join(clients.values()), *arguments])
    return Outcome(_read_rate(output, f"{load}, {column}"), is_limited=False)


def measure_in_raftmon(options: argparse.Namespace, load: Load, column: str, account: Account) -> Outcome:
    """Run the nodes and the client by ``raftmon run``, with its defaults."""
    program = shlex.quote(str(options.programs / "etcd-writers"))
    script = f"exec {program} $RAFTMON_ENDPOINTS {load.writers} {load.value_bytes} {options.seconds}"
    arguments = ["--server", options.server, "--client", shlex.join(["sh", "-c", script])]
    if load.delay_ms:
        arguments += ["--rule", f"*<->* delay {load.delay_ms}ms"]

    with tempfile.TemporaryDirectory(prefix="raftmon-bench-") as folder:
        run, facts = run_as(account, options.raftmon, arguments, folder)
        rate = _read_rate((run.path / "clients/c1/stdout.log").read_bytes(), f"{load}, {column}", facts)
        return Outcome(rate, is_limited=Recording(run).counters.bottleneck is not None)


def main() -> None:
    """Measure, and print a table in Markdown."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("loads", nargs="*", type=Load.parse, metavar="WRITERS:BYTES:MS")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=int, default=4, help="of each run")
    parser.add_argument(
        "--without-root",
        action="store_true",
        help="as root: also run as ordinary users, who must be able to read the checkout",
    )
    parser.add_argument("--raftmon", type=Path, default=Path(sys.executable).with_name("raftmon"), help="the command")
    options = parser.parse_args()
    options.server = with_server("etcd", None, {})["server"]
    options.programs = build_programs()
    loads = options.loads or list(map(Load.parse, _LOADS))
    caller = pwd.getpwuid(os.geteuid())
    users = {"raftmon": Account(caller)}
    if options.without_root and caller.pw_uid == 0:
        users["user, 208 KiB"] = Account(pwd.getpwnam("nobody"), _USUAL_SOCKET_BYTES)
        users["user on an older kernel, 208 KiB"] = Account(caller, _USUAL_SOCKET_BYTES)
        users["user on an older kernel, 4 MiB"] = Account(caller, 4 << 20)

    print(machine(), flush=True)
    outcomes: defaultdict[tuple[Load, str], list[Outcome]] = defaultdict(list)
    rows = []
    for load in loads:
        baselines = [_PROXIED] if load.delay_ms else [_DIRECT, _PROXIED]
        rows += [(load, baseline) for baseline in baselines]
        for _ in range(options.rounds):
            for baseline in baselines:
                outcomes[load, baseline].append(measure_on_loopback(options, load, baseline))
            for column, account in users.items():
                outcomes[load, column].append(measure_in_raftmon(options, load, column, account))

    print(f"\n| load | beside | its writes a second | {' | '.join(users)} |\n|---|---|---|{'---|' * len(users)}")
    for load, baseline in rows:
        rate = statistics.mean(outcome.operations for outcome in outcomes[load, baseline])
        cells = [format_share(outcomes[load, column], outcomes[load, baseline]) for column in users]
        print(f"| {load} | {baseline} | {rate:,.0f} | {' | '.join(cells)} |")


if __name__ == "__main__":
    main()
