"""Run raftmon's test scripts against a system, or check that an adapter or codec keeps its contract.

Exit status: 1 if a test failed, else 2 if one was not set up or has no verdict, or if none applied, else 0.

raftmon test sanity restart
raftmon test partition -k isolate-leader --server-flag=--pre-vote=false
raftmon test all --system etcd --server etcd@3.5.1 --nodes 5 --junit results.xml
raftmon test adapter ./my_system.py
raftmon test codec ./my_codec.py capture.pcap
"""

from __future__ import annotations

import argparse
import contextlib
import os
import sys
import tempfile
from collections.abc import Callable, Iterator
from dataclasses import asdict, replace
from pathlib import Path

import orjson

from raftmon.driver.cli.arguments import CommandParser, command
from raftmon.driver.cli.console import print_json
from raftmon.driver.cli.disk_full import StoreRoom
from raftmon.driver.quantities import check_count, duration_s, read_max_outage
from raftmon.driver.run.interruption import EXIT_INTERRUPTED
from raftmon.driver.storage.run_folder import check_store
from raftmon.driver.testing.command.launch import (
    JOBS_PER_CPU,
    MAX_DEFAULT_JOBS,
    SCRIPTS,
    ContractConfig,
    ScriptConfig,
    check_contract,
    list_tests,
    run_scripts,
)
from raftmon.setup.errors import EXIT_INVALID, EXIT_UNKNOWN, InputError, RaftmonError

_OPTIONS_OF_SCRIPTS = (
    "server-flag", "codec", "rule", "rule-option", "test-timeout", "jobs", "exitfirst", "list", "verbose", "exhaustive",
    "fail-known-bugs", "only", "max-outage",
)  # fmt: skip


@command(__doc__)
def parser(options: CommandParser) -> None:
    options.add("script", "which script", choices=[*SCRIPTS, "all", "adapter", "codec"])
    options.add("path", "with adapter: a name, or a .toml or .py file", nargs="?", metavar="SYSTEM")
    options.add("capture", "with codec: a pcap or pcapng file", Path, nargs="?", metavar="CAPTURE")
    options.add("more", "further scripts (default: none)", nargs="*", default=[], metavar="SCRIPT")
    options.add("--system NAME", "the system under test", default="etcd")
    options.add("--server SPEC", "its server: etcd@3.5.1 or a path")
    options.add("--server-flag FLAG", "an extra flag for the server; repeatable", many=True)
    options.add("--codec CODEC", "reads the nodes' messages: a name, or your own FILE.py; repeatable", many=True)
    options.add("--system-option K=V", "an option of the adapter; repeatable", many=True)
    options.add("--nodes N", "nodes of each cluster", int, default=3)
    options.add_start_timeout()
    options.add("--test-timeout T", "how long a test may take; 0: no limit (default: 10m, more for slow systems)")
    options.add("--max-outage T", "fail a test with a workload if a connected majority serves no client for longer: 3s")
    options.add("--rule RULE", "a rule in every cluster: 'n1->n2 delay 20ms'; repeatable", many=True)
    options.add("--rules FILE.py", "your own rules in every cluster", many=True)
    options.add("--rule-option K=V", "sets context.options[K] in your rules files; repeatable", many=True)
    options.add("--seed N", "random seed", default="0")
    options.add("-k EXPRESSION", "only tests whose name or title matches, as in pytest")
    options.add("--only NAME", "only the test with exactly this name; repeatable", many=True)
    options.add("--exhaustive", "with pairs: all, not the seed's; with requests: every combination of contexts (hours)")
    options.add("--fail-known-bugs", "a known bug of the server's version fails its test")
    options.add("--list", "print the tests' names for -k and --only, and run nothing")
    options.add("-v --verbose", "also print the messages of tests that passed, and findings that repeat")
    options.add("--repeat N", "run it N times, stop at a failure; --junit gets all rounds", int, default=1)
    options.add("-x --exitfirst", "start no more tests after the first failure")
    options.add("--attempts N", "attempts at a test that is not set up or has no verdict", int, default=3)
    default_jobs = f"{JOBS_PER_CPU} per CPU, at most {MAX_DEFAULT_JOBS}; up to twice as many while CPUs are idle"
    options.add("--jobs N", f"tests at a time (default: {default_jobs})", int)
    options.share("json", "junit")
    options.add_store()


def _make_contract_config(arguments: argparse.Namespace) -> ContractConfig:
    if arguments.path is None:
        raise InputError("raftmon test adapter needs a system: a name, or the path of a .toml or .py file")
    if arguments.junit is not None or arguments.k is not None:
        raise InputError("raftmon test adapter has neither --junit nor -k: use --json for the result of each promise")

    return ContractConfig(
        system=arguments.path,
        store=arguments.store,
        server=arguments.server,
        system_options=arguments.system_option,
        nodes=arguments.nodes,
        start_timeout_s=arguments.start_timeout,
        rounds=arguments.repeat,
    )


def _list_scripts(arguments: argparse.Namespace) -> list[str]:
    """Return all positional arguments. Raises InputError if one is not a script."""
    words = [str(word) for word in (arguments.script, arguments.path, arguments.capture, *arguments.more) if word]
    for word in words:
        if word not in (*SCRIPTS, "all"):
            raise InputError(f"{word!r} is not a script ({', '.join(SCRIPTS)}); for a system, use --system {word}")
    return words


def _make_script_config(arguments: argparse.Namespace) -> ScriptConfig:
    return ScriptConfig(
        scripts=_list_scripts(arguments),
        system=arguments.system,
        server=arguments.server,
        server_flags=arguments.server_flag,
        system_options=arguments.system_option,
        codecs=arguments.codec,
        nodes=arguments.nodes,
        start_timeout_s=arguments.start_timeout,
        test_timeout_s=None if arguments.test_timeout is None else duration_s(arguments.test_timeout, "--test-timeout"),
        max_outage_s=read_max_outage(arguments.max_outage),
        rules=arguments.rule,
        rule_files=arguments.rules,
        rule_options=arguments.rule_option,
        seed=arguments.seed,
        name_filter=arguments.k,
        names=arguments.only,
        rounds=arguments.repeat,
        stop_at_failure=arguments.exitfirst,
        attempts=arguments.attempts,
        jobs=arguments.jobs,
        junit=arguments.junit,
        store=arguments.store,
        verbose=arguments.verbose,
        exhaustive=arguments.exhaustive,
        fail_known_bugs=arguments.fail_known_bugs,
    )


def _say(line: str) -> None:
    print(line, flush=True)


def _check_adapter(arguments: argparse.Namespace) -> int:
    """Check an adapter's contract, and return the exit status. What the user must correct is printed last."""
    with _output_to_stderr() if arguments.json else contextlib.nullcontext():
        result = check_contract(_make_contract_config(arguments), _say)
        for warning in result.warnings:
            _say(f"warning  {warning}")
        if result.corrections:
            _say("Verdicts are unknown until the file is corrected. Check these guesses:")
        for correction in result.corrections:
            _say(f"  {correction}")

    if arguments.json:
        print_json(asdict(result))
    return result.exit_status


def _check_codec(arguments: argparse.Namespace) -> int:
    """Test a codec on a capture, print which promises of its contract it keeps, and return the exit status."""
    if arguments.path is None or arguments.capture is None:
        raise InputError("raftmon test codec needs a codec (a name or a .py file) and a capture of its protocol")

    from raftmon.monitor.raft.codec_contract import entry_effects, said_of_entries, said_of_rules, test_codec
    from raftmon.monitor.raft.codecs.table import codec_from, find_built_in

    codec = find_built_in(arguments.path) or codec_from(arguments.path)
    promises = test_codec(codec, arguments.capture, arguments.seed)
    status = 0 if all(promise.kept for promise in promises) else EXIT_INVALID
    if arguments.json:
        print_json({"promises": [{"text": each.text, "kept": each.kept, "seen": each.seen} for each in promises]})
        return status

    for promise in promises:
        print(f"{'kept    ' if promise.kept else 'BROKEN  '} {promise.text}\n         {promise.seen}")
    for note in (said_of_rules(codec), said_of_entries(entry_effects(codec, arguments.capture))):
        print(f"note     {note}")
    return status


def _run_scripts(config: ScriptConfig) -> int:
    """Run the scripts, and return the exit status. A server that has no room for its data is not at fault."""
    check_store(config.store)
    with StoreRoom(config.store, is_polled=True) as room:  # a process with a thread could not fork the tests
        status = run_scripts(config, _say, room.poll)
        if status in (EXIT_INVALID, EXIT_UNKNOWN):
            room.check()
        if not room.full:
            return status
    raise RaftmonError(room.sentence)


def _run_for_json(config: ScriptConfig, run: Callable[[ScriptConfig], int]) -> int:
    """Run or list the tests with their usual output on standard error, and print the results as JSON."""
    with tempfile.NamedTemporaryFile() as file:
        status = EXIT_INTERRUPTED
        with _output_to_stderr(), contextlib.suppress(KeyboardInterrupt):
            status = run(replace(config, json_lines=Path(file.name)))
        rounds = [orjson.loads(line) for line in file]

    tests = [{"round": number, **test} for number, its_tests in enumerate(rounds, 1) for test in its_tests]
    print_json({"exit_status": status, "tests": tests})
    return status


@contextlib.contextmanager
def _output_to_stderr() -> Iterator[None]:
    """Send the standard output of this process and of its children to standard error during a block."""
    sys.stdout.flush()
    saved = os.dup(1)
    os.dup2(2, 1)
    try:
        yield
    finally:
        sys.stdout.flush()
        os.dup2(saved, 1)
        os.close(saved)


def main(arguments: argparse.Namespace) -> int:
    """Run a script or check a contract, and return the exit status."""
    check_count("--repeat", arguments.repeat)
    if arguments.script in ("adapter", "codec"):
        for option in _OPTIONS_OF_SCRIPTS:
            if getattr(arguments, option.replace("-", "_")):
                raise InputError(f"--{option} is an option of the scripts: leave it out of test {arguments.script}")
        surplus = arguments.more if arguments.script == "codec" else [arguments.capture]
        if any(surplus):
            raise InputError(f"raftmon test {arguments.script} takes no {str(surplus[0])!r}")
        return _check_codec(arguments) if arguments.script == "codec" else _check_adapter(arguments)

    config = _make_script_config(arguments)
    if arguments.json:
        return _run_for_json(config, list_tests if arguments.list else _run_scripts)
    if arguments.list:
        return list_tests(config)
    if sys.stdout.isatty():  # finding the server and collecting the tests takes seconds
        _say(f"preparing {'all scripts' if 'all' in config.scripts else ', '.join(config.scripts)} for {config.system}")
    return _run_scripts(config)
