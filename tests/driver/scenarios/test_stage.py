"""What a shrunk scenario calls: its options are the clients', whatever they are called."""

import contextlib
import json
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import MagicMock

import pytest

from raftmon.adapters.base import Indefinite
from raftmon.driver.scenarios.loader import LoadedScenario
from raftmon.driver.scenarios.scenario import CouldNotSetUp, Scenario
from raftmon.driver.scenarios.stage import Stage
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.driver.tools.trials import scenario_attempt as attempt
from raftmon.setup.binaries.servers import ServerMissing
from raftmon.setup.errors import InputError
from tests.support.command_line import raftmon


def test_the_number_of_clients_reaches_the_clients() -> None:
    given: list[object] = []

    @contextlib.contextmanager
    def working(*positional: object, **options: object):
        given.extend((positional, options))
        yield

    made = MagicMock(nodes=("n1",), clients=SimpleNamespace(working=working), _scenario_folder=None)
    assert Stage.work_under(made, "none", 0.01, "register", "seed", clients=2, keys=5) == []  # type: ignore[arg-type]
    assert given == [("register",), {"at_least": 0, "clients": 2, "keys": 5}]


def _stage(system: object, **inner: object) -> Stage:
    """A stage without a cluster, for methods that need little of it."""
    made = object.__new__(Stage)
    made.inner = SimpleNamespace(adapter=system, capability=lambda kind: None, **inner)  # type: ignore[assignment]
    return made


def test_an_error_of_a_client_is_not_yet_and_its_last_one_is_told() -> None:
    errors: list[Exception] = [ConnectionRefusedError("no"), Indefinite("lost")]

    def ask() -> int:
        if errors:
            raise errors.pop(0)
        return 7

    made = _stage(None)
    assert made.until(ask, "an answer") == 7
    with pytest.raises(
        CouldNotSetUp, match=r"timed out after 0.1 s waiting for: an answer \(ValueError: invalid literal"
    ):
        made.until(lambda: int("x"), "an answer", 0.1)
    assert made.within(lambda: int("x"), 0.1) is None


@pytest.mark.parametrize("mistake", [NameError("leadr"), CouldNotSetUp("no"), ServerMissing("etcd@3.6.4")])
def test_what_waiting_does_not_mend_is_raised_at_once(mistake: Exception) -> None:
    def ask() -> None:
        raise mistake

    with pytest.raises(type(mistake)):
        _stage(None).until(ask, "an answer", 60.0)


def test_a_system_without_native_client_or_members_says_so() -> None:
    made = _stage(SimpleNamespace(name="mine"))
    with pytest.raises(CouldNotSetUp, match=r"the adapter mine has no native client: use stage\.client"):
        made.native("n1")
    with pytest.raises(CouldNotSetUp, match="the adapter mine cannot add members"):
        made.add("n4")


def test_an_attempt_that_lacks_a_server_is_made_again_once_it_is_installed(monkeypatch: pytest.MonkeyPatch) -> None:
    outcomes = [{"outcome": "could not be set up", "missing": "etcd@3.6.4"}, {"outcome": "shown"}]
    installed: list[str] = []

    launcher = SimpleNamespace(call_in_sandbox=lambda *_: outcomes.pop(0))
    monkeypatch.setattr(attempt, "with_servers", lambda *_: None)
    monkeypatch.setattr(attempt, "resolve", installed.append)
    scenario = Scenario("a", "etcd", "t", "s", "n", ("etcd@3.5.16",))
    one = attempt.plan_attempt(LoadedScenario(scenario, lambda _stage: None, "a"), "etcd@3.5.16", 1)
    assert one.execute(Path("store"), launcher).verdict == "shown"
    assert installed == ["etcd@3.6.4"]


@pytest.mark.servers
def test_the_stage_does_what_the_docs_say(tmp_path: Path) -> None:
    tour = Path(__file__).with_name("stage_tour.py")
    done = raftmon("reproduce", tour, "--store", tmp_path, "--json")
    assert done.returncode == 0, done.stdout + done.stderr
    assert json.loads(done.stdout)["affected"]["sentences"] == ["each step did what it says"]


def test_a_misspelt_check_is_refused(tmp_path: Path) -> None:
    RunFolder(tmp_path).save("config.json", {"config": {"system": "etcd"}})
    folder = RunFolder(tmp_path)
    made = object.__new__(Stage)
    made.inner = SimpleNamespace(folder=folder)  # type: ignore[assignment]
    made.cluster = SimpleNamespace(activity=SimpleNamespace())  # type: ignore[assignment]
    with pytest.raises(InputError, match=r"unknown check 'recovry' \(available: .*register.*recovery"):
        made.broken("register", "recovry", workload="register")
