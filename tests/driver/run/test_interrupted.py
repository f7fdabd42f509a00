from __future__ import annotations

import signal
import threading
from functools import partial

import orjson
import pytest

from raftmon.driver.run import interruption, runner
from raftmon.driver.run.config import RunConfig
from raftmon.driver.run.interruption import Interruption, end_as_by_ctrl_c, get_interruption
from raftmon.driver.run.runner import execute, prompting
from raftmon.driver.storage.client_counts import FleetStats
from raftmon.driver.storage.run_folder import FACTS
from tests.driver.run.cluster.simulation import read_events

WORK = ["working", "first progress"]
AFTER_WORK = ["stopping clients", "final reads", "taking the cluster down", "judging", "writing the report"]


class Interrupting:
    """A progress during whose ``at`` the user presses Ctrl-C, once."""

    def __init__(self, at: str) -> None:
        self._at = at

    def _maybe(self, here: str) -> None:
        if here == self._at:
            self._at = ""
            raise KeyboardInterrupt

    def phase(self, text: str) -> None:
        self._maybe(text)

    def event(self, text: str) -> None: ...
    def began(self, begin_ns: int) -> None: ...

    def work(self, done_s: float, whole_s: float, stats: FleetStats) -> None:
        self._maybe("work")


CONFIG = RunConfig(system="memory", duration_s=5.0, faults="none", seed="1")


@pytest.mark.slow
def test_an_interrupted_run_ends_early_and_is_never_valid(tmp_path):
    folder, results = execute(CONFIG, tmp_path, Interrupting("work"))
    assert results.interrupted is True
    assert results.valid.value == "unknown"
    assert any("interrupted" in reason for reason in results.reasons)
    assert results.ended_ns - results.began_ns < 4e9
    assert orjson.loads((folder.path / "results.json").read_bytes())["interrupted"] is True


def press_ctrl_c():
    signal.raise_signal(signal.SIGINT)


@pytest.fixture
def on_terminal(monkeypatch):
    monkeypatch.setattr(interruption, "find_terminal", lambda: 2)


def test_a_run_that_is_interrupted_before_its_work_keeps_results_that_say_so(simulated_run):
    simulated_run.at["connecting clients"] = press_ctrl_c

    with pytest.raises(KeyboardInterrupt):
        simulated_run.execute()

    saved = simulated_run.read_final_results()
    assert (saved["valid"], saved["interrupted"], saved["error"]) == ("unknown", True, "KeyboardInterrupt")
    assert not simulated_run.folder.awaits_verdict


@pytest.mark.usefixtures("on_terminal")
@pytest.mark.parametrize("phase", [*WORK, *AFTER_WORK])
def test_ctrl_c_skips_no_phase_sets_no_deadline_and_counts_only_if_it_cuts_the_work_short(simulated_run, capfd, phase):
    deadlines = []
    simulated_run.at = {
        phase: press_ctrl_c,
        "heal faults within 60 s": lambda: deadlines.append(get_interruption().deadline_s),
    }

    facts = simulated_run.execute(duration_s=2)

    assert [step for step in simulated_run.steps if step in AFTER_WORK] == AFTER_WORK
    assert (facts.interrupted, facts.health_after, deadlines) == (phase in WORK, True, [None])
    assert len(read_events(simulated_run.folder, "interrupted")) == (phase in WORK)
    assert "Ctrl-C again aborts it" in capfd.readouterr().err


@pytest.mark.parametrize("phase", ["first progress", "final reads"])
def test_before_a_deadline_a_step_that_waits_is_cut_short_and_the_run_is_judged(simulated_run, monkeypatch, phase):
    def interrupt_and_wait():
        press_ctrl_c()
        threading.Event().wait(600)

    monkeypatch.setattr(interruption, "find_terminal", lambda: None)
    monkeypatch.setattr(runner, "Interruption", partial(Interruption, end_s=600))
    monkeypatch.setattr(runner, "VERDICT_S", 599.9)
    simulated_run.at[phase] = interrupt_and_wait

    facts = simulated_run.execute()

    assert (facts.interrupted, facts.running) == (True, None)
    assert facts.ended_ns is not None
    assert {"heal faults within 60 s", "judging"} < set(simulated_run.steps)


@pytest.mark.usefixtures("on_terminal")
@pytest.mark.parametrize(
    ("phase", "verdict", "facts_interrupted", "words"),
    [
        ("working", "unknown", True, "to judge it: raftmon check"),
        ("final reads", "unknown", True, "to judge it: raftmon check"),
        ("taking the cluster down", "unknown", False, "to judge it: raftmon check"),
        ("judging", "unknown", False, "to judge it: raftmon check"),
        ("writing the report", "valid", None, "its verdict was saved: valid"),
    ],
)
def test_a_second_interrupt_keeps_the_verdict_or_the_facts_for_it(
    simulated_run, monkeypatch, capfd, phase, verdict, facts_interrupted, words
):
    def interrupt_twice():
        press_ctrl_c()
        press_ctrl_c()

    def leave(_status):
        saved.extend([simulated_run.read_final_results()["valid"], simulated_run.folder.read(FACTS).get("interrupted")])

    saved = []
    monkeypatch.setattr(interruption, "_ECHO_S", 0.0)
    monkeypatch.setattr(runner, "Interruption", partial(Interruption, leave=leave))
    simulated_run.at[phase] = interrupt_twice

    simulated_run.execute()

    assert saved == [verdict, facts_interrupted]
    output = capfd.readouterr().err
    assert "raftmon: interrupted, and aborted (a second SIGINT); what was recorded is in" in output
    assert words in output


def test_a_session_that_sigterm_ends_counts_as_interrupted(simulated_run, monkeypatch, request):
    def interact(run, _plan):
        with prompting(run), pytest.raises(SystemExit):
            signal.raise_signal(signal.SIGTERM)

    previous_handler = signal.signal(signal.SIGTERM, signal.default_int_handler)
    request.addfinalizer(lambda: signal.signal(signal.SIGTERM, previous_handler))
    monkeypatch.setattr(runner, "Interruption", partial(Interruption, end_s=600))

    assert simulated_run.execute(interact).interrupted


def test_sigterm_and_sighup_end_a_run_as_ctrl_c_does_but_nohup_holds():
    before = {number: signal.getsignal(number) for number in (signal.SIGTERM, signal.SIGHUP)}
    try:
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        signal.signal(signal.SIGHUP, signal.SIG_IGN)
        end_as_by_ctrl_c()
        assert signal.getsignal(signal.SIGTERM) is signal.default_int_handler
        assert signal.getsignal(signal.SIGHUP) is signal.SIG_IGN
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)
