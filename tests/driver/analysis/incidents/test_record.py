"""The words and the ranking of incidents."""

import pytest

from raftmon.driver.storage.incidents import Incident, Phase, PhaseKind, rank_incidents


def make_incident(node, start_s, length_s, kind=PhaseKind.FAULT, text="cut n1<->n2", causes=("cut",)):
    end_s = start_s + length_s
    return Incident(node, start_s, end_s, phases=(Phase(kind, start_s, end_s, text, causes),))


@pytest.mark.parametrize(
    ("phase", "ending"),
    [
        ((), ", due to cut"),
        ((PhaseKind.ELECTION_TIMEOUT, "the election timeout"), ", due to cut; the election timeout"),
        ((PhaseKind.UNEXPLAINED, "unexplained", ()), "; unexplained"),
    ],
)
def test_a_lone_phase_has_no_line_and_loses_nothing(phase, ending):
    assert str(make_incident("n1", 16.04, 1.02, *phase)) == f"n1 served no client for 1.0 s, starting at 16.0 s{ending}"


def test_the_longest_of_the_cluster_and_of_a_node_come_first():
    of_cluster = [make_incident(None, start_s, length_s) for start_s, length_s in enumerate((1, 5, 2, 4, 3))]
    of_nodes = [make_incident("n1", 10, 2), make_incident("n2", 20, 25)]
    starts = [each.start_s for each in rank_incidents([*of_nodes, *of_cluster])]
    assert starts == [1, 3, 4, 20, 0, 2, 10]


def chain(node, *phases):
    """Return an incident from 0 s on. A phase is its kind, its end and its text."""
    starts_s = [0, *(end_s for _, end_s, _ in phases)]
    made = [Phase(PhaseKind(kind), start_s, *rest) for start_s, (kind, *rest) in zip(starts_s, phases, strict=False)]
    return Incident(node, 0, starts_s[-1], phases=tuple(made))


def test_a_node_refers_to_the_outage_of_the_cluster_only_if_that_is_told():
    failover = [("election-timeout", 1, "the timeout"), ("election", 1.2, "the election")]
    cluster, node = chain(None, *failover), chain("n1", *failover, ("fault", 3, "during disk"))
    assert node.format_among([cluster, node]).splitlines()[1:] == [
        "   1.2 s  the cluster's outage",
        "   1.8 s  during disk",
    ]
    assert len(cluster.format_among([cluster, node]).splitlines()) == 3
    assert len(str(node).splitlines()) == 4


def test_a_restart_is_one_line_and_a_short_pause_between_calls_is_none():
    phases = [("fault", 2, "killed"), ("restart", 2.2, "the restart"), ("reconnection", 2.5, "reconnecting")]
    phases += [("restart", 2.7, "the rest of the restart"), ("clients-idle", 2.9, "no client asked")]
    incident = chain("n1", *phases)
    assert str(incident).splitlines()[1:] == ["   2.0 s  killed", "  400 ms  the restart", "  500 ms  reconnecting"]
    assert len(incident.to_json()["phases"]) == 5
    assert "no client asked" in str(chain("n1", phases[0], ("clients-idle", 5, "no client asked")))
