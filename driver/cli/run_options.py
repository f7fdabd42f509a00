"""The options that describe a run, which all commands that start clusters share."""

from __future__ import annotations

import argparse
import os
import sys
from pathlib import Path
from typing import Any

from raftmon.adapters.options import system_option
from raftmon.adapters.registry import (
    default_workload,
    node_servers,
    system_meant,
    system_names,
    with_server,
)
from raftmon.driver.cli.arguments import CommandParser
from raftmon.driver.quantities import duration_s, latency_ms, loss_percent, read_max_outage
from raftmon.driver.run.config import RunConfig
from raftmon.driver.run.faults.schedule import join_faults
from raftmon.driver.run.seeds import draw_seed
from raftmon.driver.run.topologies.registry import honour_latency
from raftmon.driver.storage.config import DEFAULT_FAULTS
from raftmon.driver.workloads.registry import workload_names
from raftmon.setup.errors import InputError
from raftmon.setup.plugins.names import servers_of
from raftmon.setup.plugins.registry import whole_path
from raftmon.setup.util.mechanisms import DEFAULT_PEERS

_CLIENT_OVERTIME_S = 60.0
_CLIENT_TIMEOUT_S = 3600.0


def add_run_command_line(options: CommandParser) -> None:
    """Add all options of a single run: those of ``add_run_options``, and those for its output."""
    options.usage = "raftmon run [options]"
    options.lists_given_options = True
    options.share("json")
    add_run_options(options)
    options.group("output and replay")
    options.add("--replay RUN", "reuse the configuration and seed of a recorded run; other options are ignored")
    options.add_trust("with --replay: ")
    options.add("-d --shell", "open a prompt with the live cluster, without clients")
    options.add("-v --verbose", "print all statistics at the end instead of a one-screen summary")
    options.add("--serve", "show the run live in a browser; prints the address (see raftmon serve)")


def add_run_options(options: CommandParser) -> None:
    """Add the options that make a RunConfig, for every command that runs clusters."""
    options.group("cluster")
    systems = f"{', '.join(system_names())}, a .py or a .toml file (default: that of --server, or etcd)"
    options.add("--system NAME", systems, default="etcd")
    options.add(
        "--server SPEC",
        "the server: etcd@3.4.23, etcd@3.5.1 or a path; n1=SPEC,n2=SPEC mixes versions (default: the system's own, "
        "see raftmon servers)",
    )
    options.add("--nodes N", "number of nodes", int, default=3)
    options.add("--leader NODE", "the node that leads when clients begin (default: the election's winner)")
    options.add("--system-option K=V", "the adapter's own options (docs/reference/systems.md)", many=True)
    options.add("--server-flag FLAG", "an extra flag for the server; repeatable", many=True)
    options.add_start_timeout()
    options.add("--topology NAME", "simple, wan, wan:REGION,… or FILE.toml", default="simple")
    options.add("--link-latency T", "one-way latency of every link: 20ms (default: none)", default="0")
    options.add("--link-jitter T", "jitter of the latency, plus or minus: 2ms (default: none)", default="0")
    options.add("--link-loss P", "packets lost on every link: 1%% (default: none)", default="0")
    options.group("clients")
    options.add("--duration T", "how long clients work: 20, 90s, 5m", default="20")
    options.add("--clients N", "total number of client threads", int, default=5)
    options.add("--client-hosts N", "hosts that the clients are spread over", int, default=1)
    options.add("--workload NAME", ", ".join(workload_names()), default="register")
    options.add("--workload-option K=V", "the workload's options (docs/reference/workloads.md)", many=True)
    options.add(
        "--client COMMAND",
        "your own program instead of clients and workload; repeat it for further hosts (docs/applications.md)",
        action="append",
    )
    options.add("--instances N", "run each --client on N hosts, as a service that is stopped after --duration", int)
    options.add(
        "--client-timeout T",
        "the programs have to end by themselves within this time (default for a single --client: --duration plus "
        "60s, or 1h without --duration)",
    )
    options.add("--client-user USER", "run each --client as this user, such as nobody, if it refuses to run as root")
    options.add("--keys N", "number of keys", int, default=5)
    options.add("--rate R", "total operations per second (default: as fast as the cluster responds)", float)
    options.add("--arrival HOW", "with --rate: uniform or poisson", default="uniform")
    options.add("--op-timeout T", "how long a client waits for an answer", default="2s")
    options.add("--pin NODE", "all clients talk to this node (default: spread over all)")
    options.add("--fail-over", "after a call without an answer, a client uses the next node until its own serves again")
    options.add("--lie LIST", "only with --system memory: the anomalies to simulate (stale-read,lost-write,…)")
    options.group("faults and rules")
    options.add(
        "--fault LIST",
        "NAME, NAME@10s..20s or NAME@when(term > 5)..3s, or none; repeatable; `raftmon list faults` has the names "
        f"(default: {DEFAULT_FAULTS.replace('%', '%%')})",
        many=True,
    )
    options.add(
        "--mtbf T", "mean time between random faults; length of an intermittent fault's cuts and pauses", default="5"
    )
    options.add(
        "--peers KIND",
        "what the other nodes see of kills that do not choose: resets (kill -9) or silence (a host fails)",
        default=DEFAULT_PEERS,
    )
    options.add("--rule RULE", "a rule from the start: 'n1->n2 drop 10%%'; repeatable", many=True)
    options.add("--rules FILE.py", "your own rules in Python; repeatable", many=True)
    options.add("--rule-option K=V", "sets context.options[K] in your rules files; repeatable", many=True)
    options.add("--strict", "an exception in your rules ends the run")
    options.add(
        "--allow-crash",
        "accept nodes that end by themselves, fail in a graceful stop or do not serve again (default: invalid where "
        "the system promises to survive the faults)",
    )
    options.add("--max-outage T", "fail if a connected majority serves no client for longer: 3s (default: no limit)")
    options.group("monitor and record")
    options.add("--seed N", "random seed (default: random; -v and the report name it)")
    options.add("--name NAME", "the folder under the store (default: SYSTEM-WORKLOAD)")
    options.add("--store DIR", "where runs are kept", Path, default=Path("store"))
    options.add("--keep-data", "keep the nodes' data after a valid verdict, too")
    options.add("--no-record", "do not record packets, or read messages: rules on messages and roles cannot act")
    options.add(
        "--codec CODEC",
        "reads the nodes' messages: a name (raftmon list codecs), or your own FILE.py; repeatable",
        many=True,
    )
    options.add("--transparent", "nodes know each other by their real addresses")
    options.add("--no-monitor", "no queue at all, for comparison (only with --fault none)")


def config_of(arguments: argparse.Namespace) -> RunConfig:
    """Return the RunConfig that the options describe. Raises InputError."""
    options: dict[str, Any] = dict(system_option(text) for text in arguments.system_option)
    if arguments.lie:
        if arguments.system != "memory":
            raise InputError(f"--lie works only with --system memory, not with {arguments.system}")
        options["lie"] = arguments.lie.split(",")
        options["lie_seed"] = arguments.seed

    faults = join_faults(arguments.fault) if arguments.fault or arguments.system == "memory" else DEFAULT_FAULTS

    # --server names one server for all nodes, or one per node. It may also imply the system.
    common_server, servers = servers_of(arguments.server)
    arguments.system = system_meant(arguments.system, common_server or next(iter(servers.values()), None))
    server = with_server(arguments.system, common_server, {}).get("server")
    servers = node_servers(arguments.system, servers)

    topology = arguments.topology
    if "--link-latency" in getattr(arguments, "given_options", ()):
        topology = honour_latency(topology, latency_ms(arguments.link_latency))

    return RunConfig(
        system=whole_path(arguments.system),
        server=server,
        nodes=arguments.nodes,
        clients=arguments.clients,
        client_hosts=arguments.client_hosts,
        keys=arguments.keys,
        rate=arguments.rate,
        faults=faults,
        duration_s=duration_s(arguments.duration, "--duration"),
        transparent=arguments.transparent,
        seed=arguments.seed,
        name=arguments.name,
        op_timeout_s=duration_s(arguments.op_timeout, "--op-timeout"),
        workload=_choose_workload(arguments),
        pin=arguments.pin,
        fail_over=arguments.fail_over,
        rules=tuple(arguments.rule),
        scripts=tuple(os.path.abspath(path) for path in arguments.rules),
        rule_options=tuple(arguments.rule_option),
        strict=arguments.strict,
        codecs=tuple(map(whole_path, arguments.codec)),
        monitored=not arguments.no_monitor,
        record=not arguments.no_record,
        server_flags=tuple(arguments.server_flag),
        options=options,
        servers=servers,
        keep_data=arguments.keep_data,
        workload_options=tuple(arguments.workload_option),
        arrival=arguments.arrival,
        topology=topology,
        link_latency_ms=latency_ms(arguments.link_latency),
        link_jitter_ms=latency_ms(arguments.link_jitter),
        link_loss_percent=loss_percent(arguments.link_loss),
        mtbf_s=duration_s(arguments.mtbf, "--mtbf"),
        start_timeout_s=arguments.start_timeout,
        leader=arguments.leader,
        allow_crash=arguments.allow_crash,
        peers=arguments.peers,
        max_outage_s=read_max_outage(arguments.max_outage),
        **read_program_options(arguments),
    )


def _choose_workload(arguments: argparse.Namespace) -> str:
    """Return the workload that the user gave, or else the system's own default."""
    if arguments.workload != "register" or "--workload" in getattr(arguments, "given_options", ()):
        return whole_path(arguments.workload)
    return default_workload(arguments.system)


def read_program_options(arguments: argparse.Namespace) -> dict[str, Any]:
    """Return the fields of RunConfig that describe the user's programs."""
    programs = tuple(arguments.client or ())
    if arguments.client_timeout is not None:
        timeout_s = duration_s(arguments.client_timeout, "--client-timeout")
    elif len(programs) != 1 or arguments.instances is not None:
        timeout_s = None  # only a single program is expected to end by itself
    elif "--duration" in getattr(arguments, "given_options", ()):
        timeout_s = duration_s(arguments.duration, "--duration") + _CLIENT_OVERTIME_S
    else:
        timeout_s = _CLIENT_TIMEOUT_S
    return {
        "programs": programs,
        "instances": arguments.instances,
        "client_timeout_s": timeout_s,
        "client_user": getattr(arguments, "client_user", None),
    }


def ensure_seed(arguments: argparse.Namespace) -> None:
    """Choose a seed if none was given; the command inside the sandbox must have the same."""
    if arguments.seed is None:
        arguments.seed = str(draw_seed())
        sys.orig_argv.extend(["--seed", arguments.seed])


def make_run_parser() -> CommandParser:
    """Return a parser for the options that another command passes on to its runs."""
    options = CommandParser("run", summary="", example="")
    add_run_command_line(options)
    return options
