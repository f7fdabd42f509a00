"""The installer's question, and what each answer changes. No command reaches the host."""

import io
import sys

import pytest

from raftmon.setup import host_changes, sudo
from raftmon.setup.host import ANSWER_VARIABLE, SetupError
from raftmon.setup.host_changes import change_host
from raftmon.setup.host_packages import FUSE, MissingPackages
from raftmon.setup.process.refusals import Facts
from tests.setup.fake_machine import FakeMachine
from tests.support.terminal import Terminal

SETTING = "kernel.apparmor_restrict_unprivileged_userns"
BARE = MissingPackages(wanted=["gcc", "iptables", FUSE], required=["iptables"])
NEEDS_PASSWORD = {"sudo -n": (1, "a password is required")}
ASKING = """
from raftmon.setup import host_changes, sudo
from tests.setup.test_host_changes import BARE, SETTING, Ubuntu
sudo.may_use_sudo = lambda: True
print("answer:", host_changes._obtain_answer(Ubuntu(), BARE, [f"{SETTING}=0"]))
"""


class Ubuntu(FakeMachine):
    """Refuses the sandbox until sysctl has been called."""

    def __init__(self, manager="apt-get", answers=NEEDS_PASSWORD, root=False):
        super().__init__(commands=(manager,), answers=answers, root=root)

    def run(self, command, **options):
        result = super().run(command, **options)
        return (70, "") if "--" in command and "setting" not in self.changes else result

    @property
    def changes(self):
        marks = {"packages": " iptables", "setting": f"sysctl {SETTING}=0"}
        return [name for name, mark in marks.items() if any(mark in line for line in self.ran)]


@pytest.fixture
def type_answer(monkeypatch):
    """Imitate a user with sudo at a terminal of a restricted host. Return a function that types for that user."""
    monkeypatch.setattr(Facts, "read", lambda: Facts(apparmor_restricts=1))
    monkeypatch.setattr(sudo, "may_use_sudo", lambda: True)
    monkeypatch.setattr(host_changes, "_has_terminal", lambda: True)
    return lambda text: monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(text)))


def prepare(machine, goal="run", packages=BARE):
    """Return the exit status."""
    try:
        change_host(machine, packages, goal)
    except SetupError as error:
        return error.status
    return 0


@pytest.mark.parametrize("manager", ["apt-get", "dnf", "pacman"])
@pytest.mark.parametrize(
    ("typed", "changes", "status"),
    [
        (b"y\n", ["packages", "setting"], 0),
        (b" Yes\n", ["packages", "setting"], 0),
        (b"p\n", ["packages"], 70),
        *((text, [], 70) for text in (b"\n", b"", b"n\n", b"yes, but\n", b"\xff\n")),
    ],
)
def test_one_answer_decides_what_changes(type_answer, capsys, manager, typed, changes, status):
    type_answer(typed)
    machine = Ubuntu(manager)
    assert (prepare(machine), machine.changes) == (status, changes)
    assert capsys.readouterr().err.count("Run them with sudo?") == 1


@pytest.mark.parametrize(
    ("manager", "command"),
    [
        ("apt-get", "apt-get install -y --no-install-recommends gcc iptables '^libfuse3-[0-9]+$'"),
        ("dnf", "dnf install -y gcc iptables-nft fuse3-libs"),
        ("pacman", "pacman -S --needed --noconfirm gcc iptables fuse3"),
    ],
)
def test_the_question_shows_what_runs_and_how_to_undo_it(type_answer, capsys, manager, command):
    type_answer(b"y\n")
    machine = Ubuntu(manager)
    prepare(machine)
    shown = capsys.readouterr().err.replace("\\\n        ", "")
    for line in (command, f"sysctl {SETTING}=0", f"echo {SETTING}=0 | tee -a /etc/sysctl.d/60-raftmon.conf"):
        assert f"    {line}\n" in shown
        assert any(ran.startswith("sudo sh") and line in ran for ran in machine.ran)
    assert "protection for the whole host" in shown
    assert f"sudo sysctl {SETTING}=1\n    sudo rm /etc/sysctl.d/60-raftmon.conf" in shown


@pytest.mark.parametrize("answers", [NEEDS_PASSWORD, {}], ids=["password", "free"])
@pytest.mark.parametrize(
    ("value", "changes", "status"),
    [("yes", ["packages", "setting"], 0), ("packages", ["packages"], 70), ("no", [], 70), ("1", [], 64), ("", [], 70)],
)
def test_without_a_terminal_only_the_variable_consents(type_answer, monkeypatch, answers, value, changes, status):
    type_answer(b"y\n")
    monkeypatch.setattr(host_changes, "_has_terminal", lambda: False)
    monkeypatch.setenv(ANSWER_VARIABLE, value)
    machine = Ubuntu(answers=answers)
    assert (prepare(machine), machine.changes) == (status, changes)


@pytest.mark.parametrize(("value", "changes", "status"), [("", ["packages"], 0), ("no", [], 64)])
def test_free_sudo_installs_unasked_but_changes_no_setting(type_answer, monkeypatch, capsys, value, changes, status):
    type_answer(b"\n")
    monkeypatch.setenv(ANSWER_VARIABLE, value)
    machine = Ubuntu(answers={})
    assert (prepare(machine, "test"), machine.changes) == (status, changes)
    assert "To install the missing packages" not in capsys.readouterr().err


@pytest.mark.parametrize(("goal", "changes"), [("run", []), ("test", ["packages"])])
def test_no_consent_changes_a_setting_from_a_container(type_answer, monkeypatch, goal, changes):
    monkeypatch.setattr(Facts, "read", lambda: Facts(apparmor_restricts=1, container=True))
    monkeypatch.setenv(ANSWER_VARIABLE, "yes")
    machine = Ubuntu()
    prepare(machine, goal)
    assert machine.changes == changes


def test_a_user_without_sudo_is_not_asked(type_answer, monkeypatch, capsys):
    monkeypatch.setattr(sudo, "may_use_sudo", lambda: False)
    assert prepare(Ubuntu()) == 70
    assert capsys.readouterr().err == ""


def test_a_wrong_password_is_not_asked_for_again(type_answer):
    type_answer(b"y\n")
    machine = Ubuntu(answers={"sudo": (1, "")})
    assert (prepare(machine), machine.changes) == (70, [])


def test_optional_packages_alone_are_no_reason_to_ask(type_answer, capsys):
    assert prepare(Ubuntu(), goal="", packages=MissingPackages(wanted=["gcc"])) == 0
    assert capsys.readouterr().err == ""


def test_an_optional_package_that_the_distribution_lacks_is_left_out(type_answer):
    type_answer(b"y\n")
    machine = Ubuntu("dnf", {"sudo sh -c": [(1, "No match for argument"), (0, "")]})
    assert prepare(machine) == 0
    assert any(line.endswith("dnf install -y iptables-nft") for line in machine.ran)


@pytest.mark.slow
def test_the_question_fits_a_terminal_and_waits_for_its_answer():
    with Terminal([sys.executable, "-c", ASKING], columns=80) as terminal:
        terminal.wait_for("Run them with sudo?")
        terminal.send("p\n")
        terminal.wait_for("answer: packages")
        assert terminal.overflows == []


@pytest.mark.slow
@pytest.mark.parametrize("script", ['"$@" </dev/null', '"$@" 2>/dev/null', 'set -m; "$@" & wait', 'CI=true "$@"'])
def test_a_question_that_nobody_would_answer_is_not_asked(script):
    with Terminal(["sh", "-c", script, "sh", sys.executable, "-c", ASKING]) as terminal:
        terminal.wait_for("answer: no")
