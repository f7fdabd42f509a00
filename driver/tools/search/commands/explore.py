"""Search for bugs with schedules of faults on a running cluster. Schedules that reached a new state of the cluster are
kept and mutated. The search ends after --minutes, or at the first violation.

Exit status: 1 a violation was found, 0 none.

raftmon explore --system nats --server nats@2.9.10 --minutes 10
raftmon explore --system pysyncobj --server pysyncobj@0.3.11 --workload set --minutes 5 --json
"""

from __future__ import annotations

import argparse

from raftmon.driver.cli.arguments import CommandParser, command
from raftmon.driver.cli.console import print_json, say
from raftmon.driver.cli.disk_full import until_full
from raftmon.driver.cli.run_options import add_run_options, config_of
from raftmon.driver.run.faults.schedule import join_faults
from raftmon.driver.run.seeds import draw_seed
from raftmon.driver.tools.search.commands.findings import parse_fault_kinds, print_exploration
from raftmon.driver.tools.search.faults.config import CONFIRM, TRIAL_S, FaultSearchConfig
from raftmon.driver.tools.search.faults.runner import search_faults
from raftmon.setup.errors import InputError


@command(__doc__)
def parser(options: CommandParser) -> None:
    options.add("--faults LIST", "faults to build schedules from (default: all that this cluster supports)")
    options.add("--go-on", "keep searching after a violation")
    options.add("--blind", "generate every schedule at random, without feedback, for comparison")
    options.add("--confirm N", "number of runs to confirm a violation", int, default=CONFIRM)
    options.add("--fresh", "forget the corpus of earlier explorations")
    options.share("dask", "json", minutes=10.0)
    add_run_options(options)
    options.set_defaults(fault=["none"], duration=f"{TRIAL_S:g}", clients=5)


def main(arguments: argparse.Namespace) -> int:
    """Explore, and print what was found."""
    with until_full(arguments.store):
        result = search_faults(_read_config(arguments), say)

    if arguments.json:
        print_json(result.to_json())
    else:
        print_exploration(result)
    return result.exit_status


def _read_config(arguments: argparse.Namespace) -> FaultSearchConfig:
    """Return the search that the options describe. Raises InputError for options that only a single run takes."""
    if join_faults(arguments.fault) != "none" or arguments.rules:
        raise InputError("raftmon explore generates its own schedules from --faults: no --fault or --rules")
    if arguments.client or arguments.instances or arguments.client_timeout or arguments.client_user:
        raise InputError("raftmon explore has its own clients: give --client to raftmon run or raftmon sweep")
    if arguments.max_outage is not None:
        raise InputError("raftmon explore looks for wrong results: give --max-outage to raftmon run or raftmon sweep")

    arguments.seed = arguments.seed or str(draw_seed())
    return FaultSearchConfig(
        run=config_of(arguments),
        minutes=arguments.minutes,
        faults=parse_fault_kinds(arguments.faults),
        confirm=arguments.confirm,
        go_on=arguments.go_on,
        blind=arguments.blind,
        fresh=arguments.fresh,
        dask=arguments.dask,
        store=arguments.store,
    )
