"""Starts the processes of ``raftmon test``: the test scripts, or the contract of an adapter."""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
from xml.etree import ElementTree

import orjson

from raftmon.adapters.base import Adapter
from raftmon.adapters.hooks import hooks
from raftmon.adapters.options import system_option
from raftmon.adapters.raft_traits import traits_of
from raftmon.adapters.registry import loads_user_code, system_meant, with_server
from raftmon.driver.quantities import check_count, plain_number
from raftmon.driver.storage.output_kinds import JUNIT
from raftmon.driver.storage.run_folder import check_store
from raftmon.driver.testing import scripts
from raftmon.driver.testing.options import SCRIPT_ATTEMPTS
from raftmon.setup.errors import EXIT_INTERNAL, EXIT_INVALID, EXIT_UNKNOWN, EXIT_USAGE, EXIT_VALID, InputError
from raftmon.setup.process import sandbox
from raftmon.setup.process.forking import preload, start_program
from raftmon.setup.process.limits import START_S, free_memory, has_cpu_quota, uncollected
from raftmon.setup.process.python_child import end_with_parent, wait_until_ended
from raftmon.setup.util.atomic_write import write_whole
from raftmon.setup.util.file_names import has_suffix
from raftmon.setup.util.notices import notify_once

SCRIPTS = {
    "sanity": "test_sanity.py",
    "multi-client": "test_multi_client.py",
    "restart": "test_restart.py",
    "partition": "test_partition.py",
    "pairs": "test_pairs.py",
    "features": "features",
    "requests": "test_requests.py",
    "operations": "test_operations.py",
    "regressions": "test_regressions.py",
    "raft": "raft",
}
JOBS_PER_CPU = 3
MAX_DEFAULT_JOBS = 8
_BYTES_PER_JOB = 1 << 30
_FOLDER = Path(scripts.__file__).parent
_ISOLATION = ("-p", "no:cacheprovider", "--import-mode=importlib", f"--confcutdir={_FOLDER}", "-o", "addopts=")
"""Options of pytest. The scripts' folder may be read-only, or inside a project with its own configuration of pytest."""
_SESSION = "raftmon.driver.testing.command.script_session"
_POLL_S = 1.0
_INTERRUPTED_S = 6.0
_NO_TESTS = 5  # pytest's exit status if no test was selected


@dataclass(frozen=True, kw_only=True)
class ScriptConfig:
    """Which tests to run, and on which cluster. Texts have the syntax of the options of ``raftmon test``."""

    scripts: Sequence[str]  # keys of SCRIPTS, or "all"
    system: str = "etcd"
    server: str | None = None
    server_flags: Sequence[str] = ()
    system_options: Sequence[str] = ()
    codecs: Sequence[str] = ()
    nodes: int = 3
    start_timeout_s: float = START_S
    test_timeout_s: float | None = None  # None: by the start timeout and the system's election timeout; 0: no limit
    rules: Sequence[str] = ()
    rule_files: Sequence[str] = ()
    rule_options: Sequence[str] = ()
    seed: str = "0"
    name_filter: str | None = None  # as pytest's -k
    names: Sequence[str] = ()  # as ``list_tests`` prints them; none: all
    rounds: int = 1
    stop_at_failure: bool = False
    attempts: int = SCRIPT_ATTEMPTS
    jobs: int | None = None  # None: as many as the machine runs well
    junit: Path | None = None
    store: Path = Path("store")
    verbose: bool = False
    json_lines: Path | None = None  # gets a line for each round, with a JSON list of its tests
    exhaustive: bool = False
    fail_known_bugs: bool = False
    max_outage_s: float | None = None


@dataclass(frozen=True, kw_only=True)
class ContractConfig:
    """The adapter whose contract is checked, and its cluster."""

    system: str  # a name, or the path of a file
    server: str | None = None
    system_options: Sequence[str] = ()
    nodes: int = 3
    start_timeout_s: float = START_S
    rounds: int = 1
    store: Path = Path("store")  # gets the folder of a cluster that fails


@dataclass(frozen=True, kw_only=True)
class ContractResult:
    """The result of ``raftmon test adapter``. ``error`` is why the checks could not run, or None.

    The fields after it are those of ``file_listing.Listing``, and are empty unless the system is a TOML file.
    """

    exit_status: int
    tests: list[dict[str, Any]]
    error: str | None = None
    responses: list[dict[str, str]] = field(default_factory=list)
    codecs: list[str] = field(default_factory=list)
    message_types: list[dict[str, Any]] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)
    corrections: list[str] = field(default_factory=list)
    groups: list[str] = field(default_factory=list)


def run_scripts(config: ScriptConfig, say: Callable[[str], None], poll: Callable[[], None] | None = None) -> int:
    """Run test scripts in a child process, which prints their results, and return raftmon's exit status.

    ``say`` announces each of several rounds. ``poll`` is called every second, and may raise KeyboardInterrupt.
    Raises InputError if the configuration is invalid or selects no test.
    """
    # A fork spares the child its imports. It must inherit neither a user's code nor another session of pytest.
    has_user_code = loads_user_code(config.system) or config.rule_files or config.codecs
    if not has_user_code and "pytest" not in sys.modules:
        with uncollected():
            preload(_SESSION)

    # These import pytest and the checkers, which --help does not need.
    from raftmon.driver.testing.deadlines import script_timeout_s
    from raftmon.driver.testing.reporting.kept_runs import open_invocation

    adapter = _check_config(config)
    if settings := hooks(adapter).server_settings:
        notify_once(settings.describe())
    election_timeout_s = traits_of(adapter).election_timeout_s[1]

    # A refused sandbox prints its cause and the remedies. Every test would repeat them.
    if not sandbox.inside():
        probe = subprocess.Popen(sandbox.sandboxed([sys.executable, "-S", "-c", ""]), preexec_fn=end_with_parent)
        if status := _await_status(probe):
            return status

    with open_invocation(config.store) as invocation:
        command = _build_command(config, invocation)
        if config.test_timeout_s is None:
            timeout_s = script_timeout_s(config.start_timeout_s, election_timeout_s)
            command += [f"--raftmon-test-timeout={plain_number(timeout_s)}", "--has-default-timeout"]
        return _run_rounds(command, config.rounds, say, config.junit, poll)


def list_tests(config: ScriptConfig) -> int:
    """Print the names of the selected tests, and return the exit status. Raises InputError if there are none."""
    return _run_child([*_build_command(config, ""), "--collect-only"])


def _build_command(config: ScriptConfig, invocation: str) -> list[str]:
    names = SCRIPTS if "all" in config.scripts else dict.fromkeys(config.scripts)
    command = [_SESSION, str(config.jobs or _choose_jobs())]
    command += [invocation, *(str(_FOLDER / SCRIPTS[name]) for name in names)]
    command += [*_ISOLATION, *_format_plugin_options(config)]
    if config.name_filter is not None:
        command += ["-k", config.name_filter]
    command += [f"--only={name}" for name in config.names]
    command.append(f"--rounds={config.rounds}")
    if config.stop_at_failure:
        command.append("--exitfirst")
    if config.exhaustive:
        command.append("--raftmon-exhaustive")
    if config.fail_known_bugs:
        command.append("--raftmon-fail-known-bugs")
    if config.verbose:
        command.append("--verbose")
    if config.json_lines is not None:
        command.append(f"--append-json={config.json_lines}")
    return command


def check_contract(config: ContractConfig, say: Callable[[str], None]) -> ContractResult:
    """Check an adapter's contract without the monitor, then once with it. Child processes print each promise.

    For a TOML file, first list how its server is understood.
    """
    with tempfile.NamedTemporaryFile() as file:
        status = _run_contract_parts(config, Path(file.name), say)
        parts = [orjson.loads(line) for line in file]

    rounds = [part.pop("tests") for part in parts if "tests" in part]
    # The check with the monitor follows the last round, and counts as a part of it.
    tests = [{"round": min(number, config.rounds), **test} for number, rows in enumerate(rounds, 1) for test in rows]
    other_fields = {name: value for part in parts for name, value in part.items()}
    return ContractResult(exit_status=status, tests=tests, **other_fields)


def _run_contract_parts(config: ContractConfig, json_lines: Path, say: Callable[[str], None]) -> int:
    options = with_server(config.system, config.server, dict(map(system_option, config.system_options)))
    arguments = [config.system, "--nodes", str(config.nodes), "--start-timeout", f"{config.start_timeout_s:g}"]
    arguments += ["--options", orjson.dumps(options).decode(), f"--append-json={json_lines}"]
    arguments.append(f"--store={config.store}")

    monitored = ["raftmon.driver.testing.command.monitored_contract", *arguments]
    is_described = has_suffix(config.system, ".toml")
    if is_described and (status := _run_child([*monitored, "--list"])) != EXIT_VALID:
        return status

    status = _run_rounds(["raftmon.adapters.contract", *arguments], config.rounds, say)
    return _run_child(monitored) if status == EXIT_VALID else status


def _check_config(config: ScriptConfig) -> Adapter:
    """Install the server, and return the system's adapter. Raises InputError for what would fail every test."""
    from raftmon.driver.testing.lifecycle.start import plan_cluster  # it imports pytest, which --help does not need

    check_count("--jobs", config.jobs)
    check_count("--attempts", config.attempts)
    check_store(config.store)

    options = {
        "system": system_meant(config.system, config.server),
        "server": config.server,
        "server_flags": list(config.server_flags),
        "codecs": list(config.codecs),
        "nodes": config.nodes,
        "client_hosts": 1,
        "rule": list(config.rules),
        "rules": list(config.rule_files),
        "rule_option": list(config.rule_options),
        "seed": config.seed,
    }
    _, adapter = plan_cluster(options | dict(map(system_option, config.system_options)))
    return adapter


def _choose_jobs() -> str:
    """Return how many clusters this machine runs well at a time, and how many while its CPUs are idle, as ``6-12``."""
    jobs = min(JOBS_PER_CPU * len(os.sched_getaffinity(0)), MAX_DEFAULT_JOBS)
    most_jobs = jobs if has_cpu_quota() else 2 * jobs  # a throttled container sees its host's idle CPUs
    if (free_bytes := free_memory()) is not None:
        most_jobs = max(1, min(most_jobs, free_bytes // _BYTES_PER_JOB))
    return f"{min(jobs, most_jobs)}-{most_jobs}"


def _format_plugin_options(config: ScriptConfig) -> Iterator[str]:
    """Yield the options of raftmon's pytest plugin."""
    values_by_option: dict[str, Sequence[object]] = {
        "keep": ["all"],
        "system": [config.system],
        "server": [] if config.server is None else [config.server],
        "server-flag": config.server_flags,
        "system-option": config.system_options,
        "codec": config.codecs,
        "nodes": [config.nodes],
        "rule": config.rules,
        "rules": config.rule_files,
        "rule-option": config.rule_options,
        "seed": [config.seed],
        "store": [config.store],
        "start-timeout": [config.start_timeout_s],
        "test-timeout": [] if config.test_timeout_s is None else [plain_number(config.test_timeout_s)],
        "attempts": [config.attempts],
        "max-outage": [] if config.max_outage_s is None else [plain_number(config.max_outage_s)],
    }
    for option, values in values_by_option.items():
        for value in values:
            yield f"--raftmon-{option}={value}"


def _run_rounds(
    command: list[str],
    rounds: int,
    say: Callable[[str], None],
    junit: Path | None = None,
    poll: Callable[[], None] | None = None,
) -> int:
    """Run a command ``rounds`` times or until it fails, and return the exit status. ``junit`` gets all rounds."""
    all_rounds = ElementTree.Element("testsuites")
    for number in range(1, rounds + 1):
        if rounds > 1:
            say(f"round {number} of {rounds}")

        if junit is None:
            status = _run_child(command, poll)
        else:
            with _collect_round(junit, all_rounds) as path:
                status = _run_child([*command, f"--junit-xml={path}"], poll)
        if status != EXIT_VALID:
            return status
    return EXIT_VALID


@contextlib.contextmanager
def _collect_round(junit: Path, all_rounds: ElementTree.Element) -> Iterator[Path]:
    """Yield the path to which pytest writes. Then add that file to ``all_rounds``, and write those to ``junit``."""
    JUNIT.refuse_foreign(junit)
    with contextlib.suppress(OSError):  # as pytest does. write_whole reports a wrong place
        junit.parent.mkdir(parents=True, exist_ok=True)

    with tempfile.NamedTemporaryFile(suffix=".xml") as file:  # pytest would leave half a file on a full disk
        try:
            yield Path(file.name)
        finally:
            with contextlib.suppress(ElementTree.ParseError):  # the round was killed
                all_rounds.extend(ElementTree.fromstring(file.read()).iter("testsuite"))
                write_whole(junit, ElementTree.tostring(all_rounds))


def _await_interrupted(child: subprocess.Popen[bytes]) -> None:
    """Let a child print its last lines. Ctrl-C has reached it too, but a signal to our pid has not."""
    try:
        child.send_signal(signal.SIGINT)
        with contextlib.suppress(subprocess.TimeoutExpired):
            child.wait(_INTERRUPTED_S)
    finally:
        child.kill()


def _run_child(command: list[str], poll: Callable[[], None] | None = None) -> int:
    """Run a command, which is a module of raftmon and its arguments, and return raftmon's exit status."""
    program, *arguments = command
    return _await_status(start_program(program, arguments, preexec_fn=end_with_parent), poll)


def _await_status(child: subprocess.Popen[bytes], poll: Callable[[], None] | None = None) -> int:
    """Wait for the end of a child, and translate its exit status into one of raftmon."""
    with child:
        try:
            while (status := child.poll()) is None:
                if poll is not None:
                    poll()
                with contextlib.suppress(subprocess.TimeoutExpired):
                    wait_until_ended(child, _POLL_S)
        except KeyboardInterrupt:
            _await_interrupted(child)
            raise
    if status == _NO_TESTS and (options := os.environ.get("PYTEST_ADDOPTS")):
        raise InputError(f"no test is selected with PYTEST_ADDOPTS={options!r}: unset it, or see the names with --list")
    if status == _NO_TESTS:
        raise InputError(
            "no test of the script has a name that matches -k: leave -k out, and add --list to see the names"
        )
    if status in (EXIT_VALID, EXIT_INVALID, EXIT_UNKNOWN) or status >= EXIT_USAGE:
        return status
    return EXIT_INTERNAL
