"""Check whether a server that was changed is worse than its base, as a pull request asks: the same runs with both,
in turn. Worse is what breaks a rule that the base keeps, or leaves clients alone for longer.

Exit status: 0 no worse, 1 worse, 2 not known.

raftmon change-check --system etcd --from ./base/etcd --to ./bin/etcd
raftmon change-check --from nats@2.12.6 --to ./nats-server --faults kill-leader,halves --markdown comment.md
"""

from __future__ import annotations

import argparse
import enum
import functools
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass
from pathlib import Path
from statistics import median
from typing import Any

from rich.table import Table

from raftmon.adapters.registry import with_server
from raftmon.driver.cli.arguments import CommandParser, command
from raftmon.driver.cli.console import print_json, say, show
from raftmon.driver.cli.disk_full import StoreRoom
from raftmon.driver.cli.sweep import check_cells
from raftmon.driver.escaping import markdown_code, markdown_table, markdown_text
from raftmon.driver.quantities import duration_s
from raftmon.driver.storage.run_folder import check_store
from raftmon.driver.trials.matrix import Cell, split_list
from raftmon.driver.trials.pools import LocalWorkers
from raftmon.driver.trials.sweep import junit
from raftmon.setup.errors import EXIT_INVALID, EXIT_UNKNOWN, EXIT_VALID, InputError
from raftmon.setup.plugins.names import plain_spec
from raftmon.setup.plugins.registry import is_file

FEWEST_RUNS = 5
"""With fewer runs of each server no difference of their outages is sure enough."""
MOST_RUNS = 20
"""Of each server, where they differ."""
_CHANCE = 0.01
_EARLY = 0.1  # of that, before the last look
_HINT = 0.05  # of a difference that is worth a mention
_LEAST_MS = 100.0
Row = Mapping[str, Any]


class ChangeVerdict(enum.StrEnum):
    """What one fault, or all of them, came to."""

    FINE = "no worse"
    WORSE = "worse"
    OPEN = "not known"


@dataclass(frozen=True, slots=True)
class Compared:
    """One fault: ``outage_ms`` are the medians of the longest outages, base and change; ``run`` shows the reason.

    ``runs`` is the number of runs of each server. ``more`` of each are wanted before the answer is final.
    """

    fault: str
    answer: ChangeVerdict
    why: str
    outage_ms: tuple[float | None, float | None]
    run: str | None
    runs: int = 0
    more: int = 0


def cells(
    system: str,
    servers: Sequence[str],
    workload: str,
    faults: Sequence[str],
    runs: int,
    seed: int,
    options: Sequence[str],
) -> Iterator[Cell]:
    """Yield the runs. The first side alternates with the seeds, so that a slow period affects both equally."""
    number = 0
    for one in range(seed, seed + runs):
        for fault in faults:
            for server in servers if one % 2 else reversed(servers):
                given = (
                    "--system",
                    system,
                    "--server",
                    server,
                    "--workload",
                    workload,
                    "--fault",
                    fault,
                    "--seed",
                    f"{one}",
                    "--name",
                    "change-check",
                    *options,
                )
                yield Cell(number, server, workload, fault, "simple", 0, f"{one}", given)
                number += 1


def compared(fault: str, base: Sequence[Row], change: Sequence[Row], faults: int = 1, most: int = 0) -> Compared:
    """Compare the rows of both servers' runs; one of ``faults`` comparisons, with at most ``most`` runs of each.

    Two things make a change worse: a checker says *invalid* more often than with the base (Fisher's exact test), or
    clients are left alone for longer (Mann and Whitney's rank test). Both are one-sided. A server beside itself is
    called worse in at most 1% of comparisons, all faults together (Bonferroni). Where the servers differ, both run more
    often. Until the last look a difference counts only at a tenth of that level, so that looking several times costs
    nothing (Haybittle 1971, Peto 1976). What differs then without being sure is not known.
    """
    outages = [[row["outage_ms"] for row in rows if row["outage_ms"] is not None] for rows in (base, change)]
    medians = tuple(median(some) if some else None for some in outages)
    runs = min(len(base), len(change))
    last = runs >= most
    level = _CHANCE / faults * (1.0 if last else _EARLY)
    answer, why, run, differs = _difference(base, change, outages, level, last=last)
    more = min(runs, most - runs) if differs and answer is not ChangeVerdict.WORSE and not last else 0
    return Compared(fault, answer, why, (medians[0], medians[1]), run, runs, more)


def _difference(
    base: Sequence[Row], change: Sequence[Row], outages: Sequence[Sequence[float]], level: float, *, last: bool
) -> tuple[ChangeVerdict, str, str | None, bool]:
    """The answer, the reason, a run that shows it, and whether the servers differ, surely or not."""
    before, after = (Counter(name for row in rows for name in _broken(row)) for rows in (base, change))
    found = []
    for name, times in after.items():
        chance = _more_often(times, len(change), before[name], len(base))
        more = times * len(base) > before[name] * len(change)
        if more and not (last and before[name] and chance > _HINT):  # else both break that rule, and about as often
            row = next(row for row in change if name in _broken(row))
            counts = f"{name}, in {times} of {len(change)} runs and in {before[name]} of {len(base)} with the base"
            found.append((chance * len(after), counts, f": {_broken(row)[name]}", row["path"]))
    if (chance := _longer(*outages)) <= _HINT:
        longest = max(change, key=lambda row: row["outage_ms"] or 0.0)["path"]
        found.append((chance, "nobody was served for longer than with the base", "", longest))
    if found:
        chance, what, evidence, run = min(found, key=lambda one: one[0])
        if chance <= level:
            return ChangeVerdict.WORSE, what + evidence, run, True
        return ChangeVerdict.OPEN, f"{what}, which chance may explain{evidence}", run, True
    for which, rows in (("the base", base), ("the change", change)):
        for row in rows:
            if row["verdict"] not in ("valid", "invalid"):
                return ChangeVerdict.OPEN, f"a run of {which} has no verdict: {row['sentence']}", row["path"], False
    return ChangeVerdict.FINE, f"invalid as with the base: {', '.join(after)}" if after else "", None, False


@functools.cache
def _more_often(after: int, of: int, before: int, base_of: int) -> float:
    """The chance that a server like the base is *invalid* at least so much more often (Fisher's exact test)."""
    from scipy.stats import fisher_exact  # its import takes longer than the rest of the command

    return float(fisher_exact([[after, of - after], [before, base_of - before]], alternative="greater").pvalue)


def _longer(before: Sequence[float], after: Sequence[float]) -> float:
    """The chance that a server like the base has outages that are longer by so much; 1 for less than 0.1 s."""
    if min(len(before), len(after)) < FEWEST_RUNS or median(after) - median(before) < _LEAST_MS:
        return 1.0
    from scipy.stats import mannwhitneyu

    return float(mannwhitneyu(after, before, alternative="greater").pvalue)


def _broken(row: Row) -> dict[str, str]:
    checkers = (row["results"] or {}).get("checkers") or {}
    return {name: one["sentence"] for name, one in checkers.items() if one["valid"] == "invalid"}


def together(found: Sequence[Compared]) -> ChangeVerdict:
    """Return WORSE if the change is worse under one of the faults, else OPEN if one is undecided, else FINE."""
    answers = {one.answer for one in found}
    return next(one for one in (ChangeVerdict.WORSE, ChangeVerdict.OPEN, ChangeVerdict.FINE) if one in answers)


_Rows = dict[tuple[str, str], list[dict[str, Any]]]
"""The rows of the runs by fault and server."""
_STATUS = {ChangeVerdict.FINE: EXIT_VALID, ChangeVerdict.WORSE: EXIT_INVALID, ChangeVerdict.OPEN: EXIT_UNKNOWN}
_VERDICT = {EXIT_VALID: "valid", EXIT_INVALID: "invalid", EXIT_UNKNOWN: "unknown"}  # as JUnit's cases have it


@command(__doc__)
def parser(made: CommandParser) -> None:
    add_servers(made, "the base", "the changed server")
    made.add("--faults LIST", "faults", default="kill-leader,halves")
    fewer = f"default: {FEWEST_RUNS}; with fewer, outages are not compared"
    made.add("--runs N", f"runs for each fault and server ({fewer})", int, default=FEWEST_RUNS)
    further = f"default: {MOST_RUNS}"
    made.add("--most-runs N", f"of each, where the servers differ ({further})", int, default=MOST_RUNS)
    made.add("--markdown FILE", "also write the answer as a comment for the pull request", Path)
    made.share("junit", "json", "options", workload="register", seed=1, timeout="10m")
    made.add_store()


def main(arguments: argparse.Namespace) -> int:
    """Do the runs, and say how the change compares."""
    for option, given in (("--runs", arguments.runs), ("--most-runs", arguments.most_runs)):
        if given < 1:
            raise InputError(f"{option} is {given}: give 1 or more")
    faults = split_list(arguments.faults, "--faults")
    timeout_s = duration_s(arguments.timeout, "--timeout")
    name, _ = system_of(arguments)
    servers = arguments.old, arguments.new

    def runs_of(some: Sequence[str], count: int, seed: int) -> list[Cell]:
        return list(cells(name, servers, arguments.workload, some, count, seed, tuple(arguments.options)))

    made = runs_of(faults, arguments.runs, arguments.seed)
    check_cells(made[: 2 * len(faults)])
    rows: _Rows = defaultdict(list)
    results: dict[str, Compared] = {}
    pool = LocalWorkers(1, say)  # runs beside each other would disturb what is compared
    with StoreRoom(arguments.store) as room:
        while made:
            for number, (cell, row) in enumerate(pool.run(made, arguments.store, timeout_s), 1):
                if row["verdict"] == "error":
                    room.check()
                rows[cell.fault, cell.system].append(row)
                say(f"{row['verdict']:<8} {cell.fault} with {cell.system}  ({number} of {len(made)})")
            asked, made = dict.fromkeys(cell.fault for cell in made), []
            for fault in asked:
                base, change = rows[fault, arguments.old], rows[fault, arguments.new]
                one = results[fault] = compared(fault, base, change, len(faults), arguments.most_runs)
                if one.more:
                    say(f"{fault}: {one.why}; {one.more} more runs of each")
                    made += runs_of([fault], one.more, arguments.seed + one.runs)
    for fault in faults if room.full else ():
        if fault not in results or results[fault].more:
            base, change = rows[fault, arguments.old], rows[fault, arguments.new]
            known = compared(fault, base, change, len(faults), arguments.most_runs) if base and change else None
            why = f"the disk was full; runs of the base: {len(base)}, of the change: {len(change)}"
            unsure = Compared(fault, ChangeVerdict.OPEN, why, (None, None), None, min(len(base), len(change)))
            results[fault] = known if known is not None and known.answer is ChangeVerdict.WORSE else unsure
    found = [results[fault] for fault in faults]
    answer = together(found)
    _report(arguments, found, answer, rows)
    return room.status("change-check", _STATUS[answer])


def _report(arguments: argparse.Namespace, found: list[Compared], answer: ChangeVerdict, rows: _Rows) -> None:
    """Print the comparison, then write the files that were asked for: they may find no room."""
    if arguments.json:
        whole = {"from": arguments.old, "to": arguments.new, "answer": answer, "faults": [asdict(one) for one in found]}
        print_json(whole)
    else:
        table = Table("fault", "", "longest outage: base", "change", "why", box=None, pad_edge=False)
        for one in found:
            table.add_row(one.fault, str(one.answer), *_outages(one), "\n".join(filter(None, (one.why, one.run))))
        show(table, 200)
        print(f"{arguments.new} beside {arguments.old}: {answer}")
    if arguments.markdown is not None:
        arguments.markdown.write_text(_markdown(arguments, found, answer))
    if arguments.junit is not None:
        cases = []
        for one in found:
            runs = [*rows[one.fault, arguments.old], *rows[one.fault, arguments.new]]
            cases.append(
                {
                    "system": arguments.new,
                    "workload": arguments.workload,
                    "name": one.fault,
                    "path": one.run,
                    "seconds": sum(row["seconds"] or 0.0 for row in runs),
                    "sentence": one.why,
                    "verdict": _VERDICT[_STATUS[one.answer]],
                }
            )
        arguments.junit.write_bytes(junit(cases, "raftmon change-check"))


def _outages(one: Compared) -> list[str]:
    return ["–" if ms is None else f"{ms / 1000:.1f} s" for ms in one.outage_ms]


def _markdown(arguments: argparse.Namespace, found: list[Compared], answer: ChangeVerdict) -> str:
    """What fits a comment under a pull request."""
    old, new = markdown_text(arguments.old), markdown_text(arguments.new)
    counts = sorted({one.runs for one in found})
    runs = "one run" if counts == [1] else f"{' to '.join(map(str, dict.fromkeys((counts[0], counts[-1]))))} runs"
    lines = [
        f"**raftmon: {new} beside its base: {answer}**",
        "",
        f"{runs} for each fault, with it and with {old}; outages are medians of the longest.",
        "",
    ]
    rows = []
    for one in found:
        verdict = f"**{one.answer}**" if one.answer is ChangeVerdict.WORSE else str(one.answer)
        why = f": {markdown_text(one.why)}" if one.why else ""
        rows.append((markdown_code(one.fault), verdict + why, *_outages(one)))
    return "\n".join([*lines, *markdown_table(("fault", "", "outage: base", "change"), rows)]) + "\n"


def add_servers(parser: CommandParser, old: str, new: str) -> None:
    """``--from``, ``--to`` and ``--system``; ``old`` and ``new`` say what the servers are to the command."""
    parser.add("--from SPEC", f"{old}: etcd@3.5.36, or a binary's path", dest="old", required=True)
    parser.add("--to SPEC", f"{new}, likewise", dest="new", required=True)
    parser.add("--system NAME|FILE.py", "the adapter (default: the one of --from)")


def system_of(arguments: argparse.Namespace) -> tuple[str, dict[str, str]]:
    """Fetch both servers. Return the system, and its options for the first. Raises InputError if they are equal."""
    name = arguments.system or plain_spec(arguments.old).partition("@")[0]
    if "/" in name and not is_file(name):
        raise InputError(f"--from {arguments.old} is a path: say with --system what it is, such as --system etcd")
    check_store(arguments.store)
    binaries = [with_server(name, spec, {}) for spec in (arguments.old, arguments.new)]
    if binaries[0] == binaries[1]:
        raise InputError(f"--from {arguments.old} and --to {arguments.new} are the same server")
    return name, binaries[0]
