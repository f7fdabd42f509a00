"""A run tells each injected fault once: a finding that repeats it joins the incident, and one that adds more stays."""

import json
from dataclasses import replace

import pytest

from raftmon.driver.analysis.health import diagnose
from raftmon.driver.analysis.health.explanation.condition import assess
from raftmon.driver.analysis.health.explanation.repeats import find_repeats
from raftmon.driver.analysis.health.words.headline import write_headline
from raftmon.driver.analysis.report.report import render_report
from raftmon.driver.cli import main
from raftmon.driver.storage.incidents import Incident, Phase, PhaseKind
from raftmon.driver.storage.recording import Recording
from tests.tools.soak_verdicts.recorded import unpack

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def default_run(tmp_path_factory):
    """n3 is cut off from the leader n1 from 6.7 s to 10.1 s, and is back at 13.5 s. n1 is killed at 16.2 s."""
    path = tmp_path_factory.mktemp("default-run")
    unpack("default-run", path)
    return path


@pytest.fixture
def ask(default_run, capsys):
    def ask(command, *options):
        assert main([command, str(default_run), *options]) == 0
        return capsys.readouterr().out

    return ask


def assess_run(path):
    """Return the assessment on which the diagnosis of a run is based."""
    assessments = []
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(diagnose, "assess", lambda *args: assessments.append(assess(*args)) or assessments[-1])
        diagnose.diagnose_if_readable(Recording.open(path))
    return assessments[0]


def test_every_view_leaves_the_repeats_out_and_has_what_they_add(ask, default_run):
    for text in (ask("explain"), ask("timeline"), render_report(Recording.open(default_run))):
        assert "n3 left 185 entries unacknowledged." in text
        for repeat in ("answered no heartbeat", "kept starting elections", "n1 was down", "refuses connections"):
            assert repeat not in text
    assert ask("explain").startswith("degraded: raftmon injected partial-partition and kill-leader.")
    for phrase in ("It is over.", "At the end, n2 leads.", "left out: 3 findings", "examined: "):
        assert phrase not in ask("explain")
        assert phrase in ask("explain", "-v")


def test_all_findings_remain_on_request_and_in_json(ask):
    findings = json.loads(ask("explain", "--findings", "--json"))["findings"]
    assert {each["cause"] for each in findings} == {"unreachable", "dead", "elections"}
    for text in (ask("explain", "--findings"), ask("timeline", "-v")):
        assert all(each["symptom"] in text for each in findings)


def test_the_timeline_has_a_kill_once_and_before_its_effects(ask):
    rows = ask("timeline", "--since", "15").splitlines()
    order = ("fault started", "LEADS term 3", "the whole cluster served", "fault healed", "n1 served")
    positions = [next(number for number, row in enumerate(rows) if part in row) for part in order]
    assert positions == sorted(positions)
    assert positions[0] == 0
    assert rows[positions[2] + 1].split()[0] == "clients"  # a phase did not happen at the incident's end
    for repeat in ("n1 killed", "n1 started", "n1 does not respond", "a majority of the nodes reports ready"):
        assert repeat not in "\n".join(rows)
        assert repeat in ask("timeline", "-v")


def test_a_finding_stays_if_no_incident_explains_why_it_outlasts_its_fault(default_run):
    assessment = assess_run(default_run)

    def list_shown(change):
        changed = replace(assessment, incidents=[change(each) for each in assessment.incidents])
        return {
            each.cause
            for each in set(changed.explanations)
            - set(find_repeats(changed.traffic, changed.explanations, changed.incidents))
        }

    def forget_backoff(incident):
        is_known = lambda phase: phase.kind is PhaseKind.FAULT  # noqa: E731
        phases = (each if is_known(each) else replace(each, kind=PhaseKind.UNEXPLAINED) for each in incident.phases)
        return replace(incident, phases=tuple(phases))

    assert list_shown(lambda each: each) == set()
    assert list_shown(forget_backoff) == {"unreachable", "elections"}
    assert list_shown(lambda each: replace(each, node="n2")) == {"unreachable", "elections"}


def test_a_black_hole_joins_its_incident_and_stays_without_one(tmp_path):
    unpack("lifted-black-hole", tmp_path)
    assert [each.cause for each in diagnose.diagnose_if_readable(Recording.open(tmp_path)).select_findings()] == ["mtu"]

    phase = Phase(PhaseKind.FAULT, 0.2, 6.0, "during rule black_hole", ("rule black_hole",))
    results = json.loads((tmp_path / "results.json").read_text())
    results["incidents"] = [Incident("n3", 0.2, 6.0, at_least=True, phases=(phase,)).to_json()]
    (tmp_path / "results.json").write_text(json.dumps(results))
    diagnosis = diagnose.diagnose_if_readable(Recording.open(tmp_path))
    assert diagnosis.select_findings() == []
    heading, evidence, lag = str(diagnosis.incidents[0]).splitlines()
    assert heading.endswith("until the clients stopped, due to rule black_hole")
    assert evidence.startswith("  large packets from n1 to n3 vanish")
    assert lag == "  n3 left 51 entries unacknowledged."


def test_the_capture_of_a_run_keeps_its_findings(default_run, capsys):
    assert main(["explain", str(default_run / "packets.pcapng")]) == 0
    assert "kept starting elections" in capsys.readouterr().out


def test_rules_that_harm_no_client_and_halt_no_member_are_no_problem(default_run):
    assessment = assess_run(default_run)
    cut = next(each for each in assessment.explanations if each.cause == "unreachable")
    loss = replace(cut, observation=replace(cut.observation, loss=0.05))

    def describe(trouble, **changes):
        served = replace(assessment, explanations=[trouble], repeats={trouble: None}, **{"incidents": [], **changes})
        return write_headline(served)

    assert describe(loss).startswith("no problem found: the clients were served throughout, although raftmon injected")
    assert describe(cut).startswith("degraded")
    assert describe(loss, incidents=assessment.incidents).startswith("degraded")
