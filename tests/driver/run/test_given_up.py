"""A run that is refused leaves nothing in the store. One that fails is kept, and says why."""

import errno
from unittest.mock import Mock

import pytest

from raftmon.setup.errors import InputError, NotFormed, RaftmonError
from raftmon.setup.plugins.user_code import UserCodeFailed
from tests.driver.run.cluster.simulation import read_events

FULL = OSError(errno.ENOSPC, "No space left on device")


def test_a_refused_run_leaves_nothing(simulated_run):
    simulated_run.at["start clients"] = Mock(side_effect=InputError("there is no n9"))

    with pytest.raises(InputError, match=r"^there is no n9$"):
        simulated_run.execute()

    assert list(simulated_run.store.iterdir()) == []
    assert simulated_run.store in simulated_run.handed_over


def test_bad_input_at_the_prompt_keeps_the_run(simulated_run):
    with pytest.raises(InputError, match="what was recorded is in"):
        simulated_run.execute(Mock(side_effect=InputError("there is no n9")))

    assert simulated_run.read_final_results()["error"] == "there is no n9"


def test_a_cluster_that_never_formed_has_the_verdict_unknown(simulated_run):
    simulated_run.at["start clients"] = Mock(side_effect=NotFormed("n2 did not join"))

    results = simulated_run.execute()

    saved = simulated_run.read_final_results()
    assert (saved["valid"], saved["error"]) == (results.valid.value, results.error) == ("unknown", "n2 did not join")


@pytest.mark.parametrize(
    ("step", "error", "free_mb", "raised", "reason"),
    [
        ("start clients", RaftmonError("it broke"), 5000, RaftmonError, "it broke"),
        ("start clients", RaftmonError("it broke"), 10, RaftmonError, "it broke\nonly 10.0 MB are free .*"),
        ("working", InputError("there is no n9"), 10, InputError, "there is no n9"),
        ("working", FULL, 10, RaftmonError, "the disk is full .*\nonly 10.0 MB are free .*"),
        ("working", FULL, 5000, RaftmonError, "what the run writes finds no room .* 5,000 MB are free .*"),
        ("working", KeyError("port"), 10, UserCodeFailed, r"KeyError: 'port' \(.*, line \d+, in .*\)"),
    ],
)
def test_a_failed_run_is_kept_with_its_reason(simulation, simulated_run, step, error, free_mb, raised, reason):
    simulated_run.at[step] = Mock(side_effect=error)
    simulated_run.free_mb = free_mb

    with pytest.raises(raised, match=f"^{reason}\nwhat was recorded is in ") as caught:
        simulated_run.execute()

    saved = simulated_run.read_final_results()
    assert caught.type is raised
    assert str(caught.value) == f"{saved['error']}\nwhat was recorded is in {simulated_run.folder.path}"
    assert (saved["valid"], saved["interrupted"]) == ("unknown", False)
    assert len(read_events(simulated_run.folder, "run failed")) == 1
    assert simulation.list_running() == []


def test_the_death_of_the_monitor_stops_the_clients_at_once(simulation, simulated_run):
    simulated_run.at["first progress"] = lambda: simulation.monitor_process.die()

    with pytest.raises(RaftmonError, match="the monitor has died"):
        simulated_run.execute()

    assert len(simulated_run.progress) == 1
    assert "stop clients" in simulated_run.steps
    assert "final reads" not in simulated_run.steps


@pytest.mark.parametrize("error", [InputError("it does not fit"), MemoryError(), FULL])
def test_a_run_whose_judging_fails_is_our_failure_and_can_be_judged_later(simulated_run, error):
    simulated_run.at["judging"] = Mock(side_effect=error)

    with pytest.raises(RaftmonError, match="to judge it: raftmon check") as caught:
        simulated_run.execute()

    assert caught.value.exit_status == 70
    assert simulated_run.read_final_results()["valid"] == "unknown"
    assert simulated_run.folder.awaits_verdict


def test_a_failure_after_the_verdict_does_not_replace_it(simulated_run):
    simulated_run.at["writing the report"] = Mock(side_effect=FULL)

    with pytest.raises(RaftmonError, match="its verdict was saved: valid"):
        simulated_run.execute()

    assert simulated_run.read_final_results()["valid"] == "valid"
