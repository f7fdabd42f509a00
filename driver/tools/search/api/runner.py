"""The entry points of the search over a system's API: ``search_api`` and ``shrink_scenario``."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from pathlib import Path

from raftmon.adapters.api_spec import Api
from raftmon.driver.quantities import check_count
from raftmon.driver.run.cluster.tmpfs import nodes_in_memory
from raftmon.driver.scenarios.loader import LoadedScenario, load_scenario, scenarios
from raftmon.driver.storage.run_folder import RunFolder, check_store
from raftmon.driver.testing.server_features.api_findings import FindingKind
from raftmon.driver.tools.search.api import markdown
from raftmon.driver.tools.search.api.causes import KnownFault, earlier_faults, known_faults, remember
from raftmon.driver.tools.search.api.config import ApiSearchConfig
from raftmon.driver.tools.search.api.known_bugs import KnownBugs
from raftmon.driver.tools.search.api.program import program_of
from raftmon.driver.tools.search.api.records import ApiSearchResult, FoundProgram
from raftmon.driver.tools.search.api.report import write_report
from raftmon.driver.tools.search.api.scenario_file import read_stored_failure
from raftmon.driver.tools.search.api.search import ApiSearch
from raftmon.driver.tools.search.api.session import ApiSession
from raftmon.driver.tools.search.api.spec_loader import declared_api
from raftmon.driver.tools.search.api.worker import ProgramRunner
from raftmon.driver.tools.search.engine.budget import MAX_SHRINK_MINUTES, check_minutes
from raftmon.driver.tools.search.engine.report import check_scenario_file, unused_path, written_if_room
from raftmon.driver.tools.trials.dask_client import connect_dask, count_hosts
from raftmon.driver.tools.trials.worker import Say, say_nothing
from raftmon.setup.binaries.release_numbers import has_fix
from raftmon.setup.binaries.servers import resolve
from raftmon.setup.errors import InputError
from raftmon.setup.process.limits import count_processors
from raftmon.setup.util.atomic_write import write_whole

_MAX_LOCAL_CLUSTERS = 16


@dataclass(frozen=True, slots=True)
class SearchListener:
    """Callbacks for progress messages, for each finding, and for its report, which takes a while longer."""

    say: Say = say_nothing
    on_finding: Callable[[FoundProgram], None] = lambda _finding: None
    on_report: Callable[[FoundProgram], None] = lambda _finding: None


_SILENT = SearchListener()


def search_api(config: ApiSearchConfig, listener: SearchListener = _SILENT) -> ApiSearchResult:
    """Search with random programs, and write each finding as a scenario file.

    Ctrl-C ends the search with what it has found. Raises InputError if the configuration is invalid.
    """
    check_minutes("--minutes", config.minutes)
    check_minutes("--shrink", config.shrink_minutes, MAX_SHRINK_MINUTES)
    check_count("--jobs", config.jobs)

    check_store(config.store)
    api = declared_api(config.system)
    check_scenario_file(config.scenario_file)
    if config.report is not None and config.server is None:
        raise InputError("a report names the release: give --server SYSTEM@RELEASE as well")

    return _run_session(config, api, listener, ApiSession.run)


def shrink_scenario(
    loaded: LoadedScenario,
    source: str,
    *,
    output: Path,
    store: Path,
    minutes: float,
    dask: str | None = None,
    listener: SearchListener = _SILENT,
) -> ApiSearchResult:
    """Shorten the program of a scenario that was loaded from ``source``, and write the result to ``output``."""
    scenario = loaded.scenario
    api = declared_api(scenario.system)
    program = program_of(loaded.data["PROGRAM"], api.requests)
    kind = loaded.data["PROGRAM"].get("finding", FindingKind.OTHER)
    check_minutes("--minutes", minutes, MAX_SHRINK_MINUTES)
    if kind not in list(FindingKind):
        raise InputError(f"{source} has the finding {kind!r}: give one of {', '.join(FindingKind)}")

    # Options that come from the program's settings must disappear if these settings are removed.
    from_settings = api.options(program.settings)
    config = ApiSearchConfig(
        system=scenario.system,
        server=loaded.server(loaded.affected),
        options={name: value for name, value in scenario.options.items() if name not in from_settings},
        upgrade_to=program.other,
        shrink_minutes=minutes,
        seed=1,
        dask=dask,
        blind=True,
        store=store,
        output=output,
        origin=f"Shrunk from {source}.",
    )
    failure = read_stored_failure(FindingKind(kind), scenario.seen)
    return _run_session(config, api, listener, lambda session: session.shrink(program, failure))


def _run_session(
    config: ApiSearchConfig, api: Api, listener: SearchListener, run: Callable[[ApiSession], object]
) -> ApiSearchResult:
    """Prepare the clusters and the known bugs, and call ``run``. The logs are kept only if a program failed."""
    if config.upgrade_to is not None:
        resolve(config.upgrade_to)  # nothing can be installed inside a sandbox

    name = f"search-{Path(config.system).stem}-api"
    history_file = config.store / name / "found.jsonl"
    bugs = _load_library_bugs(config)
    if not (config.fresh or config.blind):
        bugs += earlier_faults(history_file, api.requests)
    known_bugs = KnownBugs(api, bugs)
    writer = FindingWriter(config, known_bugs, history_file, listener)

    folder = RunFolder.create(config.store, name)
    log_folder = folder.path / "findings"
    log_folder.mkdir()
    with _open_clusters(config, api, folder, listener.say) as runner:
        session = ApiSession(ApiSearch(config, api, runner, log_folder), known_bugs, listener.say, writer.write)
        try:
            run(session)
        except KeyboardInterrupt:
            listener.say("ending with what there is")

    result = session.result
    if result.findings or result.open_failures:
        return replace(result, log_folder=log_folder)
    folder.remove()
    return result


def _load_library_bugs(config: ApiSearchConfig) -> list[KnownFault]:
    """Return the system's known bugs that have a program.

    Those that the user hides or the server's release has fixed are marked as hidden. The search does not probe for
    them, and only uses them to name its own findings.
    """
    bugs = list(known_faults(config.system))
    unknown_names = set(config.hide) - {bug.name for bug in bugs}
    if unknown_names:
        raise InputError(f"--hide {min(unknown_names)}: {config.system} has no such known bug with a program")

    # A bug that needs an upgrade applies only if the search upgrades to the same release.
    bugs = [bug for bug in bugs if bug.program.other in (None, config.upgrade_to)]
    # Dask's workers have their own servers, whose version is unknown here.
    version = resolve(config.subject.affected).version if bugs and config.dask is None else ""

    def is_hidden(bug: KnownFault) -> bool:
        fixed_in = scenarios()[bug.name].scenario.fixed_in
        return config.blind or bug.name in config.hide or bool(fixed_in and has_fix(version, fixed_in))

    return [replace(bug, hidden=is_hidden(bug)) for bug in bugs]


@contextlib.contextmanager
def _open_clusters(config: ApiSearchConfig, api: Api, folder: RunFolder, say: Say) -> Iterator[ProgramRunner]:
    """Yield the clusters on this machine, or those on Dask's workers."""
    with contextlib.ExitStack() as stack:
        dask = stack.enter_context(connect_dask(config.dask))
        if dask is None:
            clusters = config.jobs or min(_MAX_LOCAL_CLUSTERS, api.clusters * count_processors())
            if api.in_memory:
                stack.enter_context(nodes_in_memory(folder))
        else:
            clusters = config.jobs or api.clusters * count_hosts(dask)

        say(f"seed {config.seed}, {clusters} clusters")
        runner = ProgramRunner(config.subject, folder.path, clusters, dask)
        yield stack.enter_context(contextlib.closing(runner))


@dataclass(frozen=True, slots=True)
class FindingWriter:
    """Writes the files of each finding. A new one becomes a known bug, for later searches through ``history_file``."""

    config: ApiSearchConfig
    known_bugs: KnownBugs
    history_file: Path
    listener: SearchListener

    def write(self, finding: FoundProgram, scenario_text: str) -> FoundProgram:
        """Write the scenario file, and the report if one is wanted. Return the finding with their paths."""
        target = unused_path(self.config.scenario_file)
        with written_if_room(target, self.listener.say):
            write_whole(target, scenario_text)
            finding = replace(finding, file=str(target))
            if finding.known is None:
                bug = KnownFault(str(target.resolve()), finding.kind, finding.program, finding.control, finding.without)
                self.known_bugs.add_finding(bug)
                remember(self.history_file, bug)
        self.listener.on_finding(finding)

        if self.config.report is not None and finding.file is not None:
            finding = replace(finding, report=self._write_report(finding, target, unused_path(self.config.report)))
            self.listener.on_report(finding)
        return finding

    def _write_report(self, finding: FoundProgram, scenario_file: Path, target: Path) -> str:
        """Run a finding's script, and write its report. Return the report's path, or why there is none."""
        server = self.config.subject.name
        rates = {server: f"{finding.shown} of {finding.of}"}
        if finding.control is not None:
            label = f"{server}, without {markdown.code_span(finding.without)}"
            rates[label] = f"{finding.control_shown} of {finding.control_of}"

        self.listener.say(f"running the script of {target}")
        try:
            script_run = write_report(target, load_scenario(str(scenario_file)), server, rates, finding.text)
        except InputError as error:
            return f"none: {error}"
        return str(target) if script_run.shows else f"{target} (its script {script_run.outcome})"
