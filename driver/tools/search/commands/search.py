"""Search for bugs in stock servers, in three ways that share the time. Programs over the server's whole API run under
faults, and what the nodes hold afterwards is compared with the documentation. Message orders: every message between
three nodes is delivered one at a time. Fault timings: as in raftmon explore. A finding is repeated, shortened, and
written as a scenario file.

Exit status: 1 something was found, 0 nothing, 2 no finding could be confirmed, or the search ended early.

raftmon search --system nats --server nats@2.15.3 --only api --minutes 10
raftmon search --system etcd --server etcd@3.5.16 --only orders --minutes 2 --seed 1
raftmon search --system etcd --server etcd@3.5.30 --copies 0.4 --losses 0.03 --json
"""

from __future__ import annotations

import argparse
import time
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any

from raftmon.adapters.options import system_option
from raftmon.driver.cli.arguments import CommandParser, command, duration_in
from raftmon.driver.cli.console import print_json, say
from raftmon.driver.cli.disk_full import StoreRoom
from raftmon.driver.tools.search.api.spec_loader import plays_programs
from raftmon.driver.tools.search.commands.findings import SearchReport, parse_fault_kinds, print_exploration
from raftmon.driver.tools.search.commands.search_messages import search_orders
from raftmon.driver.tools.search.commands.search_programs import search_programs
from raftmon.driver.tools.search.engine.budget import MAX_SHRINK_MINUTES, check_minutes, share_minutes
from raftmon.driver.tools.search.engine.report import check_scenario_file, written_if_room
from raftmon.driver.tools.search.faults.config import FaultSearchConfig, trial_config
from raftmon.driver.tools.search.faults.runner import search_faults
from raftmon.driver.tools.search.messages.systems import SEARCHED
from raftmon.setup.errors import EXIT_INTERNAL, EXIT_INVALID, EXIT_VALID, InputError
from raftmon.setup.util.atomic_write import write_whole

_MAX_JOBS = 64
_API = "api"
_ORDERS = "orders"
_FAULTS = "faults"

_API_OPTIONS = ("report", "upgrade_to", "hide")
_ORDER_OPTIONS = ("copies", "losses", "late", "never", "codec")
_NOT_FOR_FAULTS = ("copies", "losses", "late", "never", "jobs", "shrink", "output")


@command(__doc__)
def parser(options: CommandParser) -> None:
    options.add("--system NAME|FILE", "a system of raftmon, or your own .toml or .py file", default="etcd")
    options.add(
        "--only",
        "search in one way: API programs, message orders, or fault timings (default: each way that the system "
        "supports)",
        choices=(_API, _ORDERS, _FAULTS),
    )
    options.add("--codec CODEC", "reads your own system's messages: a name or FILE.py", many=True)
    options.add(
        "--system-option K=V",
        "the adapter's own options: for message orders, elections should take seconds, as a schedule does",
        dest="options",
        many=True,
    )
    options.add("--server SPEC", "its server: etcd@3.5.16, or a path (default: the system's own default)")
    options.add("--seed N", "random seed (default: random, and printed)", int)
    options.add(
        "--jobs N",
        "clusters to run in parallel (default: one per CPU, at most 8; two to eight per CPU for programs, at most "
        "16; for message orders 1 with --seed)",
        int,
    )
    options.add("--shrink M", "minutes to spend shrinking a finding (default: 1, for a program 3)", duration_in("m"))
    options.add("-o --output FILE.py", "the scenario file (default: found-SERVER-SEED.py)", Path)
    options.add(
        "--upgrade-to SPEC",
        "in API programs, nodes are also restarted with this release: the next one, or the previous one",
    )
    options.add(
        "--report FILE.md",
        "also write a report for the project's issue tracker about each finding of --only api, with a tested script "
        "that needs only the server and its official client",
        Path,
    )
    options.add("--fresh", "forget the corpus and the findings of earlier searches")
    options.share("dask", "json", minutes=10.0)
    options.add(
        "--copies SHARE",
        "fraction of messages that are delivered again later, in a third of the schedules; TCP does not do that",
        float,
        default=0.0,
    )
    options.add("--losses SHARE", "fraction of messages that are lost", float, default=0.0)
    options.add(
        "--late SHARE",
        "fraction of messages that are reordered within their connection; TCP does not do that",
        float,
        default=0.0,
    )
    options.add(
        "--never KINDS", "kinds of messages that are not copied: MsgReadIndex,MsgApp (default: none)", default=""
    )
    options.add("--faults LIST", "search only fault timings, as raftmon explore does: all, or kill-leader,halves")
    options.add(
        "--blind",
        "generate every schedule at random, without feedback (as with --seed); with --only api, try no known bug first",
    )
    options.add(
        "--hide BUG", "a known bug that a search of the API must find without hints; --blind hides all", many=True
    )
    options.add_store()


def main(arguments: argparse.Namespace) -> int:
    """Search in each way that was chosen, and print what was found. Return the worst exit status."""
    _check_shared_options(arguments)
    ways = _choose_ways(arguments)

    reports: dict[str, SearchReport] = {}
    with StoreRoom(arguments.store) as room:
        _run_searches(ways, arguments, reports)
        if arguments.output is not None:
            _fill_output(arguments.output, reports)
    if arguments.json and reports:
        print_json(_merge_json(reports))
    elif len(reports) > 1:
        print(_sum_up(reports))

    statuses = [report.status for report in reports.values()]
    if room.full:
        say(f"raftmon search: {room.sentence}")
        statuses.append(EXIT_INTERNAL)
    return EXIT_INVALID if EXIT_INVALID in statuses else max(statuses)


def _run_searches(ways: Sequence[str], arguments: argparse.Namespace, reports: dict[str, SearchReport]) -> None:
    """Search in one way after the other, and add each report to ``reports``. A signal omits the remaining ways."""
    shares = share_minutes(arguments.minutes, len(ways), time.monotonic)
    for way, minutes in zip(ways, shares, strict=True):
        if len(ways) > 1:
            say(f"{_NAMES[way]}: {minutes:.3g} minutes")
        try:
            arguments_of_way = argparse.Namespace(**vars(arguments))
            arguments_of_way.minutes = minutes
            reports[way] = _SEARCHES[way](arguments_of_way)
        except KeyboardInterrupt:
            if not reports:
                raise
            return

        if not arguments.json:
            reports[way].show()
        if reports[way].interrupted:
            return


def _search_with_faults(arguments: argparse.Namespace) -> SearchReport:
    """Search with faults in time, on the default cluster and workload of ``raftmon explore``."""
    misplaced = _given_options(arguments, _NOT_FOR_FAULTS)
    if misplaced and (arguments.faults or arguments.only):
        chosen_by = "--faults" if arguments.faults else "--only faults"
        raise InputError(f"{misplaced[0]} is about message orders, and {chosen_by} about fault timings: leave one out")

    run = trial_config(
        arguments.system,
        arguments.server,
        seed=None if arguments.seed is None else str(arguments.seed),
        codecs=arguments.codec,
        options=dict(map(system_option, arguments.options)),
    )
    config = FaultSearchConfig(
        run=run,
        minutes=arguments.minutes,
        faults=None if arguments.faults == "all" else parse_fault_kinds(arguments.faults),
        blind=arguments.blind,
        fresh=arguments.fresh,
        dask=arguments.dask,
        store=arguments.store,
    )
    result = search_faults(config, say)
    return SearchReport(result.to_json(), result.exit_status, partial(print_exploration, result))


_SEARCHES: Mapping[str, Callable[[argparse.Namespace], SearchReport]] = {
    _API: search_programs,
    _ORDERS: search_orders,
    _FAULTS: _search_with_faults,
}
_NAMES = {_API: "API programs", _ORDERS: "message orders", _FAULTS: "fault timings"}
_OUTCOMES = {EXIT_VALID: "found nothing", EXIT_INVALID: "found something"}


def _sum_up(reports: Mapping[str, SearchReport]) -> str:
    """Return a line about all ways, because the last way's own result would read as that of the whole search."""
    outcomes = (f"{_NAMES[way]} {_OUTCOMES.get(report.status, 'gave no answer')}" for way, report in reports.items())
    return f"in all: {'; '.join(outcomes)}"


def _choose_ways(arguments: argparse.Namespace) -> list[str]:
    """Return which of the searches "api", "orders" and "faults" run. Raises InputError for conflicting options.

    ``--only`` decides first, and then an option that belongs to one search. Otherwise all supported searches run.
    """
    api_options = _given_options(arguments, _API_OPTIONS)
    order_options = _given_options(arguments, _ORDER_OPTIONS)
    if arguments.blind and arguments.only != _API:
        order_options.append("--blind")

    if api_options and (order_options or arguments.faults or arguments.only not in (None, _API)):
        raise InputError(f"{api_options[0]} is about API programs: use it with --only api")
    if arguments.only in (_API, _ORDERS) and arguments.faults is not None:
        raise InputError(f"--faults is about fault timings, and --only {arguments.only} is not: leave one out")
    if arguments.only == _API and order_options:
        raise InputError(f"{order_options[0]} is about message orders, and --only api is not: leave one out")

    if arguments.only is not None:
        return [arguments.only]
    if api_options:
        return [_API]
    if arguments.faults is not None:
        return [_FAULTS]
    if order_options or arguments.dask is not None:
        return [_ORDERS]
    return _default_ways(arguments.system)


def _default_ways(system: str) -> list[str]:
    """Return the ways in which a system is searched if no option selects one."""
    has_orders = system in SEARCHED
    if plays_programs(system):
        return [_API, _ORDERS, _FAULTS] if has_orders else [_API, _FAULTS]
    return [_ORDERS, _FAULTS] if has_orders else [_ORDERS]


def _merge_json(reports: Mapping[str, SearchReport]) -> dict[str, Any]:
    """Return what ``--json`` prints for one search, or for several, each under its name."""
    if len(reports) == 1:
        return next(iter(reports.values())).value
    values = {way: report.value for way, report in reports.items()}
    return {**values, "found": _list_findings(reports)}


def _list_findings(reports: Mapping[str, SearchReport]) -> list[dict[str, Any]]:
    """Return the findings of all ways, each with its ``way``. Those of orders come first."""
    ways = [way for way in (_ORDERS, _API, _FAULTS) if way in reports]
    return [{**finding, "way": way} for way in ways for finding in reports[way].value.get("found", ())]


def _fill_output(output: Path, reports: Mapping[str, SearchReport]) -> None:
    """Copy the first scenario file to ``output``, unless a way has written that file itself."""
    files = [finding["file"] for finding in _list_findings(reports) if "file" in finding]
    if files and not output.exists():
        with written_if_room(output, say):
            write_whole(output, Path(files[0]).read_bytes())


def _given_options(arguments: argparse.Namespace, names: tuple[str, ...]) -> list[str]:
    """Return those of the options whose value is not the default, as ``--NAME``."""
    options = parser()
    changed = [name for name in names if getattr(arguments, name) != options.get_default(name)]
    return [f"--{name.replace('_', '-')}" for name in changed]


def _check_shared_options(arguments: argparse.Namespace) -> None:
    """Raise InputError for a wrong option that several ways use, before the first of them takes its time."""
    check_minutes("--minutes", arguments.minutes)
    if arguments.shrink is not None:
        check_minutes("--shrink", arguments.shrink, MAX_SHRINK_MINUTES)
    if arguments.jobs is not None and not 1 <= arguments.jobs <= _MAX_JOBS:
        raise InputError(f"--jobs is {arguments.jobs}: give 1 to {_MAX_JOBS}")
    if arguments.output is not None:
        check_scenario_file(arguments.output)
