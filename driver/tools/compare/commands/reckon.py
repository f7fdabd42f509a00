"""Run a reckon (HAOC 2021) experiment with raftmon: same arguments, defaults and result file, plus raftmon's
verdict. docs/reference/reckon.md lists the differences.

raftmon reckon etcd simple leader-recovery --duration 30
raftmon reckon etcd-pre-vote wan partial-partition --number-nodes 5 --rate 200
"""

from __future__ import annotations

import argparse
import math
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Any

from raftmon.adapters.registry import system_kind, with_server
from raftmon.driver.analysis.exports.reckon import write_results
from raftmon.driver.analysis.results.summary import box
from raftmon.driver.cli.arguments import CommandParser, command, duration_in
from raftmon.driver.cli.ignored_options import warn_of_ignored
from raftmon.driver.cli.live_run import carry_out, drive_by_shell
from raftmon.driver.cli.run_options import ensure_seed
from raftmon.driver.run.config import RunConfig
from raftmon.driver.run.topologies.registry import honour_latency
from raftmon.driver.storage.output_kinds import RECKON_RESULTS
from raftmon.driver.storage.recording import Recording
from raftmon.driver.tools.compare.reckon import FAILURES, count_clients
from raftmon.setup.errors import InputError

_SYSTEMS = {
    "etcd": "etcd-no-pre-vote",  # reckon's etcd is 3.4, in which pre-vote is off
    "zookeeper-fle": "zookeeper",
}
_FEWEST_THREADS = 32
_IGNORED = ("--client", "--system_logs", "--data-dir", "--new_client_per_request", "--delay_interval")


@command(__doc__)
def parser(options: CommandParser) -> None:
    options.intermixed = True  # reckon's scripts write options before FAILURE
    options.lists_given_options = True
    systems = "etcd (without pre-vote), etcd-pre-vote, zookeeper, zookeeper-fle, or any system of raftmon run"
    options.add("system_type", systems, metavar="SYSTEM")
    options.add("topo_type", "simple or wan", metavar="TOPOLOGY", choices=("simple", "wan"))
    older = "uniform, the default; reckon's README has this argument, and its scripts leave it out"
    options.add("workload_type", older, metavar="WORKLOAD", choices=("uniform",), nargs="?", default="uniform")
    options.add("failure_type", ", ".join(FAILURES), metavar="FAILURE", choices=tuple(FAILURES))
    options.add("--number-nodes N", "nodes", int, default=3)
    options.add("--number-clients N", "client hosts; wan has one per node", int, default=1)
    options.add("--link-latency MS", "one-way latency between hosts", duration_in("ms"), default=20)
    options.add("--link-jitter F", "jitter as a share of the latency", float, default=0)
    options.add("--link-loss P", "percentage of packets lost", float, default=0)
    options.add("--rate R", "total operations per second", float, default=100)
    options.add("--write-ratio F", "share of writes", float, default=1)
    options.add("--max-key N", "keys are 0 to N", int, default=1)
    options.add("--payload-size B", "bytes per written value", int, default=10)
    options.add("--arrival-process --arrival HOW", "uniform or poisson", default="uniform", dest="arrival")
    options.add("--key-distribution", "how keys are chosen", choices=("uniform",), default="uniform")
    options.add("--mtbf S", "intermittent faults: seconds between a cut and a heal", duration_in("s"), default=1)
    options.add("--kill-n N", "nodes that kill-n kills", int, default=0)
    options.add("--duration S", "seconds of work", duration_in("s"), default=60)
    options.add("--result-location FILE", "reckon's result file", RECKON_RESULTS, default="test.res")
    election = "election timeout of etcd in seconds; heartbeats are a tenth of it"
    options.add("--failure_timeout --failure-timeout S", election, duration_in("s"), default=1)
    options.add("-d", "a prompt with the cluster up, instead of an experiment", dest="debug")
    for name in _IGNORED:
        options.add(f"{name} X", "accepted and ignored: see docs/reference/reckon.md")
    options.add("--threads N", "raftmon: threads per client host (default: as many as the rate needs)", int)
    options.add("--server SPEC", "raftmon: the server, as in raftmon run")
    options.add("--op-timeout S", "raftmon: how long a client waits", duration_in("s"), default=2)
    options.add("--seed N", "raftmon: random seed (default: random, and printed)")
    options.add("-v --verbose", "raftmon: print all statistics at the end instead of a one-screen summary")
    options.add_start_timeout()
    options.add_store()


def main(arguments: argparse.Namespace) -> int:
    """Make the experiment; write both results."""
    ensure_seed(arguments)
    config = config_of(arguments)
    target = arguments.result_location
    if not target.absolute().parent.is_dir():
        raise InputError(f"--result-location {target}: there is no folder {target.absolute().parent}")
    warn_of_ignored("reckon", arguments, _find_inapplicable(arguments))

    folder, results, console = carry_out(config, arguments.store, drive_by_shell if arguments.debug else None)
    console.print(box(results, str(folder.path), verbose=arguments.verbose), crop=False)
    if not arguments.debug:
        count = write_results(Recording(folder), target)
        console.print(f"{count} results of {config.clients:,} client threads in reckon's format: {target}")
    return results.valid.exit_status


def _find_inapplicable(arguments: argparse.Namespace) -> Iterator[tuple[Sequence[str], str]]:
    yield _IGNORED, "in raftmon"
    if not arguments.failure_type.startswith("intermittent"):
        yield ["--mtbf"], f"on the failure {arguments.failure_type}"
    if arguments.failure_type != "kill-n":
        yield ["--kill-n"], f"on the failure {arguments.failure_type}"
    if arguments.topo_type == "wan":
        yield ["--number-clients"], "on wan, which has a client host per node"
    if "election_ms" not in _system_options(arguments):
        yield ["--failure-timeout"], f"on {arguments.system_type}"


def config_of(arguments: argparse.Namespace) -> RunConfig:
    """Return the experiment as a RunConfig. Raises InputError."""
    if arguments.system_type.startswith("ocons") or arguments.system_type.endswith("+sbn"):
        raise InputError(f"{arguments.system_type} is reckon's own build: give etcd, etcd-pre-vote or zookeeper")
    if (arguments.threads is not None and arguments.threads < 1) or arguments.number_clients < 1:
        raise InputError("--threads and --number-clients must be at least 1")

    hosts = arguments.number_nodes if arguments.topo_type == "wan" else arguments.number_clients
    parameters = ("max_key", "payload_size", "write_ratio")
    system = _SYSTEMS.get(arguments.system_type, arguments.system_type)
    config = RunConfig(
        system=system,
        server=with_server(system, arguments.server, {}).get("server"),
        nodes=arguments.number_nodes,
        client_hosts=hosts,
        clients=hosts * (arguments.threads or 1),
        rate=arguments.rate,
        arrival=arguments.arrival,
        faults=_fault(arguments),
        mtbf_s=arguments.mtbf,
        duration_s=float(int(arguments.duration)),
        seed=arguments.seed or "0",
        name=f"reckon-{arguments.system_type}-{arguments.topo_type}-{arguments.failure_type}",
        op_timeout_s=arguments.op_timeout,
        fail_over=True,
        workload=arguments.workload_type,
        workload_options=tuple(f"{name}={getattr(arguments, name)}" for name in parameters),
        topology=honour_latency(arguments.topo_type, arguments.link_latency),
        link_latency_ms=arguments.link_latency,
        link_jitter_ms=arguments.link_jitter * arguments.link_latency,
        link_loss_percent=arguments.link_loss,
        options=_system_options(arguments),
        start_timeout_s=arguments.start_timeout,
    )
    return config if arguments.threads else replace(config, clients=_choose_clients(config))


def _choose_clients(config: RunConfig) -> int:
    """Return enough clients for the rate, and equally many for each node."""
    can_stall = config.faults != "none" or config.link_loss_percent > 0
    latency_ms = config.link_latency_ms + config.link_jitter_ms
    needed = count_clients(config.rate or 0, latency_ms, config.op_timeout_s if can_stall else 0.0)
    return config.nodes * math.ceil(max(needed, config.client_hosts * _FEWEST_THREADS) / config.nodes)


def _fault(arguments: argparse.Namespace) -> str:
    if arguments.failure_type != "kill-n":
        return FAILURES[arguments.failure_type]
    return FAILURES["kill-n"].format(count=arguments.kill_n) if arguments.kill_n > 0 else "none"


def _system_options(arguments: argparse.Namespace) -> dict[str, Any]:
    if arguments.system_type in ("zookeeper", "zookeeper-fle"):
        return {"tick_ms": 100, "init_limit": 10}  # reckon's are fixed
    if not system_kind(arguments.system_type).takes_election_ms:
        return {}
    election_ms = int(arguments.failure_timeout * 1000)
    return {"election_ms": election_ms, "heartbeat_ms": max(1, election_ms // 10)}
