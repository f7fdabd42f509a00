"""The incidents are split by the seed alone, and only the right member with the right cause counts."""

import pytest

from tests.bench.diagnosis.incidents import steps
from tests.bench.diagnosis.incidents.cases import HALVES, HEALTHY, Incident, draw_development_half, load_incidents
from tests.bench.diagnosis.incidents.scoring import ACCEPTED_CAUSES, Outcome, judge

RECORDING = {"leader": "n1", "culprits": ["n2"], "addresses": {"n1": "10.0.0.1", "n2": "10.0.0.2"}, "moved_to": {}}
INCIDENTS = [incident for half in HALVES for incident in load_incidents(half)]


def accuse(members, cause, *alternatives):
    finding = {"member": members[0], "members": members, "cause": cause, "alternatives": alternatives}
    return {"condition": "degraded", "findings": [finding]}


@pytest.mark.parametrize(
    ("cause", "answer", "outcome"),
    [
        ("mtu", accuse(["10.0.0.2"], "mtu"), Outcome.RIGHT),
        ("mtu", accuse(["n2"], "dead", "paused", "mtu"), Outcome.RIGHT),
        ("mtu", accuse(["n2"], "mtu", "dead", "paused", "reset"), Outcome.NOT_KNOWN),
        ("mtu", accuse(["n2"], "unexplained"), Outcome.NOT_KNOWN),
        ("mtu", accuse(["n2"], "dead"), Outcome.WRONG_CAUSE),
        ("mtu", accuse(["n2", "n1"], "mtu"), Outcome.WRONG_MEMBER),
        ("mtu", {"condition": "healthy", "findings": []}, Outcome.CALLED_HEALTHY),
        ("mtu", accuse(["n2"], "mtu") | {"condition": "no-quorum"}, Outcome.WRONG_CONDITION),
        ("mtu", None, Outcome.NOT_KNOWN),
        (HEALTHY, {"condition": "healthy", "findings": []}, Outcome.RIGHT),
        (HEALTHY, {"condition": "unknown", "findings": []}, Outcome.NOT_KNOWN),
        (HEALTHY, accuse(["n2"], "unexplained"), Outcome.FALSE_FINDING),
    ],
)
def test_an_answer_is_compared_with_the_truth(cause, answer, outcome):
    assert judge(Incident("case", "", cause, "stop"), RECORDING, answer) is outcome


def test_a_lost_quorum_must_be_in_the_first_line():
    incident = Incident("case", "", "mtu", "stop", quorum="lost")
    assert judge(incident, RECORDING, accuse(["n2"], "mtu")) is Outcome.WRONG_CONDITION
    assert judge(incident, RECORDING, accuse(["n2"], "mtu") | {"condition": "no-quorum"}) is Outcome.RIGHT


@pytest.mark.parametrize("is_control", [False, True])
def test_the_halves_are_those_that_the_seed_draws(is_control):
    names = {incident.name for incident in INCIDENTS if (incident.cause == HEALTHY) == is_control}
    assert names & {incident.name for incident in load_incidents("development")} == draw_development_half(names)


def test_every_trouble_has_steps_a_report_and_a_known_cause():
    for incident in INCIDENTS:
        assert hasattr(steps, incident.steps)
        assert incident.cause == HEALTHY or (incident.report and incident.cause in ACCEPTED_CAUSES)
