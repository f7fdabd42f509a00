"""An adapter's error may quote a password. Each sentence that is made of such an error has a reference instead."""

from random import Random
from unittest.mock import Mock

import pytest

from raftmon.adapters.base import Indefinite
from raftmon.driver import cli
from raftmon.driver.run.faults.versions import ApiFault
from raftmon.driver.scenarios.execution import call_play
from raftmon.driver.testing.outcomes import NotSetUp, RuleBroken
from raftmon.driver.testing.reporting.reports import annotate
from raftmon.scenario import CouldNotSetUp
from raftmon.setup.errors import InputError, RaftmonError
from tests.driver.run.faults.fake_target import FakeTarget
from tests.driver.run.faults.test_receipts import System

ERROR = "502 for http://root:Zq81-made-up@n1"


@pytest.fixture(autouse=True)
def _password(monkeypatch):
    monkeypatch.setenv("RAFTMON_PASSWORD", "Zq81-made-up")


def assert_redacted(text):
    assert "root:$RAFTMON_PASSWORD@n1" in text
    assert "Zq81" not in text


def test_a_refused_maintenance_operation():
    target = FakeTarget()
    target.adapter = System()
    target.adapter.compact = Mock(side_effect=RaftmonError(ERROR))
    fault = ApiFault("compact", "compact", "leader", None)

    assert_redacted(fault.start(target, Random(1)).sentence)
    assert_redacted(repr(fault.receipt(target)))


@pytest.mark.parametrize("kind", [RaftmonError, InputError, ConnectionError])
def test_the_end_of_a_command(monkeypatch, capsys, kind):
    def fail(*_arguments, **_options):
        raise Indefinite("no response") from kind(ERROR)

    monkeypatch.setattr(cli, "_run_command", fail if kind is ConnectionError else Mock(side_effect=kind(ERROR)))
    monkeypatch.setattr(cli, "place_in_user_code", lambda _error: None)  # as for an adapter that raftmon ships

    cli.main(["runs"])

    assert_redacted(capsys.readouterr().err)


@pytest.mark.parametrize("kind", [NotSetUp, RuleBroken, AssertionError, RaftmonError, ConnectionError])
def test_the_message_of_a_test(kind):
    item = Mock(stash=pytest.Stash(), user_properties=[], fixturenames=[])
    report = Mock(spec=["failed", "when"], failed=False, when="call")

    annotate(report, item, kind(ERROR))

    assert_redacted(report.raftmon["message"])


@pytest.mark.parametrize("kind", [CouldNotSetUp, AssertionError, ConnectionError])
def test_a_scenario_that_is_not_set_up(kind):
    assert_redacted(call_play(Mock(side_effect=kind(ERROR)), None)["sentence"])


def test_a_scenario_that_shows_its_bug():
    assert_redacted(call_play(lambda _stage: ERROR, None)["sentence"])
