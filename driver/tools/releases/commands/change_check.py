"""Check whether a changed server, such as a pull request, is worse than its base. Both get the same runs, in turn.
The change is worse if it breaks a property that the base keeps, or causes longer outages.

Exit status: 0 no worse, 1 worse, 2 not known.

raftmon change-check --system etcd --from ./base/etcd --to ./bin/etcd
raftmon change-check --from nats@2.12.6 --to ./nats-server --faults kill-leader,halves --markdown comment.md
"""

from __future__ import annotations

import argparse
from dataclasses import asdict

from rich.table import Table

from raftmon.adapters.registry import hide_in_command
from raftmon.driver.cli.arguments import CommandParser, command
from raftmon.driver.cli.console import print_json, say, show
from raftmon.driver.cli.disk_full import StoreRoom
from raftmon.driver.escaping import markdown_code, markdown_table, markdown_text
from raftmon.driver.histories.outages import qualify
from raftmon.driver.quantities import check_count, duration_s
from raftmon.driver.storage.output_kinds import CHANGE_COMMENT
from raftmon.driver.tools.releases.commands.two_servers import add_servers, fetch_servers
from raftmon.driver.tools.releases.regression import (
    FEWEST_RUNS,
    MAX_RUNS,
    ChangeCheck,
    ChangeConfig,
    ChangeVerdict,
    FaultComparison,
    combine_verdicts,
)
from raftmon.driver.tools.trials.matrix import split_list
from raftmon.driver.tools.trials.matrix_check import check_cells
from raftmon.driver.tools.trials.tables import junit
from raftmon.setup.errors import EXIT_INVALID, EXIT_UNKNOWN, EXIT_VALID
from raftmon.setup.util.atomic_write import write_whole

_STATUS = {ChangeVerdict.FINE: EXIT_VALID, ChangeVerdict.WORSE: EXIT_INVALID, ChangeVerdict.OPEN: EXIT_UNKNOWN}
_VERDICT = {EXIT_VALID: "valid", EXIT_INVALID: "invalid", EXIT_UNKNOWN: "unknown"}  # as JUnit's cases have it


@command(__doc__)
def parser(options: CommandParser) -> None:
    add_servers(options, "the base", "the changed server")
    options.add("--faults LIST", "faults", default="kill-leader,halves")
    fewer = f"default: {FEWEST_RUNS}; with fewer, outages are not compared"
    options.add("--runs N", f"runs for each fault and server ({fewer})", int, default=FEWEST_RUNS)
    further = f"default: {MAX_RUNS}"
    options.add("--most-runs N", f"runs of each server if their results differ ({further})", int, default=MAX_RUNS)
    options.add("--markdown FILE", "also write the answer as a comment for the pull request", CHANGE_COMMENT)
    options.add("--resume", "continue the same command after an interruption")
    options.share("dask", "junit", "json", "options", workload="register", seed=1, timeout="10m")
    options.add_store()


def main(arguments: argparse.Namespace) -> int:
    """Do the runs, and say how the change compares."""
    check_count("--runs", arguments.runs)
    check_count("--most-runs", arguments.most_runs)
    faults = split_list(arguments.faults, "--faults")
    timeout_s = duration_s(arguments.timeout, "--timeout")
    system, _ = fetch_servers(arguments)

    config = ChangeConfig(
        system=system,
        base=arguments.old,
        change=arguments.new,
        faults=faults,
        store=arguments.store,
        workload=arguments.workload,
        runs=arguments.runs,
        max_runs=arguments.most_runs,
        seed=arguments.seed,
        timeout_s=timeout_s,
        options=hide_in_command(arguments.options, system),  # the ledger's name and Dask's log must have no secret
        dask=arguments.dask,
        resume=arguments.resume,
    )
    check_cells(trial.cell for trial in config.plan_runs(faults, 1))

    check = ChangeCheck(config)
    with StoreRoom(arguments.store) as room:
        check.run(say, on_failed_run=room.check)

    answer = combine_verdicts(check.comparisons())
    _report(arguments, check, answer)
    return room.status("change-check", _STATUS[answer])


def _report(arguments: argparse.Namespace, check: ChangeCheck, answer: ChangeVerdict) -> None:
    """Print the comparison, and write the requested files. They come last, because the disk may be full."""
    comparisons = check.comparisons()
    if arguments.json:
        output = {
            "from": arguments.old,
            "to": arguments.new,
            "answer": answer,
            "faults": [asdict(comparison) for comparison in comparisons],
        }
        print_json(output)
    else:
        table = Table("fault", "", "longest outage: base", "change", "why", box=None, pad_edge=False)
        for comparison in comparisons:
            table.add_row(
                comparison.fault,
                str(comparison.answer),
                *_format_outages(comparison),
                "\n".join(filter(None, (comparison.why, comparison.run))),
            )
        show(table, 200)
        print(f"{arguments.new} beside {arguments.old}: {_qualify_answer(answer, comparisons)}")

    if arguments.markdown is not None:
        write_whole(arguments.markdown, _format_markdown(arguments, comparisons, answer))

    if arguments.junit is not None:
        cases = [_make_junit_case(arguments, check, comparison) for comparison in comparisons]
        write_whole(arguments.junit, junit(cases, "raftmon change-check"))


def _qualify_answer(answer: ChangeVerdict, comparisons: list[FaultComparison]) -> str:
    if answer is ChangeVerdict.FINE and any(comparison.runs < FEWEST_RUNS for comparison in comparisons):
        return f"{answer} in its verdicts; outages were not compared"
    return str(answer)


def _make_junit_case(
    arguments: argparse.Namespace, check: ChangeCheck, comparison: FaultComparison
) -> dict[str, object]:
    """Return the comparison under one fault as a row for JUnit. Its time is that of all runs of both servers."""
    base_runs, change_runs = check.rows(comparison.fault)
    return {
        "system": arguments.new,
        "workload": arguments.workload,
        "name": comparison.fault,
        "path": comparison.run,
        "seconds": sum(row.seconds or 0.0 for row in base_runs + change_runs),
        "sentence": comparison.why,
        "verdict": _VERDICT[_STATUS[comparison.answer]],
    }


def _format_outages(comparison: FaultComparison) -> list[str]:
    medians = zip(comparison.outage_ms, comparison.outage_at_least, strict=True)
    return ["–" if ms is None else qualify(f"{ms / 1000:.1f} s", at_least=at_least) for ms, at_least in medians]


def _format_markdown(arguments: argparse.Namespace, comparisons: list[FaultComparison], answer: ChangeVerdict) -> str:
    """Return the comparison as a comment for a pull request."""
    old = markdown_text(arguments.old)
    new = markdown_text(arguments.new)
    counts = sorted({comparison.runs for comparison in comparisons})
    runs = f"{counts[0]} runs" if len(counts) == 1 else f"{counts[0]} to {counts[-1]} runs"
    if counts == [1]:
        runs = "one run"
    lines = [
        f"**raftmon: {new} beside its base: {_qualify_answer(answer, comparisons)}**",
        "",
        f"{runs} for each fault, with it and with {old}; outages are medians of the longest.",
        "",
    ]

    rows = []
    for comparison in comparisons:
        verdict = f"**{comparison.answer}**" if comparison.answer is ChangeVerdict.WORSE else str(comparison.answer)
        why = f": {markdown_text(comparison.why)}" if comparison.why else ""
        rows.append((markdown_code(comparison.fault), verdict + why, *_format_outages(comparison)))
    return "\n".join([*lines, *markdown_table(("fault", "", "outage: base", "change"), rows)]) + "\n"
