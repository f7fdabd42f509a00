"""Each comparison passes right statements, and catches the wrong ones that it is for."""

import pytest

from tests.tools.soak_verdicts.pairs import Seen, check_cuts, check_freeze, check_rules, check_timeouts
from tests.tools.soak_verdicts.registry_pairs import draw_pair, judge_pair

KILL = {"name": "kill-leader", "start_ns": 10 * 10**9}


def see(node, *phases, findings=(), **steps_s):
    """Return a run with one incident. A phase is its kind, start, end and causes."""
    rows = [
        {"kind": kind, "text": kind, "start_s": start, "end_s": end, "ms": 1000 * (end - start), "causes": causes}
        for kind, start, end, *causes in phases
    ]
    incident = {"node": node, "text": "", "phases": rows, "causes": [name for row in rows for name in row["causes"]]}
    results = {"incidents": [incident], "faults": [KILL], "began_ns": 0}
    return Seen(results, {"findings": findings, "condition": "healthy"}, steps_s)


def list_kinds(mistakes):
    return [each.kind for each in mistakes]


@pytest.mark.parametrize(
    ("phases", "kinds"),
    [
        ([("fault", 1, 4, "rule mine"), ("backoff", 4, 6, "rule mine")], []),
        ([("fault", 1, 6, "rule mine")], ["a cut has a phase after its end"]),
        ([("unexplained", 1, 4)], ["one cut has different causes"]),
        (
            [("fault", 1, 4, "rule cut-n2"), ("restart", 12, 13, "rule cut-n2")],
            ["a cut that is over is blamed for a kill"],
        ),
    ],
)
def test_cuts(phases, kinds):
    seen = {"one-line rule": see("n2", ("fault", 1, 4, "rule cut")), "other": see("n2", *phases)}
    assert list_kinds(check_cuts(seen, "n2", 4)) == kinds


def test_rules():
    quiet, named = see("n3", ("fault", 1, 3, "kill-n3")), see("n3", ("fault", 3, 6, "rule mine"))
    assert not list(check_rules({"harmless": quiet, "harmful": named}))
    assert len(list(check_rules({"harmless": named, "harmful": quiet}))) == 2


@pytest.mark.parametrize(("kind", "mistakes"), [("election-timeout", 0), ("failover", 0), ("restart", 2)])
def test_timeouts(kind, mistakes):
    seen = {"short": see(None, (kind, 4, 5.5)), "long": see(None, (kind, 4, 10))}
    assert len(list(check_timeouts(seen))) == mistakes


@pytest.mark.parametrize(
    ("kind", "findings", "mistakes"),
    [
        ("clients-stalled", [], 0),
        ("election-timeout", [], 1),
        ("clients-stalled", [{"start_s": 2, "end_s": 8, "symptom": ""}], 1),
    ],
)
def test_a_freeze(kind, findings, mistakes):
    frozen = see(None, (kind, 2, 8), findings=findings, freeze=2, thaw=8)
    assert len(list(check_freeze({"control": see(None), "frozen": frozen}))) == mistakes


def test_ten_of_forty_pairs_are_on_other_systems_and_each_has_its_two_controls():
    pairs = [draw_pair(seed) for seed in range(12200, 12240)]
    assert sum(not pair.plans["both"].server.startswith("etcd") for pair in pairs) == 10
    for both, first, second in (pair.plans.values() for pair in pairs):
        assert (both.faults, both.rules, both.options) == (second.faults + first.faults, second.rules, second.options)


def tell(ms, *causes):
    """Return an incident of the cluster with a phase of equal length for each cause."""
    phases = [{"ms": ms / len(causes), "text": "", "causes": [cause]} for cause in causes]
    return [{"node": None, "start_s": 0, "end_s": ms / 1000, "ms": ms, "text": "", "causes": causes, "phases": phases}]


@pytest.mark.parametrize(
    ("both", "kinds"),
    [
        (tell(1600, "kill"), set()),
        (tell(1600, "disk", "kill"), {"an outage is due to a decoy"}),
        (tell(1600, "kill", "disk"), {"a decoy has a phase"}),
        (tell(1600, "a crash"), {"a harmful fault is left out"}),
        (tell(6000, "kill", "disk"), set()),
        (tell(6000, "kill"), {"one of two causes is left out"}),
    ],
)
def test_a_pair_from_the_registry(both, kinds):
    pair = draw_pair(12000)._replace(first="kill", second="disk")
    assert set(list_kinds(judge_pair(pair, {"both": both, "first": tell(1500, "kill"), "second": []}))) == kinds


def test_a_decoy_that_spreads_the_outage_of_one_node_to_the_cluster_may_be_named():
    pair = draw_pair(12000)._replace(first="kill", second="disk")
    of_node = [{**tell(6000, "kill")[0], "node": "n1"}]
    alone = {"first": [*tell(1000, "kill"), *of_node], "second": []}
    assert not list(judge_pair(pair, {"both": tell(4000, "kill", "disk"), **alone}))
    assert list(judge_pair(pair, {"both": [*tell(1200, "kill", "disk"), *of_node], **alone}))
