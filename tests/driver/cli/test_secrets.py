"""No command prints or writes a password or a secret option, from a program's arguments or from a client's error.

The commands and their output files come from the parsers.
"""

import base64
import importlib
import importlib.util
import re
import shlex
import shutil
from pathlib import Path
from urllib.parse import quote

import pytest

from raftmon.driver.cli.commands import COMMANDS, command_module
from raftmon.driver.storage.run_folder import find_run
from raftmon.setup.binaries.servers import resolve
from tests.driver.analysis.exports import test_private_data
from tests.driver.analysis.exports.test_private_data import download_all, find_markers
from tests.driver.cli.test_output_files import OUTPUTS
from tests.support.command_line import raftmon

PASSWORD = f"{test_private_data.PASSWORD}/a+b"
API_KEY = f"{test_private_data.KEY}&<c>"
_SPELLINGS = (PASSWORD, quote(PASSWORD, safe=""), quote(PASSWORD), base64.b64encode(f"u:{API_KEY}".encode()).decode())

_SECRETS = f"--system-option 'user=root:{PASSWORD}' --system-option 'api_key={API_KEY}'"
_SECRETS += f" --system-option token={test_private_data.VALUE}"  # it is not declared
_LEAKY = f"--system leaky.py {_SECRETS}"
_SHORT = "--nodes 1 --duration 2 --rate 30"
_PROGRAM = shlex.quote(f"--client=sh app.sh {shlex.join(_SPELLINGS)}")

RECORDING = {
    "run": f"run {_LEAKY} {_SHORT} --fault none",
    "sweep": f"sweep --systems leaky.py --nodes 1 -- {_SECRETS} {_PROGRAM}",
    "test": f"test sanity {_LEAKY} -k write-and-read",
    "long-flag": f"run {_LEAKY} {_SHORT} --fault none --server-flag=--initial-cluster-token={test_private_data.VALUE}2",
    "long-program": f"run {_LEAKY} --nodes 1 --fault none {_PROGRAM}",
    "long-adapter": f"test adapter leaky.py {_SECRETS}",
    "long-sweep": f"sweep --systems leaky.py -- {_SECRETS} {_SHORT}",
    "long-compare": f"compare --systems leaky.py -- {_SECRETS} --fault kill-leader@1s..2s --duration 3",
    "long-atlas": f"atlas --systems leaky.py --faults none --runs 1 -- {_SECRETS} --nodes 1 {_PROGRAM}",
    "long-change-check": f"change-check --system leaky.py --from etcd --to etcd@3.4.23 --faults none --runs 1 "
    f"--most-runs 1 -- {_SECRETS} --nodes 1 {_PROGRAM}",
    "long-upgrade-check": "upgrade-check --from etcd@3.4.23 --to etcd --programs 0 "
    f"-- --system-option 'user=root:{PASSWORD}' {_PROGRAM}",
    "long-explore": f"explore {_LEAKY} --minutes 0.1 --duration 3 --rate 30 --faults kill-leader --confirm 1",
    "long-search-api": f"search {_LEAKY} --only api --minutes 0.1 --jobs 1",
    "long-search-orders": f"search {_LEAKY} --only orders --minutes 0.1 --jobs 1",
    "long-search-faults": f"search {_LEAKY} --only faults --minutes 0.1",
    "long-step": f"step {_LEAKY}",
}
"""The command lines that get the secrets. Each also gets all the output files of its command."""
READING = (
    *("check -v", "explain -v", "timeline -v", "messages", "export", "runs"),
    *("convert store/latest out.edn", "decode store/latest/packets.pcapng"),
)
REPEATING = ("replay --trust", "shrink --trust --minutes 0.1 --trials 1")
OTHERS = {
    "serve",  # ``download_all`` fetches its pages
    *("exec", "ctl", "top"),  # they show a live run's nodes and monitor
    *("monitor", "reckon", "reproduce", "bisect", "scenario", "list", "servers", "doctor", "clean"),
}
"""The commands that have no way to be given a secret."""
_NOT_BESIDE_THE_REST = ("compare --markdown", "search --output", "convert target")
_PRIVATE_FILES = ("private-commands.json", "private-matrix.json", "stdout.log")
"""As docs/settings-and-backups.md says. The last one has what the user's program printed."""


def test_every_command_is_tried_unless_it_takes_no_secret():
    recording = {line.split()[0] for line in RECORDING.values()}
    assert recording | {line.split()[0] for line in (*READING, *REPEATING)} | OTHERS == set(COMMANDS)
    for command in COMMANDS.keys() - recording:
        for action in importlib.import_module(command_module(command)).parser()._actions:
            assert {"--system-option", "options"}.isdisjoint([*action.option_strings, action.dest])


def type_command(folder, line):
    """Run a command with every output file that it has, and return what it printed."""
    command, *words = shlex.split(line)
    for output, action in OUTPUTS.items():
        owner, option = output.split()
        can_be_written = option != "--parquet" or importlib.util.find_spec("pyarrow")
        if owner == command and can_be_written and output not in _NOT_BESIDE_THE_REST and "adapter" not in words:
            words.insert(0, f"{option}={command}{option}{Path(action.metavar).suffix}")
    done = raftmon(command, *words, cwd=folder, input="write x 5 through n1\ngo 0.2s\n" * 4 + "save steps.py\n")
    assert done.returncode != 64, done.stdout + done.stderr
    # A run passes on what the user's program prints. It must not quote that anywhere else.
    return re.sub(r"(?m)^app refuses .*", "", done.stdout + done.stderr)


def find_leaks(folder, screen):
    """Return the names of all that has a secret, and is not private."""
    leaks = ["the terminal"] if find_markers(screen.encode()) else []
    for path in filter(Path.is_file, folder.rglob("*")):
        if "member" in path.parts:  # etcd's own data, which are large
            continue
        is_hidden = any(not part.stat().st_mode & 0o044 for part in (path, *path.parents) if folder in part.parents)
        if not (path.name in _PRIVATE_FILES and is_hidden) and find_markers(read_content(path)):
            leaks.append(str(path.relative_to(folder)))
    return leaks


def read_content(path):
    content = path.read_bytes()
    if content.startswith(b"PAR1"):
        return str(importlib.import_module("pyarrow.parquet").read_table(path).to_pylist()).encode()
    return content


@pytest.mark.servers
@pytest.mark.sandbox
@pytest.mark.parametrize("case", [*RECORDING, "long-replay"])
def test_no_secret_is_printed_or_shared(tmp_path, monkeypatch, case):
    shutil.copy(Path(__file__).with_name("leaky_system.py"), tmp_path / "leaky.py")
    (tmp_path / "app.sh").write_text('echo "app refuses $@"; touch quoted; exit 3')
    monkeypatch.setenv("PATH", str(resolve("etcd").path.parent), prepend=":")
    screen = type_command(tmp_path, RECORDING.get(case, RECORDING["long-program"]))
    if case != "long-step":  # on etcd, it has a client of its own
        assert (tmp_path / "quoted").exists(), f"no program and no client has quoted the secrets:\n{screen}"

    if case == "run":
        screen += type_command(tmp_path, "messages --trace op:slowest")
    if case in ("run", "long-program"):
        screen += "".join(type_command(tmp_path, line) for line in READING)
        screen += str(download_all(find_run(None, tmp_path / "store").path))
    if case == "long-replay":
        monkeypatch.setenv("RAFTMON_PASSWORD", PASSWORD)
        monkeypatch.setenv("RAFTMON_SECRET_API_KEY", API_KEY)
        monkeypatch.setenv("RAFTMON_SECRET_TOKEN", test_private_data.VALUE)
        screen += "".join(type_command(tmp_path, line) for line in REPEATING)
    assert find_leaks(tmp_path, screen) == []
    assert not any(find_markers(log.read_bytes()) for log in tmp_path.glob("store/*/*/nodes/*/stdout.log"))
    assert "\n<h1>" not in screen, "an error takes one line"
    assert case != "run" or r"\n<h1>" not in (tmp_path / "store/latest/results.json").read_text()
