"""``--max-outage``: which time counts, and how the result reaches the verdict of a run and of a test."""

import pytest

from raftmon.driver.analysis.results.conclusions import list_conclusions
from raftmon.driver.analysis.verdict import checks, outage_limit
from raftmon.driver.analysis.verdict.checks import run_checks
from raftmon.driver.analysis.verdict.explanations import explain_run
from raftmon.driver.analysis.verdict.outage_limit import compare_with_limit
from raftmon.driver.checkers.base import Valid
from raftmon.driver.cli import run_options
from raftmon.driver.histories.history import History
from raftmon.driver.run.config import RunConfig
from raftmon.driver.run.replay import options_of
from raftmon.driver.storage.incidents import Incident, Phase, PhaseKind
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.results import ActionsOfTest
from raftmon.driver.testing.command.launch import ScriptConfig, _format_plugin_options
from raftmon.driver.tools.trials.rows import summarize_results
from raftmon.setup.errors import InputError
from tests.driver.analysis.verdict.test_checks import check_again
from tests.driver.analysis.verdict.test_verdict_assembly import Run, outcome

SECOND_NS = 10**9


def make_outage(*lengths_s, **fields):
    """Return an outage of the cluster from second 1 on, with a phase for each (kind, length)."""
    phases = []
    end_s = 1.0
    for kind, length_s in lengths_s:
        phases.append(Phase(kind, end_s, end_s + length_s, kind))
        end_s += length_s
    return Incident(None, 1.0, end_s, phases=tuple(phases), **fields)


@pytest.mark.parametrize(
    ("kind", "verdict"),
    [
        (PhaseKind.NO_QUORUM, Valid.YES),
        (PhaseKind.CLIENTS_IDLE, Valid.YES),
        (PhaseKind.CLIENTS_STALLED, Valid.YES),
        (PhaseKind.RESTART, Valid.NO),
        (PhaseKind.CLIENT_TIMEOUT, Valid.NO),
        (PhaseKind.UNEXPLAINED, Valid.NO),
    ],
)
def test_only_the_time_in_which_a_majority_could_have_answered_counts(kind, verdict):
    assert compare_with_limit([make_outage((kind, 5), (PhaseKind.ELECTION, 1))], 3).valid is verdict


def test_the_outage_that_counts_longest_decides_and_outages_do_not_add_up():
    outages = [make_outage((PhaseKind.NO_QUORUM, 9)), *[make_outage((PhaseKind.ELECTION, 2))] * 2]
    assert [compare_with_limit(outages, limit_s).valid for limit_s in (2, 1.9)] == [Valid.YES, Valid.NO]


def test_the_sentence_has_the_time_that_counts_and_the_rest():
    outage = make_outage((PhaseKind.NO_QUORUM, 5), (PhaseKind.RESTART, 3.02), at_least=True)
    assert compare_with_limit([outage], 3).sentence == (
        "invalid: the limit of 3 s was exceeded: from 1.0 s on, no client was served for at least 3020.0 ms, apart "
        "from 5.0 s without a connected majority"
    )


def test_a_client_that_is_cut_off_cannot_accuse_the_cluster():
    assert compare_with_limit([make_outage((PhaseKind.FAULT, 5), cut_off_hosts=("c1",))], 3).valid is Valid.UNKNOWN


def test_clients_of_one_node_cannot_accuse_the_cluster():
    assert compare_with_limit([make_outage((PhaseKind.FAULT, 5), only_asked="n2")], 3).valid is Valid.UNKNOWN


def test_an_outage_that_has_not_ended_cannot_keep_the_limit():
    ended = make_outage((PhaseKind.ELECTION, 2.5))
    assert compare_with_limit([ended], 3).valid is Valid.YES
    result = compare_with_limit([ended, make_outage((PhaseKind.ELECTION, 1), at_least=True)], 3)
    assert result.valid is Valid.UNKNOWN
    assert "--duration" in result.remedy


@pytest.mark.parametrize("doubt", [{"cut_off_hosts": ("c1",)}, {"only_asked": "n2"}])
def test_a_doubtful_outage_does_not_hide_a_certain_one(doubt):
    outages = [make_outage((PhaseKind.FAULT, 8), **doubt), make_outage((PhaseKind.ELECTION, 7))]
    result = compare_with_limit(outages, 3)
    assert (result.valid, result.details["counted_ms"]) == (Valid.NO, 7000)


@pytest.fixture
def run(tmp_path, monkeypatch):
    """A valid run with a limit of 1 s. Its messages are not compared with its history, whose times the tests change."""
    monkeypatch.setattr(checks, "check_log", lambda _: [])
    run = Run(tmp_path)
    run.edit("config.json", lambda config: config["config"].update(max_outage_s=1.0))
    return run


def hold_answers(run):
    """Delay all events of the history after second 0.3 by 1.5 s, so the calls that were open wait that long."""

    def delay(events):
        calls_ns = [event["time_ns"] for event in events if event["type"] == "invoke"]
        held_ns = min(call_ns for call_ns in calls_ns if call_ns > run.facts.began_ns + 0.3 * SECOND_NS)
        for event in events:
            if event["time_ns"] > held_ns:
                event["time_ns"] += round(1.5 * SECOND_NS)

    run.edit("history.jsonl", delay)


def test_the_outage_of_one_node_is_within_any_limit(run):
    results = run.judge()
    assert outcome(results) == (Valid.YES, {})
    assert "the limit of 1 s was kept" in results.checkers["outage-limit"].sentence


def test_a_run_without_a_limit_has_no_such_row(tmp_path):
    assert "outage-limit" not in Run(tmp_path).judge().checkers


def test_a_longer_outage_fails_the_run_and_does_not_accuse_its_history(run):
    hold_answers(run)
    results = run.judge()
    assert outcome(results) == (Valid.NO, {"outage-limit": "invalid"})
    assert results.checkers["availability"].details["label"].startswith("consistent")

    first = list_conclusions(results)[0]
    assert first.label == "limit"
    assert first.text.startswith("the limit of 1 s was exceeded")
    assert "the limit of 1 s was exceeded" in summarize_results(results).sentence
    assert check_again(run.folder.path) == (Valid.NO, ["outage-limit"])
    (explanation,) = explain_run(Recording(run.folder))
    assert "says nothing about the data" in explanation.blame


@pytest.mark.parametrize(
    ("f", "reads", "verdict"),
    [("read", "linearizable", Valid.YES), ("read", "local", Valid.NO), ("read-local", "linearizable", Valid.NO)],
)
def test_a_read_without_a_quorum_ends_no_outage(run, f, reads, verdict):
    def add_reads(events):
        for event in events:
            if event["f"] == "read":  # the call that waits must need a quorum in each case
                event["f"] = "read-at"
        for number in range(10):
            time_ns = run.facts.began_ns + round((0.3 + number / 6) * SECOND_NS)
            read = {"process": 999, "f": f, "key": "other", "value": None, "node": "n1"}
            events.append({"index": 10**6 + 2 * number, "time_ns": time_ns, "type": "invoke", **read})
            events.append({"index": 10**6 + 2 * number + 1, "time_ns": time_ns + 1000, "type": "ok", **read})

    hold_answers(run)
    run.edit("history.jsonl", add_reads)
    run.edit("config.json", lambda config: config.update(reads=reads))
    assert run.judge().checkers["outage-limit"].valid is verdict


def test_disturbed_times_decide_nothing(run, monkeypatch):
    hold_answers(run)
    monkeypatch.setattr(outage_limit, "describe_disturbed_times", lambda _: ["the monitor stood still"])
    assert outcome(run.judge()) == (Valid.UNKNOWN, {"outage-limit": "unknown"})


def test_a_run_without_requests_decides_nothing(run):
    recording = Recording(run.folder)
    recording.history = History(())
    assert [result.valid for result in outage_limit.check_outage_limit(recording)] == [Valid.UNKNOWN]


@pytest.mark.parametrize(("ran_workload", "verdicts"), [(True, [Valid.NO]), (False, [])])
def test_a_test_is_checked_if_it_ran_a_workload(run, ran_workload, verdicts):
    hold_answers(run)
    run.facts.test_actions = ActionsOfTest(ran_workload=ran_workload)
    results = run_checks(Recording.so_far(run.folder, run.facts), (), ["outage-limit"]).results
    assert [result.valid for result in results] == verdicts


def test_the_limit_reaches_runs_replays_and_tests(monkeypatch):
    monkeypatch.setattr(run_options, "with_server", lambda *_: {})
    parser = run_options.make_run_parser()
    assert run_options.config_of(parser.parse_args(options_of(RunConfig(max_outage_s=2.5)))).max_outage_s == 2.5
    assert "--raftmon-max-outage=2.5" in _format_plugin_options(ScriptConfig(scripts=["sanity"], max_outage_s=2.5))

    for text in ("0", "3ms", "soon"):
        with pytest.raises(InputError, match="--max-outage"):
            run_options.config_of(parser.parse_args(["--max-outage", text]))
