"""Attach to an existing cluster: monitor, filter and record its traffic in this network namespace: on a router,
inside a Mininet host or switch, or on loopback where nodes differ by port. Needs CAP_NET_ADMIN here.

raftmon monitor --queue 5 --node n1=10.0.0.1 --node n2=10.0.0.2:2380 --record out --install
raftmon monitor --queue 5 --node n1=127.0.0.1:2380 --node n2=127.0.0.1:12380 --rule 'n1->n2 drop 10%'
raftmon monitor --client-ports 2379                  # what do the clients of a live etcd see?
raftmon monitor --system etcd --record out --install --queue 5 --node …  # see: raftmon messages out --follow
"""

from __future__ import annotations

import argparse
import contextlib
import sys
from pathlib import Path

from raftmon.driver.cli.arguments import CommandParser, command
from raftmon.driver.run.attach import AttachConfig, AttachOutcome, attach, open_client_capture
from raftmon.monitor.attach.chains import (
    parse_hosts,
)
from raftmon.setup.errors import InputError
from raftmon.setup.util.user_text import read_user_text


@command(__doc__)
def parser(options: CommandParser) -> None:
    options.add("--queue N", "the NFQUEUE number to serve", int)
    options.add(
        "--client-ports PORT",
        "check client traffic on these TCP ports (default: all) instead of the traffic between nodes, and print a "
        "verdict every few seconds. The exit status is the same as for `raftmon check`",
        int,
        nargs="*",
    )
    options.add("--interface NAME", "with --client-ports: only packets on this interface (default: all)")
    options.add("--closed", "with --client-ports: no client elsewhere writes (docs/histories.md)")
    options.add("--tls-keys FILE", "with --client-ports: decrypt TLS with this key log (SSLKEYLOGFILE)", Path)
    options.add("--node NAME=ADDRESS[:PORT]", "a node of the cluster; repeat it for each node", many=True)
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
    if arguments.client_ports is not None:
        return _watch_clients(arguments)
    if arguments.queue is None:
        raise InputError("raftmon monitor needs --queue N and the nodes, or --client-ports")
    if arguments.interface or arguments.closed or arguments.tls_keys:
        raise InputError("--interface, --closed and --tls-keys need --client-ports")
    if arguments.store is not None and arguments.record is None:
        raise InputError("--store lists a recording: give --record DIR too")

    config = AttachConfig(
        hosts=parse_hosts(arguments.node, arguments.present),
        queue=arguments.queue,
        install=arguments.install,
        record=arguments.record,
        store=arguments.store or Path("store"),
        system=arguments.system,
        codecs=arguments.codec,
        rules=arguments.rule,
        rule_files=arguments.rules,
        rule_options=arguments.rule_option,
        strict=arguments.strict,
        malformed=arguments.malformed,
        seed=arguments.seed,
    )
    _print_summary(attach(config, _say, _warn))
    return 0


def _say(line: str) -> None:
    print(line, flush=True)


def _warn(text: str) -> None:
    print(f"raftmon monitor: {text}", file=sys.stderr, flush=True)


def _print_summary(outcome: AttachOutcome) -> None:
    # These are imported late, so that they do not delay the monitor's start.
    from raftmon.driver.analysis.results.summary import box
    from raftmon.driver.cli.console import NeutralConsole
    from raftmon.driver.wrapping import print_wrapped

    with contextlib.suppress(OSError):  # after SIGHUP, the terminal is gone
        if outcome.diagnosis is not None:
            print_wrapped("\n".join(outcome.diagnosis.format_lines()), indent=4, flush=True)
        NeutralConsole(highlight=False).print(box(outcome.results, str(outcome.stored_run or "")), crop=False)


def _watch_clients(arguments: argparse.Namespace) -> int:
    if arguments.queue is not None or arguments.node or arguments.rule or arguments.rules or arguments.install:
        raise InputError(
            "--client-ports copies packets and needs no queue: leave --queue, --node, --rule and --install out"
        )
    for name in ("present", "system", "codec", "strict", "store"):
        if getattr(arguments, name):
            _warn(f"warning: --{name} has no effect with --client-ports")
    if any(not 0 < port < 65_536 for port in arguments.client_ports) or len(arguments.client_ports) > 100:
        raise InputError("--client-ports takes up to 100 TCP ports, from 1 to 65535")
    if arguments.tls_keys is not None and arguments.tls_keys.is_file():  # a client may create it later
        read_user_text(arguments.tls_keys)  # in another encoding, its keys would only seem to be missing

    from raftmon.driver.tools.captures.live import ClientWatch

    ports = list(dict.fromkeys(arguments.client_ports))
    with open_client_capture(arguments.record) as capture:
        watch = ClientWatch(ports, arguments.interface, capture, closed=arguments.closed, tls_keys=arguments.tls_keys)
        return watch.run()
