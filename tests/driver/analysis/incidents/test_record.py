"""The words and the ranking of incidents."""

import pytest

from raftmon.driver.analysis.incidents.record import Incident, Phase, PhaseKind, rank_incidents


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
