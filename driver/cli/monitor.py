"""Attach to an existing cluster: monitor, filter and record its traffic in this network namespace: on a router,
inside a Mininet host or switch, or on loopback where nodes differ by port. Needs CAP_NET_ADMIN here.

raftmon monitor --queue 5 --node n1=10.0.0.1 --node n2=10.0.0.2:2380 --record out --install
raftmon monitor --queue 5 --node n1=127.0.0.1:2380 --node n2=127.0.0.1:12380 --rule 'n1->n2 drop 10%'
raftmon monitor --clients 2379                  # what do the clients of a live etcd see?
raftmon monitor --system etcd --record out --install --queue 5 --node …  # see: raftmon messages out --follow
"""

from __future__ import annotations

import argparse
import contextlib
import fcntl
import os
import signal
import sys
import threading
import time
from collections.abc import Iterator
from pathlib import Path

from raftmon.driver.analysis.results.live_warnings import LiveWarnings
from raftmon.driver.cli.arguments import CommandParser, command
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.monitor.attach.chains import (
    bridges,
    find_largest_mtu,
    local_addresses,
    parse_hosts,
    plan,
    unreached,
    unseen,
)
from raftmon.monitor.attach.guardian import installed
from raftmon.monitor.config import MonitorConfig, MonitoredHost
from raftmon.monitor.process import Monitor
from raftmon.monitor.raft.codecs.table import all_codecs, codec_of
from raftmon.setup.errors import InputError, RaftmonError
from raftmon.setup.network.nfqueue import MOST_BYTES
from raftmon.setup.plugins.registry import whole_path
from raftmon.setup.util.temporary_folder import temporary_folder

_CAPTURE = "clients.pcapng"
_RECORDED = (_CAPTURE, "packets.pcapng", "messages.sqlite", "monitor.json")
_WARN_EVERY_S = 1.0


@command(__doc__)
def parser(options: CommandParser) -> None:
    options.add("--queue N", "the NFQUEUE number to serve", int)
    options.add(
        "--clients PORT",
        "instead of the traffic between nodes: copy that of clients with these TCP ports (default: all), and say "
        "every few seconds whether what they saw can be right. Exit status as of `raftmon check`",
        int,
        nargs="*",
    )
    options.add("--interface NAME", "with --clients: only the packets of this one (default: all)")
    options.add("--closed", "with --clients: no client elsewhere writes (docs/captures.md)")
    options.add("--tls-keys FILE", "with --clients: decrypt TLS with this key log (SSLKEYLOGFILE)", Path)
    options.add("--node NAME=ADDRESS[:PORT]", "one node; give it for each", many=True)
    options.add(
        "--present NAME=ADDRESS",
        "the address under which its peers know the node; this host must be the route to it",
        many=True,
    )
    options.add(
        "--record DIR", "write packets.pcapng, messages.sqlite, events.jsonl, monitor.json and report.html there", Path
    )
    options.add("--store DIR", "with --record: the store that lists the recording (default: ./store)", Path)
    options.add("--system NAME", "what the nodes run: its messages are decoded, and rules may name them")
    options.add("--codec CODEC", "a codec by name, or your own FILE.py", many=True)
    options.add("--rules FILE.py", "rules in Python", many=True)
    options.add("--rule RULE", "a one-line rule in force from the start", many=True)
    options.add("--rule-option K=V", "sets context.options[K] in your rules files; repeatable", many=True)
    options.add("--strict", "end at the first exception in a rule's Python code")
    options.add("--malformed", "what to do with malformed packets", choices=("accept", "drop"), default="accept")
    options.add("--seed N", "random seed of the rules", default="0")
    options.add("--install", "add the iptables rules, and remove them on exit")


def main(arguments: argparse.Namespace) -> int:
    """Serve until interrupted."""
    if arguments.clients is not None:
        return _watch_clients(arguments)
    if arguments.queue is None:
        raise InputError("raftmon monitor needs --queue N and the nodes, or --clients")
    if arguments.interface or arguments.closed or arguments.tls_keys:
        raise InputError("--interface, --closed and --tls-keys need --clients")
    if arguments.store is not None and arguments.record is None:
        raise InputError("--store lists a recording: give --record DIR too")

    hosts = parse_hosts(arguments.node, arguments.present)
    with _open_recording_folder(arguments.record) as folder:
        _serve(arguments, hosts, folder)
        _conclude(arguments, RunFolder(folder))
    return 0


def _warn(text: str) -> None:
    print(f"raftmon monitor: {text}", file=sys.stderr, flush=True)


def _keep_warning(process: Monitor, ended: threading.Event) -> None:
    """Print each problem of the live monitor once, until it has ended."""
    warnings = LiveWarnings()
    while not ended.wait(_WARN_EVERY_S):
        with contextlib.suppress(TimeoutError, OSError):  # the loop is busy or has ended, or the terminal is gone
            counters = process.loop.post(process.counters).result(_WARN_EVERY_S)
            for warning in warnings.find_new(counters, time.monotonic()):
                _warn(f"warning: {warning}")


def _conclude(arguments: argparse.Namespace, recording: RunFolder) -> None:
    """Write the report of a recording, and print the summary."""
    # The checkers are imported late, so that they do not delay the monitor's start.
    from raftmon.driver.analysis.report.attached import store_recording
    from raftmon.driver.analysis.results.attached import judge_recording
    from raftmon.driver.analysis.results.summary import box
    from raftmon.driver.cli.console import NeutralConsole

    results = judge_recording(recording)
    stored_path = ""
    if arguments.record is not None:
        try:
            stored_path = str(store_recording(recording, results, arguments.store or Path("store")).path)
        except (RaftmonError, OSError) as error:
            _warn(f"the recording is complete, but it has no report: {error}")

    with contextlib.suppress(OSError):  # after SIGHUP, the terminal is gone
        NeutralConsole(highlight=False).print(box(results, stored_path))


def _watch_clients(arguments: argparse.Namespace) -> int:
    from raftmon.driver.analysis.captures.live import (
        ClientWatch,  # with the checkers, which a monitor of nodes does not need
    )

    if arguments.queue is not None or arguments.node or arguments.rule or arguments.rules or arguments.install:
        raise InputError("--clients copies packets and needs no queue: leave --queue, --node, --rule and --install out")
    for name in ("present", "system", "codec", "strict", "store"):
        if getattr(arguments, name):
            _warn(f"warning: --{name} has no effect with --clients")
    if any(not 0 < port < 65_536 for port in arguments.clients) or len(arguments.clients) > 100:
        raise InputError("--clients takes up to 100 TCP ports, from 1 to 65535")

    with contextlib.ExitStack() as stack:
        record = (
            None
            if arguments.record is None
            else stack.enter_context(_open_recording_folder(arguments.record)) / _CAPTURE
        )
        ports = [*dict.fromkeys(arguments.clients)]
        interface = arguments.interface
        return ClientWatch(ports, interface, record, closed=arguments.closed, tls_keys=arguments.tls_keys).run()


def _serve(arguments: argparse.Namespace, hosts: tuple[MonitoredHost, ...], folder: Path) -> None:
    codecs = all_codecs(arguments.codec)
    system = arguments.system
    if system is None and arguments.codec:
        system = codecs[0].name  # a codec of one's own says what it is for
    elif system is not None and codec_of(system, codecs) is None:
        names = sorted({name.rstrip("*") for codec in codecs for name in (codec.name, *codec.systems)})
        raise InputError(f"--system {system}: no codec reads its messages; there are codecs for {', '.join(names)}")

    interface, mtu = find_largest_mtu(hosts, local_addresses())
    config = MonitorConfig(
        arguments.queue,
        hosts,
        str(folder),
        str(folder / "monitor.sock"),
        monotonic_ns=time.monotonic_ns(),
        wall_ns=time.time_ns(),
        mode="attach",
        seed=arguments.seed,
        rules=tuple(arguments.rule),
        scripts=tuple(str(Path(script).absolute()) for script in arguments.rules),
        rule_options=tuple(arguments.rule_option),
        strict=arguments.strict,
        record=arguments.record is not None,
        malformed=arguments.malformed,
        decode=system,
        mtu=mtu,
        codecs=tuple(map(whole_path, arguments.codec)),
    )
    path = folder / "monitor-config.json"
    path.write_bytes(config.to_json())

    commands = plan(hosts, arguments.queue, local_addresses(), several_bridges=len(bridges()) > 1)
    process = Monitor(config, path)
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        signal.signal(number, lambda *_: process.stop())

    if mtu > MOST_BYTES:
        _warn(
            f"the MTU of {interface} is {mtu}, and the kernel truncates queued packets over {MOST_BYTES} bytes: run "
            f"`ip link set {interface} mtu 65000` first"
        )
    if any("FORWARD" in line for line in commands.lines()):
        for why in filter(None, (unseen(), unreached({host.name: host.address for host in hosts}))):
            _warn(why)

    with contextlib.ExitStack() as chains:
        ended = threading.Event()
        chains.callback(ended.set)

        def on_ready() -> None:
            """Install the chains only now: packets queued during the start could wait beyond an election timeout."""
            if arguments.install:
                chains.enter_context(installed(commands))
                print(f"chains of queue {arguments.queue} are installed; they go when this ends", flush=True)
            else:
                print("add these lines, and take them away afterwards (or let --install do both):", flush=True)
                for line in commands.lines():
                    print(f"  {line}", flush=True)
            if arguments.record is not None and arguments.system is not None:
                print(f"raftmon messages {folder} --follow, raftmon timeline {folder} show what is decoded", flush=True)
            print(f"raftmon ctl --socket {folder / 'monitor.sock'} talks to this monitor; Ctrl-C ends it", flush=True)
            threading.Thread(target=_keep_warning, args=(process, ended), name="warnings", daemon=True).start()

        process.run(on_ready)


@contextlib.contextmanager
def _open_recording_folder(given: Path | None) -> Iterator[Path]:
    """The folder to record into; without one, a temporary folder for the socket, which goes with the monitor.

    Raises InputError for a folder that holds a record, or that another monitor uses now.
    """
    if given is None:
        with temporary_folder("raftmon-monitor-") as folder:
            yield folder
        return

    try:
        given.mkdir(mode=0o700, parents=True, exist_ok=True)
        lock_fd = os.open(given, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    except OSError as error:
        raise InputError(f"cannot write to {given}: {error.strerror}; give --record another folder") from error
    try:
        fcntl.flock(lock_fd, fcntl.LOCK_EX | fcntl.LOCK_NB)  # released by the kernel, however this ends
        recorded = next((name for name in _RECORDED if (given / name).exists()), None)
        if recorded is not None:
            raise InputError(f"{given} holds a record already ({recorded}): give --record a new folder")
        yield given.absolute()
    except BlockingIOError as error:
        raise InputError(f"another monitor records into {given}: give --record a new folder") from error
    finally:
        os.close(lock_fd)
