"""What a user is told whose host refuses the sandbox."""

import errno
import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from raftmon.setup.preflight import ProbeResult, advice
from raftmon.setup.process import refusals
from raftmon.setup.process.refusals import Facts, diagnose, explain, name_raftmon

ROOT = Path(__file__).parents[3]
APPARMOR = "kernel.apparmor_restrict_unprivileged_userns=0"
DENIED = PermissionError(errno.EACCES, "Permission denied")
# Runs a command as an unprivileged user, in a user namespace that allows no further one.
WITHOUT_USER_NAMESPACES = """
import ctypes, os, pathlib, sys
uid, gid = os.geteuid(), os.getegid()
assert ctypes.CDLL(None).unshare(0x10000000) == 0
for name, text in {"setgroups": "deny", "uid_map": f"1000 {uid} 1", "gid_map": f"1000 {gid} 1"}.items():
    pathlib.Path("/proc/self", name).write_text(text)
pathlib.Path("/proc/sys/user/max_user_namespaces").write_text("0")
os.execvp(sys.argv[1], sys.argv[1:])
"""


def list_commands(message):
    return [line.strip() for line in message.splitlines() if line.startswith("    ")]


@pytest.mark.parametrize(
    ("facts", "cause", "setting"),
    [
        (Facts(apparmor_restricts=1), "AppArmor", APPARMOR),
        (Facts(max_user_namespaces=0), "switched off", "user.max_user_namespaces=15000"),
        (Facts(unprivileged_userns_clone=0), "only root", "kernel.unprivileged_userns_clone=1"),
    ],
)
def test_a_restriction_is_named_with_sudo_and_with_the_permanent_setting(monkeypatch, facts, cause, setting):
    monkeypatch.setenv(refusals.MAKE_GOAL_VARIABLE, "run")
    monkeypatch.setenv("ARGS", "--nodes 5")
    message = explain(DENIED, facts)
    assert cause in message
    assert "docs/troubleshooting.md" in message
    assert list_commands(message)[:3] == [
        "sudo make run ARGS='--nodes 5'",
        f"sudo sysctl {setting}",
        f"echo {setting} | sudo tee -a /etc/sysctl.d/60-raftmon.conf",
    ]


def test_two_restrictions_are_both_lifted():
    _, allow = diagnose(errno.EPERM, Facts(apparmor_restricts=1, unprivileged_userns_clone=0)).remedies
    assert {f"sudo sysctl {APPARMOR}", "sudo sysctl kernel.unprivileged_userns_clone=1"} < set(allow.commands)


def test_a_container_on_ubuntu_needs_the_setting_of_its_host_too():
    line = advice("user namespace", ProbeResult(False, "no", errno.EACCES), Facts(container=True, apparmor_restricts=1))
    assert APPARMOR in line
    assert "seccomp=unconfined" in line
    assert "sysctl" not in diagnose(errno.EPERM, Facts(container=True, apparmor_restricts=0)).format_line()


@pytest.mark.parametrize(
    ("is_privileged", "has_sudo", "is_offered"), [(True, True, True), (True, False, False), (False, True, False)]
)
def test_a_container_is_offered_sudo_only_if_that_gets_a_sandbox(monkeypatch, is_privileged, has_sudo, is_offered):
    monkeypatch.setenv(refusals.MAKE_GOAL_VARIABLE, "run")
    facts = Facts(container=True, apparmor_restricts=1, is_privileged=is_privileged, has_sudo=has_sudo)
    assert ("sudo make run" in list_commands(explain(DENIED, facts))) == is_offered


def test_wsl_is_told_to_update_its_kernel():
    assert "wsl --update" in advice("NFQUEUE", ProbeResult(False, "no"), Facts(is_wsl=True))


def test_the_dev_container_has_the_options_for_root():
    container = json.loads((ROOT / ".devcontainer/devcontainer.json").read_text())
    options = [f"--cap-add {name}" for name in container["capAdd"]]
    options += [f"--security-opt {option}" for option in container["securityOpt"]]
    assert (" ".join(options), container["remoteUser"]) == (refusals.CONTAINER_OPTIONS[True], "root")


def test_the_dev_container_keeps_its_store_in_a_volume():
    (mount,) = json.loads((ROOT / ".devcontainer/devcontainer.json").read_text())["mounts"]
    assert {"type=volume", "target=${containerWorkspaceFolder}/store"} < set(mount.split(","))


def test_the_dev_container_starts_on_a_host_without_fuse(tmp_path):
    container = json.loads((ROOT / ".devcontainer/devcontainer.json").read_text())
    assert container["runArgs"] == ["--device-cgroup-rule=c 10:229 rwm"], "--device fails if the host lacks the device"
    command = container["postStartCommand"].replace("/dev/fuse", str(tmp_path / "fuse"))
    started = subprocess.run(["/bin/sh", "-c", command], env={"PATH": str(tmp_path)}, capture_output=True, text=True)
    assert (started.returncode, "mknod" in started.stderr) == (0, True)


def test_a_host_without_sudo_is_not_told_to_use_it():
    assert "sudo" not in diagnose(errno.EPERM, Facts(apparmor_restricts=1, has_sudo=False)).format_line()


def test_rhel_is_told_the_package_with_the_modules():
    failure = ProbeResult(False, "no")
    assert "dnf install kernel-modules-extra-$(uname -r)" in advice("iptables", failure, Facts(has_dnf=True))
    assert "dnf" not in advice("iptables", failure, Facts())


def test_raftmon_is_named_by_its_path_unless_the_shell_would_find_it(tmp_path, monkeypatch):
    script = tmp_path / ".venv/bin/raftmon"
    script.parent.mkdir(parents=True)
    script.touch(0o755)
    monkeypatch.setattr(sys, "executable", str(script.with_name("python")))
    monkeypatch.setattr(sys, "argv", [str(script)])
    monkeypatch.setenv(refusals.ARGUMENTS_VARIABLE, "test -k 'a or b'")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PATH", "/nonexistent")
    assert name_raftmon() == ".venv/bin/raftmon"
    monkeypatch.setenv("PATH", str(script.parent))
    assert name_raftmon() == "raftmon"
    assert list_commands(explain(DENIED, Facts()))[0] == "sudo .venv/bin/raftmon test -k 'a or b'"


@pytest.mark.slow
@pytest.mark.parametrize("is_on_path", [False, True])
def test_after_make_run_a_shell_without_raftmon_is_told_how_to_get_it(is_on_path):
    path = str(Path(sys.executable).parent) if is_on_path else "/nonexistent"
    environment = os.environ | {"PATH": path, refusals.MAKE_GOAL_VARIABLE: "run"}
    command = [sys.executable, "-m", "raftmon", "list", "topologies"]
    done = subprocess.run(command, env=environment, capture_output=True, text=True, check=True)
    assert (". .venv/bin/activate" in done.stderr) != is_on_path


@pytest.mark.servers
@pytest.mark.sandbox
def test_a_run_that_is_refused_repeats_its_command_for_sudo(tmp_path):
    command = [sys.executable, "-c", WITHOUT_USER_NAMESPACES, sys.executable, "-m", "raftmon", "run", "--nodes", "5"]
    environment = os.environ | {"RAFTMON_INTERPRETED": "1"}
    done = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 70
    assert "sysctl user.max_user_namespaces=15000" in done.stderr
    assert Facts.read().container or "bin/raftmon run --nodes 5\n" in done.stderr


@pytest.mark.servers
@pytest.mark.sandbox
def test_the_scripts_are_refused_once_before_any_test(tmp_path):
    command = [sys.executable, "-c", WITHOUT_USER_NAMESPACES, sys.executable, "-m", "raftmon", "test", "sanity"]
    environment = os.environ | {"RAFTMON_INTERPRETED": "1"}
    done = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stdout) == (70, "")
    assert done.stderr.count("refuses the sandbox") == 1


def make_on_refusing_host(checkout, *words):
    """Run make in a checkout whose .venv is a file, so that an installation ends at once."""
    (checkout / ".venv").touch()
    shutil.copytree(ROOT / "setup", checkout / "setup")
    shutil.copytree(ROOT / "raftmon", checkout / "raftmon", symlinks=True)
    for name in ("Makefile", "setup.cfg", "pyproject.toml"):
        shutil.copy(ROOT / name, checkout)
    command = [sys.executable, "-c", WITHOUT_USER_NAMESPACES, "make", *words]
    environment = {"PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.defpath}"}
    return subprocess.run(command, cwd=checkout, env=environment, capture_output=True, text=True, check=False)


@pytest.mark.sandbox
@pytest.mark.parametrize(
    ("words", "is_explained", "installs"),
    [(["run"], True, False), (["test"], True, True), (["run", "ARGS=--system memory"], False, True)],
)
def test_make_explains_a_refusal_before_it_installs_and_continues_if_that_is_useful(
    tmp_path, words, is_explained, installs
):
    done = make_on_refusing_host(tmp_path, *words)
    assert ("this machine refuses the sandbox" in done.stderr.partition(str(tmp_path / ".venv"))[0]) == is_explained
    assert ("make demo" in done.stderr) == is_explained
    assert (str(tmp_path / ".venv") in done.stderr) == installs
    assert ("sysctl user.max_user_namespaces=15000" in done.stderr) == is_explained
