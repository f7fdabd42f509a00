"""Run raftmon's test scripts against a system, or check that an adapter or codec keeps its contract.

raftmon test sanity
raftmon test all --system etcd --server etcd@3.5.1 --nodes 5 --junit results.xml
raftmon test adapter ./my_system.py
raftmon test codec ./my_codec.py capture.pcap
"""

from __future__ import annotations

import argparse
import subprocess
from pathlib import Path

import orjson

from raftmon.adapters.options import system_option
from raftmon.adapters.registry import with_server
from raftmon.driver.cli.arguments import CommandParser, command
from raftmon.driver.testing import scripts
from raftmon.monitor.raft.codec_contract import entry_effects, said_of_entries, said_of_rules, test_codec
from raftmon.monitor.raft.codecs.table import BUILT_IN, codec_from
from raftmon.setup.errors import EXIT_INTERNAL, EXIT_INVALID, EXIT_USAGE, InputError
from raftmon.setup.process.python_child import end_with_parent, module_command

_SCRIPTS = Path(scripts.__file__).parent
SCRIPTS = {
    "sanity": "test_sanity.py",
    "multi-client": "test_multi_client.py",
    "restart": "test_restart.py",
    "partition": "test_partition.py",
}
_PYTEST_STATUS = {0: 0, 1: EXIT_INVALID, 4: EXIT_USAGE}
_ALONE = ("-p", "no:cacheprovider", "--import-mode=importlib")
"""The scripts may lie where nothing can be written, and beside the user's own tests."""
_NO_TESTS = 5  # pytest's exit status where nothing was selected


@command(__doc__)
def parser(made: CommandParser) -> None:
    made.add("script", "which script", choices=[*SCRIPTS, "all", "adapter", "codec"])
    made.add("path", "with adapter: a name or a .py file", nargs="?", metavar="SYSTEM")
    made.add("capture", "with codec: a pcap or pcapng file", Path, nargs="?", metavar="CAPTURE")
    made.add("--system NAME", "the system under test", default="etcd")
    made.add("--server SPEC", "its server: etcd@3.5.1 or a path")
    made.add("--system-option K=V", "an option of the adapter; repeatable", many=True)
    made.add("--nodes N", "nodes of each cluster", int, default=3)
    made.add_start_timeout()
    made.add("--rules FILE.py", "your own rules in every cluster", many=True)
    made.add("--seed N", "random seed", default="0")
    made.add("-k EXPRESSION", "only tests whose name fits, as in pytest")
    made.add("--repeat N", "run it N times, stop at a failure", int, default=1)
    made.share("junit")
    made.add_store()


def _contract(arguments: argparse.Namespace) -> list[str]:
    if arguments.path is None:
        raise InputError("raftmon test adapter needs a system: a name or the path of a .py file")
    if arguments.junit is not None or arguments.k is not None:
        raise InputError("raftmon test adapter has neither --junit nor -k: it prints one line for each promise")
    command = [*module_command("raftmon.adapters.contract"), arguments.path, "--nodes", str(arguments.nodes)]
    command += ["--start-timeout", f"{arguments.start_timeout:g}"]
    options = with_server(arguments.path, arguments.server, dict(map(system_option, arguments.system_option)))
    return [*command, "--options", orjson.dumps(options).decode()]


def _codec(arguments: argparse.Namespace) -> int:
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
    """Run pytest with the plugin's options; 0 all passed, 1 something failed."""
    if arguments.repeat < 1:
        raise InputError(f"--repeat is {arguments.repeat}: give 1 or more")
    if arguments.script == "codec":
        return _codec(arguments)
    if arguments.capture is not None:
        raise InputError(f"raftmon test {arguments.script} takes no {str(arguments.capture)!r}")
    if arguments.script == "adapter":
        contract = _contract(arguments)
        behind = [
            *module_command("raftmon.driver.testing.monitored_contract"),
            *contract[contract.index(arguments.path) :],
        ]
        return _rounds(contract, arguments.repeat, None) or _rounds(behind, 1, None)
    if arguments.path is not None:
        raise InputError(f"raftmon test {arguments.script} takes no {arguments.path!r}; use --system {arguments.path}")
    names = list(SCRIPTS) if arguments.script == "all" else [arguments.script]
    targets = (str(_SCRIPTS / SCRIPTS[name]) for name in names)
    command = [*module_command("pytest"), *targets, "-q", *_ALONE, "--system", arguments.system]
    command += ["--nodes", str(arguments.nodes), "--seed", arguments.seed, "--store", str(arguments.store)]
    command += ["--start-timeout", f"{arguments.start_timeout:g}"]
    for name in ("server", "k"):
        if getattr(arguments, name) is not None:
            command += [f"--{name}" if len(name) > 1 else f"-{name}", getattr(arguments, name)]
    command += [f"--system-option={one}" for one in arguments.system_option]
    for path in arguments.rules:
        command += ["--rules", str(Path(path).resolve())]
    return _rounds(command, arguments.repeat, arguments.junit)


def _rounds(command: list[str], rounds: int, junit: Path | None) -> int:
    """Run it so many times, until a round fails; each round has its own JUnit file."""
    for number in range(1, rounds + 1):
        if rounds > 1:
            print(f"round {number} of {rounds}", flush=True)
        file = junit.with_stem(f"{junit.stem}-{number}") if junit is not None and rounds > 1 else junit
        argv = [*command, *([f"--junit-xml={file}"] if file else [])]
        status = subprocess.run(argv, check=False, preexec_fn=end_with_parent).returncode
        if status == _NO_TESTS:
            raise InputError("no test of the script has a name that fits -k: leave -k out to run them all")
        if status:
            return _PYTEST_STATUS.get(status, status if status >= EXIT_USAGE else EXIT_INTERNAL)
    return 0
