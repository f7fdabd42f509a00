"""Finds the options of a command that have no effect together with the others.

They get a warning and are not refused, because scripts and sweeps pass one set of options to many kinds of runs.
"""

from __future__ import annotations

import argparse
import sys
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence

from raftmon.adapters.raft_traits import traits_of
from raftmon.driver.quantities import duration_s, enumerated, parts_of
from raftmon.driver.run.plan import RunPlan
from raftmon.driver.workloads.registry import WORKLOADS, workload_kind
from raftmon.monitor.rules.language import ruleset_from_items
from raftmon.monitor.rules.rule import named_roles
from raftmon.setup.process.sandbox import inside

_OF_PROGRAMS = ("--client", "--instances", "--client-timeout", "--client-user")
_WITH_REPLAY = ("--replay", "--trust", "--store", "--json", "--verbose", "--serve", "--shell", *_OF_PROGRAMS)
_OF_CLIENTS = (
    "--clients", "--workload-option", "--keys", "--rate", "--arrival", "--op-timeout", "--pin", "--fail-over",
)  # fmt: skip
_OF_NODES = ("--nodes", "--codec", "--transparent", "--allow-crash", "--keep-data", "--no-record", "--no-monitor")
_ROUND_TRIPS_PER_CALL = 4  # to connect, to the follower, to the leader, and to a majority


def warn_of_ignored(
    command: str, arguments: argparse.Namespace, inapplicable: Iterable[tuple[Sequence[str], str]]
) -> None:
    """Print a warning for each (options, the condition that makes them meaningless) of which the user gave any."""
    for options, condition in inapplicable:
        given = [option for option in dict.fromkeys(options) if option in arguments.given_options]
        if given and not inside():  # a command may run again inside the sandbox
            verb = "has" if len(given) == 1 else "have"
            print(f"raftmon {command}: warning: {enumerated(given)} {verb} no effect {condition}", file=sys.stderr)


def describe_ignored_options(arguments: argparse.Namespace, plan: RunPlan) -> list[str]:
    """Return a warning for each option in ``arguments.given_options`` that has no effect on this run."""
    counts = Counter(arguments.given_options)
    warnings: dict[str, str] = {}
    for options, condition in _find_inapplicable(arguments, plan):
        for option in options:
            if option in counts:
                warnings.setdefault(option, f"{option} has no effect {condition}")

    # A repeated option overwrites its earlier values, unless it collects a list or is a flag.
    for option, count in counts.items():
        value = getattr(arguments, option.removeprefix("--").replace("-", "_"), None)
        if count > 1 and not isinstance(value, list | bool):
            warnings.setdefault(option, f"{option} was given {count} times, and only the last one counts")
    return [*warnings.values(), *describe_conflicts(plan)]


def describe_conflicts(plan: RunPlan) -> Iterator[str]:
    """Yield a warning for each pair of values of which one defeats the other."""
    round_trip_s = plan.topology.round_trip_s
    latency = f"a round trip takes up to {round_trip_s:.3g} s"
    if not plan.config.programs and plan.config.op_timeout_s <= _ROUND_TRIPS_PER_CALL * round_trip_s:
        yield f"{latency}, and a call may need {_ROUND_TRIPS_PER_CALL} of them: raise --op-timeout if calls time out"
    if round_trip_s and len(plan.topology.nodes) > 1:
        _, longest_election_s = traits_of(plan.cluster_spec.make_adapter()).election_timeout_s
        if longest_election_s <= 2 * round_trip_s:  # for the pre-vote and the vote
            yield f"{latency}, which may be too long for the servers' election timeout: raise it if no leader lasts"

    if not plan.config.record:
        names = [host.name for host in plan.topology.hosts()]
        if any(named_roles(rule, names) for rule in ruleset_from_items(plan.config.rules, names)):
            yield "a rule on the leader or a follower has no effect with --no-record: name the nodes"

    for fault in plan.faults:
        if fault.name in ("intermittent-partial", "intermittent-full"):
            mtbf_s = duration_s(fault.options["mtbf"], "--mtbf")
            length_s = fault.stop_s - fault.start_s
            if length_s <= 2 * mtbf_s:
                yield f"{fault.name} cuts only once in its {length_s:.1f} s, because mtbf is {mtbf_s:g} s: lower --mtbf"


def _find_inapplicable(arguments: argparse.Namespace, plan: RunPlan) -> Iterator[tuple[Sequence[str], str]]:
    """Yield (options, the condition that makes them meaningless) for each condition that holds."""
    config = plan.config
    if arguments.replay is None:
        yield ["--trust"], "without --replay"
    else:
        yield [option for option in arguments.given_options if option not in _WITH_REPLAY], "with --replay"

    if arguments.client:
        yield [*_OF_CLIENTS, "--shell"], "with --client"
        if config.workload in WORKLOADS:
            yield ["--workload"], "with --client"
        if config.client_hosts > len(config.instance_commands):
            yield ["--client-hosts"], "on the number of programs: --instances N runs --client on N hosts"
    if arguments.shell:
        yield [*_OF_CLIENTS, "--workload", "--fault", "--duration"], "with --shell"

    if arguments.json:
        yield ["--verbose"], "with --json"

    yield from _find_inapplicable_to_cluster(plan)
    if len(plan.topology.nodes) < 2 or (config.pin and "," not in config.pin):
        yield ["--fail-over"], "on clients that have only one node"
    if config.rate is None:
        yield ["--arrival"], "without --rate"
    if not config.scripts and not config.codecs:
        yield ["--strict", "--rule-option"], "without --rules"
    if "random" not in parts_of(config.faults) and not any("mtbf" in fault.options for fault in plan.faults):
        yield ["--mtbf"], "without random or intermittent faults"
    if any(option.partition("=")[0].strip() == "keys" for option in config.workload_options):
        yield ["--keys"], "with --workload-option keys"
    if "keys" not in workload_kind(config.workload).parameters():
        yield ["--keys"], f"on the workload {config.workload}"


def _find_inapplicable_to_cluster(plan: RunPlan) -> Iterator[tuple[Sequence[str], str]]:
    """Yield the same for the options on hosts and on the monitor. The system or the topology may overrule them."""
    config = plan.config
    if not plan.topology.nodes:
        yield _OF_NODES, f"on {config.system}, which has no nodes"
    if len(plan.topology.nodes) != config.nodes:
        yield ["--nodes"], f"with --topology {config.topology}, which has {len(plan.topology.nodes)}"
    if len(plan.topology.clients) != max(config.client_hosts, len(config.instance_commands)):
        yield ["--client-hosts"], f"with --topology {config.topology}, which has {len(plan.topology.clients)}"
    if config.topology.startswith("wan:") and config.link_latency_ms:
        yield ["--topology"], "on latencies, because --link-latency replaces those of the regions"

    if not config.monitored:
        yield ["--no-record", "--transparent"], "with --no-monitor"
    if not config.record or not config.monitored:
        yield ["--codec"], "with --no-record or --no-monitor"
