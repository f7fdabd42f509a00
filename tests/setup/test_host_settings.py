"""raftmon works under the settings that other people's shells and hosts have."""

import json
import os
import shlex
import subprocess
import sys

import pytest

from raftmon.adapters.clients.command_line import CommandLine
from raftmon.setup.host import ROOT, Machine
from raftmon.setup.process import environment
from raftmon.setup.process.sandbox import sandboxed

NOWHERE = "http://of-this-test@127.0.0.1:9"  # unlike any proxy of the shell
PROXIES = dict.fromkeys(("http_proxy", "HTTP_PROXY", "https_proxy", "ALL_PROXY", "grpc_proxy"), NOWHERE)
RAFTMON = f"{shlex.quote(sys.executable)} -m raftmon"
SHORT_RUN = f"{RAFTMON} run --nodes 1 --fault none --duration 1 --rate 10"
PRINT_VARIABLES = """
import json, os
from raftmon.setup.process.environment import build_environment, read_variable
print(json.dumps([dict(os.environ), build_environment({"https_proxy": "mine"}), read_variable("http_proxy")]))
"""


def run(command, folder, **variables):
    argv = ["sh", "-c", command] if isinstance(command, str) else command
    return subprocess.run(argv, cwd=folder, env=os.environ | variables, capture_output=True, text=True, check=False)


def run_with_empty_run_folder(script, folder):
    """Run a shell script as on a host whose /run is empty, and writable."""
    return run(sandboxed(["sh", "-c", f"mount -t tmpfs none /run && {script}"]), folder)


@pytest.mark.sandbox
def test_only_variables_that_point_outside_stay_outside(tmp_path):
    outside = PROXIES | {"NOTIFY_SOCKET": "@runner"}
    process = run(sandboxed([sys.executable, "-c", PRINT_VARIABLES]), tmp_path, GOGC="50", MY_PROXY="n1", **outside)
    of_clients, of_node, asked_by_name = json.loads(process.stdout)
    assert of_clients.keys().isdisjoint(outside)
    assert set(of_node.values()).isdisjoint(outside.values())
    assert of_node.items() >= {"GOGC": "50", "MY_PROXY": "n1", "https_proxy": "mine"}.items()
    assert asked_by_name == NOWHERE


def test_a_tool_gets_the_settings_of_a_test_but_not_those_of_the_shell(monkeypatch):
    monkeypatch.setenv("ETCDCTL_ENDPOINTS", "production:2379")
    monkeypatch.setattr(environment, "_FROM_SHELL", dict(os.environ))
    monkeypatch.setenv("ETCDCTL_USER", "tester")
    variables = CommandLine(["env"], 60.0, ignored_prefix="ETCD")()
    assert "ETCDCTL_USER=tester" in variables
    assert "production" not in variables
    assert "production" in CommandLine(["env"], 60.0)()


def test_a_build_that_warns_succeeds_whatever_the_shell_makes_of_warnings(monkeypatch):
    monkeypatch.setenv("PYTHONWARNINGS", "error")
    monkeypatch.setenv("PYTHONINSPECT", "1")
    monkeypatch.setenv("CFLAGS", "-O1")
    build = "import os, sys, warnings; warnings.warn('old'); print(os.environ['CFLAGS']); sys.exit(0)"
    status, output = Machine().run([sys.executable, "-S", "-c", build])
    assert (status, "-O1" in output.split()) == (0, True), output


@pytest.mark.sandbox
@pytest.mark.parametrize(
    ("folder", "variable"),
    [("/run/user/1000", ""), ("/run/media/me/disk", ""), *(("/run/own", name) for name in ("TMPDIR", "TMP", "TEMP"))],
)
def test_the_users_folders_below_run_stay_visible(tmp_path, folder, variable):
    inner = shlex.join(sandboxed(["sh", "-c", f"touch {folder}/written; ls /run"]))
    script = f"mkdir -p {folder} /run/service && {variable or 'OTHER'}={folder} {inner} && ls {folder}"
    listed = run_with_empty_run_folder(script, tmp_path).stdout.split()
    assert "written" in listed
    assert "service" not in listed


@pytest.mark.sandbox
@pytest.mark.servers
@pytest.mark.parametrize("command", [SHORT_RUN, f"{shlex.quote(sys.executable)} -m pytest -q test_it.py"])
def test_a_store_below_run_is_kept(tmp_path, command):
    (tmp_path / "test_it.py").write_text("def test_it(cluster):\n    assert False\n")
    (tmp_path / "link").symlink_to("/run/results")
    script = f"mkdir /run/results; {command} --store link/store; ls /run/results/store/latest/"
    process = run_with_empty_run_folder(script, tmp_path)
    assert "results.json" in process.stdout.split(), process.stdout + process.stderr


@pytest.mark.sandbox
@pytest.mark.servers
def test_a_store_that_would_end_with_the_sandbox_is_refused(tmp_path):
    process = run_with_empty_run_folder(f"{SHORT_RUN} --store /run/new", tmp_path)
    assert process.returncode == 64
    assert "where the run would be lost" in process.stderr


@pytest.mark.sandbox
@pytest.mark.servers
def test_a_script_passes_in_an_awkward_shell(tmp_path):
    temporary = tmp_path / ("a-long-name-" * 10)
    temporary.mkdir()
    process = run(
        f"umask 077; {RAFTMON} test sanity --only write-and-read",
        tmp_path,
        **PROXIES,
        TMPDIR=str(temporary),
        LC_ALL="C",
        ETCD_NAME="mine",
        PYTEST_ADDOPTS="-x -n 2 --option-of-my-project 7 --junitxml on-purpose.xml",
        PYTEST_DISABLE_PLUGIN_AUTOLOAD="1",
    )
    assert process.returncode == 0, process.stdout + process.stderr
    assert (tmp_path / "on-purpose.xml").exists()


@pytest.mark.sandbox
@pytest.mark.servers
def test_a_limit_that_keeps_a_node_from_starting_is_named(tmp_path):
    process = run(f"ulimit -v 8000000; {RAFTMON} run --duration 1 --fault none", tmp_path)
    assert process.returncode == 70
    assert "`ulimit -v` limits its address space to 8,192 MB" in process.stderr


@pytest.mark.slow
def test_the_scripts_are_found_in_a_folder_with_brackets(tmp_path):
    checkout = tmp_path / "raftmon [old]"
    checkout.symlink_to(ROOT)
    process = run(f"{RAFTMON} test sanity raft --list", tmp_path, PYTHONPATH=str(checkout))
    assert process.returncode == 0, process.stdout + process.stderr
    assert {"write-and-read", "no_vote_for_shorter_log"} <= set(process.stdout.split())
