"""``raftmon search --only api``: programs over a server's whole API."""

from __future__ import annotations

import argparse
import contextlib
import secrets
import signal
from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from pathlib import Path
from types import FrameType
from typing import Any

import psutil

from raftmon.adapters.api_spec import Api
from raftmon.adapters.options import system_option
from raftmon.adapters.registry import with_server
from raftmon.driver.cli.console import print_json, say
from raftmon.driver.cli.disk_full import written_if_room
from raftmon.driver.cli.findings import SearchReport, print_finding, verdict_of
from raftmon.driver.releases.tables import said_mended
from raftmon.driver.run.cluster.tmpfs import nodes_in_memory
from raftmon.driver.run.interruption import SIGNALS, end_as_by_ctrl_c
from raftmon.driver.scenarios.loader import Loaded, load_scenario, scenarios
from raftmon.driver.search.api.causes import KnownFault, earlier_faults, known_faults, remember
from raftmon.driver.search.api.dask_pool import FarPlayers
from raftmon.driver.search.api.findings import FindingKind, Wrong
from raftmon.driver.search.api.pool import Players
from raftmon.driver.search.api.program import Program, program_of
from raftmon.driver.search.api.report import write_report, write_scenario
from raftmon.driver.search.api.search import ProgramSearcher, SearchedPrograms
from raftmon.driver.search.api.spec_loader import declared_api
from raftmon.driver.search.api.triage import FoundProgram
from raftmon.driver.search.engine.report import check_scenario_file
from raftmon.driver.search.messages.systems import Subject
from raftmon.driver.storage.run_folder import RunFolder, check_store
from raftmon.driver.trials.pools import DaskWorkers, dask_workers
from raftmon.setup.binaries.servers import resolve
from raftmon.setup.errors import EXIT_INVALID, EXIT_UNKNOWN, EXIT_VALID, InputError
from raftmon.setup.plugins.registry import seen_from, whole_path

_MOST_CLUSTERS = 16
_SHRINK_MINUTES = 3.0
"""How long a finding may be made short unless the user says another time."""


class ProgramSearch:
    """A search by programs, as the command line asks for it. ``found`` has what ``--json`` prints of each finding."""

    def __init__(self, arguments: argparse.Namespace) -> None:
        self._given = arguments
        self.subject = Subject(arguments.system, arguments.server, dict(map(system_option, arguments.options)))
        self.seed = secrets.randbelow(1 << 32) if arguments.seed is None else arguments.seed
        self._api = declared_api(arguments.system)
        target = arguments.output or Path(f"found-{self.subject.name}-{self.seed}.py")
        if arguments.only is None:  # the other ways to search write files, too
            target = target.with_stem(f"{target.stem}-api")
        self.target = target
        self.origin = ""
        self.found: list[dict[str, Any]] = []

    def search(self, again: tuple[Program, Wrong] | None = None) -> SearchedPrograms:
        """Search, or only make a program with a finding shorter (``again``). Ctrl-C ends it with what there is."""
        given, system, api = self._given, self.subject.system, self._api
        if given.upgrade_to is not None:
            resolve(given.upgrade_to)  # nothing can be installed inside a sandbox
        name = f"search-{Path(system).stem}-api"
        known = list(known_faults(system))
        if strange := {*given.hide} - {one.name for one in known}:
            raise InputError(f"--hide {min(strange)}: {system} has no such known bug with a program")
        known = [one for one in known if one.program.other in (None, given.upgrade_to)]
        here = known and given.dask is None  # Dask's workers have servers of their own
        version = resolve(self.subject.affected).version if here else ""
        mends = {name: loaded.scenario.fixed_in for name, loaded in scenarios().items()}
        fixed = {name for name, releases in mends.items() if releases and said_mended(version, releases)}
        known = [replace(one, hidden=given.blind or one.name in {*given.hide, *fixed}) for one in known]
        folder = RunFolder.create(given.store, name)
        self._earlier = given.store / name / "found.jsonl"
        earlier = () if given.fresh or given.blind else earlier_faults(self._earlier, api.requests)
        (folder.path / "findings").mkdir()
        memory = nodes_in_memory(folder) if api.in_memory and given.dask is None else contextlib.nullcontext()
        with memory, dask_workers(given.dask, say) as pool, self._players(folder.path, pool) as players:
            searcher = ProgramSearcher(
                api,
                players,
                self.seed,
                say,
                lambda found: self._tell(api, found),
                (given.shrink or _SHRINK_MINUTES) * 60,
                folder.path / "findings",
                [*known, *earlier],
                given.upgrade_to,
            )
            try:
                with _ended_by_signals(players):
                    if again is None:
                        searcher.search(given.minutes * 60)
                    else:
                        searcher.shorten(*again)
            except KeyboardInterrupt:
                say("ending with what there is")
                searcher.result.interrupted = True
        result = searcher.result
        if not (result.found or result.vanished or result.unconfirmed or result.failed):
            folder.remove()
        elif not given.json:
            say(f"what the nodes logged is in {folder.path / 'findings'}")
        return result

    def _players(self, folder: Path, pool: DaskWorkers | None) -> Players:
        """Return the clusters on this machine, or those on Dask's workers."""
        system, server, options = whole_path(self.subject.system), self.subject.server, dict(self.subject.options)
        here = min(_MOST_CLUSTERS, self._api.clusters * (psutil.cpu_count() or 1))
        clusters = self._given.jobs or (here if pool is None else self._api.clusters * pool.count)
        say(f"seed {self.seed}, {clusters} clusters")
        if pool is not None:
            first = {"system": system, "server": server, "options": options}
            return FarPlayers(first, folder, clusters, pool.client)
        return Players(system, with_server(system, server, options), folder, clusters)

    def _tell(self, api: Api, found: FoundProgram) -> None:
        target = _free(self.target)
        of = f"Found by raftmon search on {self.subject.name} with seed {self.seed}, in program {found.number}."
        of = self.origin or of
        if found.known is not None:
            of += f" It is known as {found.known}."
        fields: dict[str, Any] = {"system": seen_from(target.parent, self.subject.system)}
        if affected := self.subject.affected:
            fields["affected"] = (affected,)
        if options := {**api.options(found.program.settings), **self.subject.options}:
            fields["options"] = options
        if (library := scenarios().get(found.known or "")) is not None:
            fields |= {name: getattr(library.scenario, name) for name in ("sources", "promise", "promise_source")}
        verdict = verdict_of(True, found.known)
        # Scripts read these fields of every finding, whichever way found it.
        common = {"sentence": found.text, "steps": list(map(str, found.program.steps)), "again": found.shown}
        self.found.append({**common, **found.to_json(), "verdict": verdict})
        with written_if_room(target):
            write_scenario(found, of, fields, target)
            self.found[-1]["file"] = str(target)
            if found.known is None:
                name = str(target.resolve())
                remember(self._earlier, KnownFault(name, found.kind, found.program, found.control, found.without))
        if not self._given.json:
            self._print(found, verdict, target)
        if self._given.report is not None and "file" in self.found[-1]:  # it takes a while
            self._write_report(found)
            if not self._given.json:
                print(f"  report    {self.found[-1]['report']}")

    def _print(self, found: FoundProgram, verdict: str, target: Path) -> None:
        control = f"; without {found.without}: {found.control_shown} of {found.control_of}" if found.control else ""
        lines = [("again", f"{found.shown} of {found.of} objects{control}")]
        if shape := {name: value for one in found.program.objects for name, value in one.items()}:
            lines.append(("objects", ", ".join(f"{name}={value}" for name, value in shape.items())))
        if found.program.settings:
            lines.append(("servers", ", ".join(f"{name}={value}" for name, value in found.program.settings.items())))
        lines += [(f"step {number}", str(step)) for number, step in enumerate(found.program.steps, 1)]
        if found.report_privately:
            lines.append(("private", "this may be a security problem: see docs/search.md before you publish it"))
        if "file" in self.found[-1]:
            lines.append(("next", f"raftmon reproduce {target}"))
        print_finding(verdict, f"{found.kind}: {found.text}", lines)

    def _write_report(self, found: FoundProgram) -> None:
        """Write the report of the last finding, and note its path, or why there is none."""
        name = self.subject.name
        target, rates = _free(self._given.report), {name: f"{found.shown} of {found.of}"}
        if found.control is not None:
            rates[f"{name}, without `{found.without}`"] = f"{found.control_shown} of {found.control_of}"
        say(f"running the script of {target}")
        try:
            ran = write_report(target, load_scenario(self.found[-1]["file"]), name, rates, found.text)
        except InputError as error:
            self.found[-1]["report"] = f"none: {error}"
        else:
            self.found[-1]["report"] = f"{target}{'' if ran.shows else f' (its script {ran.outcome})'}"


def _free(wanted: Path) -> Path:
    """Return the path that the user gave for the first finding, and one with a number for each further one."""
    target, number = wanted, 2
    while target.exists():
        target = wanted.with_stem(f"{wanted.stem}-{number}")
        number += 1
    return target


@contextlib.contextmanager
def _ended_by_signals(players: Players) -> Iterator[None]:
    """Have the signals that interrupt a command also end the clusters, for whose programs threads are waiting."""
    before = {number: signal.getsignal(number) for number in SIGNALS}

    def interrupted(number: int, frame: FrameType | None) -> None:
        players.end()
        handler = before[signal.Signals(number)]
        if callable(handler):
            handler(number, frame)

    for number, handler in before.items():
        if callable(handler):
            signal.signal(number, interrupted)
    try:
        yield
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)


def shrink_program(arguments: argparse.Namespace, loaded: Loaded, target: Path) -> int:
    """Leave out more of a scenario's program, for ``raftmon shrink``."""
    scenario, data, api = loaded.scenario, loaded.data["PROGRAM"], declared_api(loaded.scenario.system)
    program, kind = program_of(data, api.requests), data.get("finding", FindingKind.OTHER)
    if not 0 < arguments.minutes <= 24 * 60:
        raise InputError(f"--minutes is {arguments.minutes:g}: give more than 0, and at most 1440")
    if kind not in [*FindingKind]:
        raise InputError(f"{arguments.run} has the finding {kind!r}: give one of {', '.join(FindingKind)}")
    given = {
        "system": scenario.system,
        "server": loaded.server(loaded.affected),
        "options": (),
        "only": "api",
        "seed": 1,
        "output": target,
        "fresh": True,
        "blind": True,
        "jobs": None,
        "report": None,
        "hide": (),
        "upgrade_to": program.other,
        "shrink": arguments.minutes,
    }
    search = ProgramSearch(argparse.Namespace(**{**vars(arguments), **given}))
    own = {name: value for name, value in scenario.options.items() if name not in api.options(program.settings)}
    search.subject, search.origin = replace(search.subject, options=own), f"Shrunk from {arguments.run}."
    end_as_by_ctrl_c()
    search.search((program, Wrong(FindingKind(kind), scenario.seen)))
    if arguments.json:
        print_json(search.found[0] if search.found else {})
    elif not search.found:
        print("no scenario: the program did not show the finding again")
    return 0 if search.found else EXIT_UNKNOWN


def search_programs(arguments: argparse.Namespace) -> SearchReport:
    """Search as the options of ``raftmon search`` say."""
    check_store(arguments.store)
    search = ProgramSearch(arguments)
    check_scenario_file(search.target)
    if arguments.report is not None and arguments.server is None:
        raise InputError("a report names the release: give --server SYSTEM@RELEASE as well")
    end_as_by_ctrl_c()
    result = search.search()
    value = {
        "server": arguments.server or arguments.system,
        "seed": search.seed,
        **result.to_json(),
        "found": search.found,
    }
    open_ = result.vanished or result.unconfirmed or result.failed or result.interrupted
    status = EXIT_UNKNOWN if open_ else EXIT_VALID
    return SearchReport(value, EXIT_INVALID if result.found else status, partial(_print, result), result.interrupted)


def _print(result: SearchedPrograms) -> None:
    rate = result.programs / result.seconds * 60 if result.seconds else 0.0
    judged = f"{result.judged:,} of {result.objects:,} objects judged by the model to the end"
    again = f"; {result.again} programs showed a finding of before" if result.again else ""
    print(f"{result.programs:,} programs in {result.seconds:,.0f} s, {rate:.0f} per minute; {judged}{again}")
    open_ = {verdict_of(False, None): result.vanished, "not confirmed, as the search was ended": result.unconfirmed}
    for verdict, texts in open_.items():
        for kind in FindingKind:
            if alike := [text for text in texts if f" steps: {kind}: " in text]:
                more = [("more", f"{len(alike) - 1} of this kind, which --json lists")] if alike[1:] else []
                print_finding(verdict, alike[0], more)
    for text in result.failed:
        print(f"raftmon itself failed: {text}")
    if result.interrupted:
        print("ended before its time: it was interrupted")
    elif not (result.found or result.vanished or result.unconfirmed or result.failed):
        print("nothing was found")
