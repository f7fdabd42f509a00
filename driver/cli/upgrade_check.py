"""Check whether a cluster can go from one version to another: mixed versions, an upgrade node by node, the way
back, and clusters with a past (members that joined as learners, authentication, leases, a compacted and
defragmented store), each with working clients. Then programs over the whole API, with nodes of both versions.

Exit status: 0 no bug found, 1 not safe, 2 not known.

raftmon upgrade-check --from etcd@3.5.36 --to etcd@3.6.17
raftmon upgrade-check --from nats@2.12.6 --to ./nats-server -- --workload set
"""

from __future__ import annotations

import argparse
import enum
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from rich.table import Table

from raftmon.adapters.base import Adapter
from raftmon.adapters.capabilities import Authentication, Compact, Defragment, Downgrade, Learners, Lease
from raftmon.adapters.hooks import hooks
from raftmon.adapters.registry import system
from raftmon.driver.cli import search
from raftmon.driver.cli.arguments import CommandParser, command
from raftmon.driver.cli.change_check import add_servers, system_of
from raftmon.driver.cli.console import print_json, say, show
from raftmon.driver.cli.disk_full import StoreRoom
from raftmon.driver.cli.search_programs import search_programs
from raftmon.driver.cli.sweep import check_cells
from raftmon.driver.releases.tables import line_of
from raftmon.driver.search.api.spec_loader import plays_programs
from raftmon.driver.trials.matrix import Cell
from raftmon.driver.trials.pools import LocalWorkers
from raftmon.driver.workloads.registry import members_of
from raftmon.setup.binaries.servers import resolve
from raftmon.setup.errors import EXIT_INVALID, EXIT_UNKNOWN, EXIT_VALID, InputError


class UpgradeVerdict(enum.StrEnum):
    """The result of a stage, or of all. The values are those of the JSON output; ``words`` are for people."""

    SAFE = "safe"
    UNSAFE = "not safe"
    OPEN = "not known"

    @property
    def words(self) -> str:
        """The result in words, which promise no more than was tried."""
        return "no bug found" if self is UpgradeVerdict.SAFE else str(self)


_PAST = ("join-as-learners", "compact", "defragment", "enable-authentication")
"""Faults that give a cluster its past: nothing is known of the upgrade without them."""
_WORDS = 300  # characters of what a node that ended said


@dataclass(frozen=True, slots=True)
class UpgradeStage:
    """One run: ``faults`` is its schedule, ``options`` are further ones of ``raftmon run``."""

    what: str
    faults: str
    duration_s: int
    options: tuple[str, ...] = ()


def stages(old: str, new: str, *, asks_first: bool) -> tuple[UpgradeStage, ...]:
    """Return the runs for an upgrade. ``asks_first`` is whether a downgrade must be requested from the cluster."""
    back = "rolling-downgrade" if asks_first else "rolling-upgrade"
    return (
        UpgradeStage(
            "mixed versions", f"upgrade(node=follower,to={new})@2s..4s,kill-leader@9s..12s,halves@17s..22s", 27
        ),
        UpgradeStage("upgrade node by node", f"rolling-upgrade(to={new})@2s..32s,halves@5s..9s", 38),
        UpgradeStage(
            "there and back", f"rolling-upgrade(to={new})@1s..26s,{back}(to={old})@27s..87s,kill-one@35s..38s", 92
        ),
    )


def stages_with_a_past(new: str, adapter: object, *, leases: bool) -> Iterator[UpgradeStage]:
    """Yield upgrades of clusters on which operators have worked, with the operations that the system offers."""
    upgrade = f"rolling-upgrade(to={new})"
    past = [
        (Learners, "members that joined as learners", "join-as-learners", 40),
        (Compact, "a compacted store", "compact", 2),
        (Defragment, "a defragmented store", "defragment-all", 4),
    ]
    what, faults, at_s = [], [], 4
    for capability, words, fault, lasts_s in past:
        if isinstance(adapter, capability):
            what.append(words)
            faults.append(f"{fault}@{at_s}s..{at_s + lasts_s}s")
            at_s += lasts_s + 1
    if faults:
        yield UpgradeStage(", ".join(what), f"{','.join(faults)},{upgrade}@{at_s}s..{at_s + 30}s", at_s + 36)
    options: tuple[str, ...] = ("--workload", "lease") if leases else ()
    what = ["leases"] if leases else []
    first = ""
    if isinstance(adapter, Authentication):
        options = ("--system-option", adapter.login_option, *options)
        what, first = ["authentication", *what], "enable-authentication@1s..3s,"
    if what:
        yield UpgradeStage(", ".join(what), f"{first}{upgrade}@5s..35s", 41, options)


def cells(
    system: str, old: str, wanted: tuple[UpgradeStage, ...], seed: int, options: tuple[str, ...]
) -> Iterator[Cell]:
    """The runs of these stages as a campaign does them."""
    for number, stage in enumerate(wanted):
        given = (
            "--system",
            system,
            "--server",
            old,
            "--fault",
            stage.faults,
            "--duration",
            f"{stage.duration_s}",
            "--seed",
            f"{seed}",
            "--name",
            "upgrade-check",
            *stage.options,
            *options,
        )
        yield Cell(number, old, stage.what, stage.faults, "simple", 0, f"{seed}", given)


def judged(row: Mapping[str, Any]) -> tuple[UpgradeVerdict, str]:
    """Return the verdict on an upgrade's stage from its run, and the reason.

    The run is judged as any other. Besides, every node that was given another version must serve with it.
    """
    if row["verdict"] == "invalid":
        return UpgradeVerdict.UNSAFE, row["sentence"]
    faults = (row.get("results") or {}).get("faults") or []
    for fault in faults:
        past = fault["name"].startswith(_PAST)
        if not past and not fault["name"].startswith(("upgrade", "rolling-")):
            continue
        receipt = fault.get("receipt") or {}
        if receipt.get("verdict") == "mismatch" and not past:
            deaths = (row.get("results") or {}).get("deaths") or []
            return UpgradeVerdict.UNSAFE, "; ".join(
                [f"{fault['name']}: {receipt['sentence']}", *(one[:_WORDS] for one in deaths)]
            )
        why = ""
        if not fault.get("did"):
            why = fault.get("unavailable") or fault.get("error") or "not begun"
        elif receipt.get("verdict") != "confirmed":
            why = receipt.get("sentence") or "nothing shows that it was done"
        if why:
            return UpgradeVerdict.OPEN, f"{fault['name']}: {why}"
    return (UpgradeVerdict.SAFE if row["verdict"] == "valid" else UpgradeVerdict.OPEN), row["sentence"] or ""


def together(answers: Sequence[UpgradeVerdict]) -> UpgradeVerdict:
    """The answer for all stages."""
    return next(one for one in (UpgradeVerdict.UNSAFE, UpgradeVerdict.OPEN, UpgradeVerdict.SAFE) if one in answers)


def summary(found: Mapping[str, UpgradeVerdict]) -> str:
    """The answer for all stages in words, with the stages that it rests on."""
    answer = together(list(found.values()))
    return f"{answer.words}{' in' if answer is UpgradeVerdict.SAFE else ''}: " + "; ".join(
        what for what, one in found.items() if one is answer
    )


_PROGRAMS = "programs over the API"
_MOST_MINUTES = 24 * 60


def played_programs(system: str, arguments: argparse.Namespace) -> dict[str, Any]:
    """Search for a program that shows a fault, but only if a node has the new version."""
    words = [
        "--system",
        system,
        "--server",
        arguments.old,
        "--upgrade-to",
        arguments.new,
        "--only",
        "api",
        "--json",
        "--minutes",
        f"{arguments.programs}",
        "--shrink",
        "1",
        "--seed",
        f"{arguments.seed}",
        "--store",
        f"{arguments.store}",
        "--output",
        f"{arguments.store / 'upgrade-check.py'}",
    ]
    result = search_programs(search.parser().parse_args(words)).value
    for one in result["found"]:
        if any("upgrade" in step.get("fault", "") for step in one["program"]["steps"]):  # else one version has it alone
            return {"answer": UpgradeVerdict.UNSAFE, "why": f"{one['kind']}: {one['text']}", "run": one.get("file")}
    missing = [*result["vanished"], *result["unconfirmed"], *result["failed"]]
    if result["interrupted"] or missing:
        why = "interrupted" if result["interrupted"] else f"not confirmed: {missing[0]}"
        return {"answer": UpgradeVerdict.OPEN, "why": why, "run": None}
    why = f"no bug of the new version in {result['programs']} programs"
    return {"answer": UpgradeVerdict.SAFE, "why": why, "run": None}


_SPARE_S = 240.0  # what a run takes beside the clients' work, on a busy machine
_STATUS = {UpgradeVerdict.SAFE: EXIT_VALID, UpgradeVerdict.UNSAFE: EXIT_INVALID, UpgradeVerdict.OPEN: EXIT_UNKNOWN}


@command(__doc__)
def parser(made: CommandParser) -> None:
    add_servers(made, "the version that the cluster has", "the version that it is to have")
    made.add("--programs M", "minutes of programs over the API (0: none)", float, default=2.0)
    made.share("json", "options", seed=1, jobs=1)
    made.add_store()


def main(arguments: argparse.Namespace) -> int:
    """Do the runs, and say what they came to together."""
    if not 0 <= arguments.programs <= _MOST_MINUTES:
        raise InputError(f"--programs is {arguments.programs:g}: give 0 to {_MOST_MINUTES} minutes")
    name, options = system_of(arguments)
    lines = {line_of(resolve(spec).version) for spec in (arguments.old, arguments.new)}
    adapter = system(name, options)
    asks_first = len(lines) > 1 and isinstance(adapter, Downgrade)
    leases = can_lease(adapter) and not any(word.startswith("--workload") for word in arguments.options)
    wanted = (
        *stages(arguments.old, arguments.new, asks_first=asks_first),
        *stages_with_a_past(arguments.new, adapter, leases=leases),
    )
    made = list(cells(name, arguments.old, wanted, arguments.seed, tuple(arguments.options)))
    check_cells(made)
    minutes = arguments.programs if plays_programs(name) else 0.0
    tried = [*(stage.what for stage in wanted), *([_PROGRAMS] if minutes else [])]
    say(f"{len(wanted)} runs, about {sum(stage.duration_s for stage in wanted) / 60 + 1 + minutes:.0f} minutes")
    found: dict[str, dict[str, Any]]
    found = {what: {"answer": UpgradeVerdict.OPEN, "why": "the disk was full", "run": None} for what in tried}
    timeout_s = max(stage.duration_s for stage in wanted) + _SPARE_S
    with StoreRoom(arguments.store) as room:
        for cell, row in LocalWorkers(arguments.jobs, say).run(made, arguments.store, timeout_s):
            answer, why = judged(row)
            if answer is not UpgradeVerdict.SAFE:
                room.check()
            found[cell.workload] = {"answer": answer, "why": why, "run": row.get("path")}
            say(f"{cell.workload}: {answer.words}")
        if minutes:
            found[_PROGRAMS] = played_programs(name, arguments)
    answers = {what: found[what]["answer"] for what in tried}
    answer = together(list(answers.values()))
    if arguments.json:
        rows = [{"what": what, **found[what]} for what in tried]
        sides = {"from": arguments.old, "to": arguments.new}
        print_json({**sides, "answer": answer, "sentence": summary(answers), "stages": rows})
    else:
        table = Table(box=None, pad_edge=False, show_header=False)
        for what, answer_of in answers.items():
            table.add_row(what, answer_of.words, f"{found[what]['why']}\n{found[what]['run'] or 'no run'}")
        show(table, 200)
        print(f"{arguments.old} to {arguments.new}: {summary(answers)}")
    return room.status("upgrade-check", _STATUS[answer])


def can_lease(adapter: Adapter) -> bool:
    """Whether the system's clients are known to have leases."""
    client_class = hooks(adapter).client_class()
    return client_class is not None and all(hasattr(client_class, name) for name in members_of(Lease))
