"""Run raftmon's test scripts against a system, or check that an adapter or codec keeps its contract.

Exit status: 0 if all tests passed or do not apply, 1 if one failed, else 2 if one was not set up or has no verdict.

raftmon test sanity
raftmon test partition -k isolate-leader --server-flag=--pre-vote=false
raftmon test all --system etcd --server etcd@3.5.1 --nodes 5 --junit results.xml
raftmon test adapter ./my_system.py
raftmon test codec ./my_codec.py capture.pcap
"""

from __future__ import annotations

import argparse
import os
import subprocess
from pathlib import Path

import orjson

from raftmon.adapters.options import system_option
from raftmon.adapters.registry import system_meant, with_server
from raftmon.driver.cli.arguments import CommandParser, command
from raftmon.driver.storage.run_folder import check_store
from raftmon.driver.testing import scripts
from raftmon.monitor.raft.codec_contract import entry_effects, said_of_entries, said_of_rules, test_codec
from raftmon.monitor.raft.codecs.table import BUILT_IN, codec_from
from raftmon.setup.errors import EXIT_INTERNAL, EXIT_INVALID, EXIT_UNKNOWN, EXIT_USAGE, InputError
from raftmon.setup.process.limits import free_memory
from raftmon.setup.process.python_child import end_with_parent, module_command

_SCRIPTS = Path(scripts.__file__).parent
SCRIPTS = {
    "sanity": "test_sanity.py",
    "multi-client": "test_multi_client.py",
    "restart": "test_restart.py",
    "partition": "test_partition.py",
    "raft": "raft",
}
_PASSED_ON = (
    "system",
    "server",
    "server-flag",
    "system-option",
    "codec",
    "nodes",
    "rule",
    "rules",
    "rule-option",
    "seed",
    "store",
    "start-timeout",
    "attempts",
)
"""The options that the plugin has, too."""
_JOBS_PER_CPU = 3
_MOST_DEFAULT_JOBS = 8
_BYTES_PER_JOB = 1 << 30
_ALONE = ("-p", "no:cacheprovider", "--import-mode=importlib", f"--confcutdir={_SCRIPTS}", "-o", "addopts=")
"""The scripts may lie where nothing can be written, and beside the user's own tests."""
_NO_TESTS = 5  # pytest's exit status where nothing was selected


@command(__doc__)
def parser(options: CommandParser) -> None:
    options.add("script", "which script", choices=[*SCRIPTS, "all", "adapter", "codec"])
    options.add("path", "with adapter: a name or a .py file", nargs="?", metavar="SYSTEM")
    options.add("capture", "with codec: a pcap or pcapng file", Path, nargs="?", metavar="CAPTURE")
    options.add("--system NAME", "the system under test", default="etcd")
    options.add("--server SPEC", "its server: etcd@3.5.1 or a path")
    options.add("--server-flag FLAG", "a further flag for the server; repeatable", many=True)
    options.add("--codec CODEC", "reads the nodes' messages: a name, or your own FILE.py; repeatable", many=True)
    options.add("--system-option K=V", "an option of the adapter; repeatable", many=True)
    options.add("--nodes N", "nodes of each cluster", int, default=3)
    options.add_start_timeout()
    options.add("--rule RULE", "a rule in every cluster: 'n1->n2 delay 20ms'; repeatable", many=True)
    options.add("--rules FILE.py", "your own rules in every cluster", many=True)
    options.add("--rule-option K=V", "sets context.options[K] in your rules files; repeatable", many=True)
    options.add("--seed N", "random seed", default="0")
    options.add("-k EXPRESSION", "only tests whose name fits, as in pytest")
    options.add("--repeat N", "run it N times, stop at a failure", int, default=1)
    options.add("-x --exitfirst", "begin no more tests after one has failed")
    options.add("--attempts N", "attempts at a test that is not set up or has no verdict", int, default=3)
    options.add("--jobs N", f"tests at a time (default: {_JOBS_PER_CPU} per CPU, at most {_MOST_DEFAULT_JOBS})", int)
    options.share("junit")
    options.add_store()


def _make_contract_command(arguments: argparse.Namespace) -> list[str]:
    if arguments.path is None:
        raise InputError("raftmon test adapter needs a system: a name or the path of a .py file")
    if arguments.junit is not None or arguments.k is not None:
        raise InputError("raftmon test adapter has neither --junit nor -k: it prints one line for each promise")

    command = [*module_command("raftmon.adapters.contract"), arguments.path, "--nodes", str(arguments.nodes)]
    command += ["--start-timeout", f"{arguments.start_timeout:g}"]
    options = with_server(arguments.path, arguments.server, dict(map(system_option, arguments.system_option)))
    return [*command, "--options", orjson.dumps(options).decode()]


def _check_codec(arguments: argparse.Namespace) -> int:
    if arguments.path is None or arguments.capture is None:
        raise InputError("raftmon test codec needs a codec (a name or a .py file) and a capture of its protocol")

    built_in = {codec.name: codec for codec in BUILT_IN}
    codec = built_in.get(arguments.path) or codec_from(arguments.path)
    promises = test_codec(codec, arguments.capture, arguments.seed)
    for promise in promises:
        print(f"{'kept    ' if promise.kept else 'BROKEN  '} {promise.text}\n         {promise.seen}")
    for note in (said_of_rules(codec), said_of_entries(entry_effects(codec, arguments.capture))):
        print(f"note     {note}")
    return 0 if all(promise.kept for promise in promises) else EXIT_INVALID


def main(arguments: argparse.Namespace) -> int:
    """Run a script or check a contract, and return the exit status."""
    if arguments.repeat < 1:
        raise InputError(f"--repeat is {arguments.repeat}: give 1 or more")
    if arguments.script in ("adapter", "codec"):
        for option in ("server-flag", "codec", "rule", "rule-option", "jobs", "exitfirst"):
            if getattr(arguments, option.replace("-", "_")):
                raise InputError(f"--{option} is an option of the scripts: leave it out of test {arguments.script}")

    if arguments.script == "codec":
        return _check_codec(arguments)
    if arguments.capture is not None:
        raise InputError(f"raftmon test {arguments.script} takes no {str(arguments.capture)!r}")
    if arguments.script == "adapter":
        contract = _make_contract_command(arguments)
        monitored_contract = [
            *module_command("raftmon.driver.testing.monitored_contract"),
            *contract[contract.index(arguments.path) :],
        ]
        return _run_rounds(contract, arguments.repeat, None) or _run_rounds(monitored_contract, 1, None)
    if arguments.path is not None:
        raise InputError(f"raftmon test {arguments.script} takes no {arguments.path!r}; use --system {arguments.path}")
    return _run_scripts(arguments)


def _check_options(arguments: argparse.Namespace) -> None:
    """Install the server, and raise InputError once for what would otherwise fail every test."""
    from raftmon.driver.testing.start import plan_cluster  # it imports pytest, which --help does not need

    for option in ("jobs", "attempts"):
        if (count := getattr(arguments, option)) is not None and count < 1:
            raise InputError(f"--{option} is {count}: give 1 or more")
    check_store(arguments.store)

    options = {name: getattr(arguments, name) for name in ("server", "nodes", "rule", "rules", "rule_option", "seed")}
    options |= {
        "system": system_meant(arguments.system, arguments.server),
        "client_hosts": 1,
        "codecs": arguments.codec,
        "server_flags": arguments.server_flag,
    }
    plan_cluster(options | dict(map(system_option, arguments.system_option)), arguments.script)


def _default_jobs() -> int:
    """Return how many clusters this machine runs well at a time. They mostly wait for timeouts."""
    jobs = min(_JOBS_PER_CPU * len(os.sched_getaffinity(0)), _MOST_DEFAULT_JOBS)
    if (free_bytes := free_memory()) is not None:
        jobs = min(jobs, free_bytes // _BYTES_PER_JOB)
    return max(1, jobs)


def _run_scripts(arguments: argparse.Namespace) -> int:
    _check_options(arguments)

    names = list(SCRIPTS) if arguments.script == "all" else [arguments.script]
    command = [*module_command("raftmon.driver.testing.script_session"), str(arguments.jobs or _default_jobs())]
    command += [str(_SCRIPTS / SCRIPTS[name]) for name in names]
    command += [*_ALONE, "--raftmon-keep=all"]
    for name in _PASSED_ON:
        value = getattr(arguments, name.replace("-", "_"))
        values = value if isinstance(value, list) else [value]
        command += [f"--raftmon-{name}={each}" for each in values if each is not None]
    if arguments.k is not None:
        command += ["-k", arguments.k]
    if arguments.exitfirst:
        command.append("--exitfirst")
    return _run_rounds(command, arguments.repeat, arguments.junit)


def _run_rounds(command: list[str], rounds: int, junit: Path | None) -> int:
    """Run a command ``rounds`` times or until it fails, and return the exit status. Each round has its JUnit file."""
    for number in range(1, rounds + 1):
        if rounds > 1:
            print(f"round {number} of {rounds}", flush=True)
        file = junit.with_stem(f"{junit.stem}-{number}") if junit is not None and rounds > 1 else junit
        argv = [*command, *([f"--junit-xml={file}"] if file else [])]
        status = subprocess.run(argv, check=False, preexec_fn=end_with_parent).returncode

        if status == _NO_TESTS:
            raise InputError("no test of the script has a name that fits -k: leave -k out to run them all")
        if status:
            return status if status in (EXIT_INVALID, EXIT_UNKNOWN) or status >= EXIT_USAGE else EXIT_INTERNAL
    return 0
