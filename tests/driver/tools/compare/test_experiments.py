"""Published experiments: their cuts, their measures, and how results are shown."""

from __future__ import annotations

import xml.etree.ElementTree as ElementTree

import numpy as np
import pytest

from raftmon.driver.analysis.account.record import DatedElection, RaftAccount, Role, RoleChange, TermStart
from raftmon.driver.analysis.plots.svg import BLUE, RED
from raftmon.driver.cli import main
from raftmon.driver.histories.history import History
from raftmon.driver.histories.operation import Operation, Outcome
from raftmon.driver.run.faults.links import Cut
from raftmon.driver.run.faults.registry import fault_kind, random_faults
from raftmon.driver.run.faults.schedule import plan_faults
from raftmon.driver.tools.compare.outage_figure import draw_outages
from raftmon.driver.tools.compare.published import (
    EXPERIMENTS,
    CutWindow,
    ExperimentResult,
    Measurements,
    contender,
    experiment,
    fault_text,
    measure,
    successes,
    why_not,
)
from raftmon.driver.tools.compare.tables import (
    BEGIN,
    END,
    in_page,
    markdown,
    read_csv,
    spread,
    write_csv,
)
from raftmon.setup.errors import InputError

MS = 1_000_000
NODES = ("n1", "n2", "n3", "n4", "n5")


def measured(outage_ms=1500.0, **more):
    values = {"outage_after_ms": 200.0, "worst_node_ms": 9.0, "answered": 5, "first_answer_ms": 40.0, "terms": 3}
    values |= {"terms_after": 0, "elections": 2, "won": 1, "leaders": 1, **more}
    return Measurements(outage_ms=outage_ms, **values)


@pytest.mark.parametrize("row", EXPERIMENTS, ids=lambda row: row.name)
def test_every_experiment_is_a_schedule_that_can_be_read(row):
    nodes = NODES[: row.nodes]
    text = fault_text(row, "n2", nodes, 2.0, 10.0)
    planned = plan_faults(text, fault_kind, 16.0, seed="1", random_from=random_faults())
    assert planned[0].start_s == 2.0
    assert max(one.stop_s for one in planned) == 10.0


def left(name, leader):
    """The links that remain of an experiment with one cut, as unordered pairs."""
    row = experiment(name)
    nodes = NODES[: row.nodes]
    planned = plan_faults(fault_text(row, leader, nodes, 0, 9), fault_kind, 16.0, seed="1", random_from=random_faults())
    cut = {link for one in planned for link in Cut("cut", one.options["links"])._links}
    pairs = {(a, b) for place, a in enumerate(nodes) for b in nodes[place + 1 :]}
    return {pair for pair in pairs if not any({link.source, link.target} == set(pair) for link in cut)}


def test_the_topologies_are_those_of_the_papers():
    assert left("haoc21", "n2") == {("n1", "n3"), ("n2", "n3")}
    assert left("quorum-loss", "n3") == {("n1", other) for other in ("n2", "n3", "n4", "n5")}
    assert left("constrained-election", "n3") == {("n1", other) for other in ("n2", "n4", "n5")}
    assert left("howard-abraham-1", "n3") == {("n1", "n2"), ("n1", "n3"), ("n2", "n3"), ("n2", "n4"), ("n3", "n5")}
    assert {pair for pair in left("howard-abraham-2", "n3") if "n3" in pair} == {("n1", "n3")}
    assert left("chained", "n3") == {("n1", "n2"), ("n2", "n3"), ("n3", "n4"), ("n4", "n5")}


def test_an_unknown_experiment_and_an_unknown_system_are_refused():
    with pytest.raises(InputError, match="available: haoc21"):
        experiment("haoc")
    with pytest.raises(InputError, match="unknown system"):
        contender("paxos@1")
    with pytest.raises(InputError, match="reads no Raft messages"):
        contender("memory")
    assert contender("etcd-pre-vote@3.5.30").server == "etcd@3.5.30"


def test_outages_are_measured_within_the_cut_and_after_the_heal():
    times = {"n1": np.array([50, 120, 180, 260, 390], dtype=np.int64) * MS, "n2": np.array([150], dtype=np.int64) * MS}
    window = CutWindow(100 * MS, 200 * MS, 400 * MS)

    def take(role, node, term, earliest_ms, latest_ms):
        times = {"earliest_ns": earliest_ms * MS, "latest_ns": latest_ms * MS, "last_sign_ns": latest_ms * MS}
        return RoleChange(group="", node=node, role=role, term=term, **times)

    first, second = take(Role.LEADER, "n1", 2, 11, 11), take(Role.LEADER, "n2", 5, 151, 151)
    elections = [
        DatedElection(take(Role.CANDIDATE, "n1", 2, 10, 10), 10 * MS, (), first),
        DatedElection(take(Role.CANDIDATE, "n2", 5, 140, 140), 140 * MS, (), second),
        DatedElection(take(Role.CANDIDATE, "n1", 5, 95, 450), 95 * MS, (), second),  # its requests waited
    ]
    terms = [TermStart(2, 10 * MS, 10 * MS), TermStart(5, 95 * MS, 250 * MS), TermStart(6, 300 * MS, 300 * MS)]
    raft = RaftAccount(roles=[first, second], elections=elections, terms=terms)
    found = measure(times, window, raft)
    assert (found.outage_ms, found.outage_after_ms, found.worst_node_ms) == (30.0, 130.0, 60.0)
    assert not found.outage_at_least
    assert (found.answered, found.first_answer_ms) == (3, 60.0)
    assert (found.terms, found.terms_after, found.elections, found.won, found.leaders) == (3, 1, 2, 1, 1)


def test_a_cluster_that_never_answered_again_is_as_long_without_answer_as_the_run():
    found = measure({}, CutWindow(100 * MS, 200 * MS, 450 * MS), RaftAccount())
    assert (found.outage_ms, found.outage_after_ms, found.first_answer_ms) == (100.0, 250.0, 250.0)
    assert found.outage_at_least


def test_successes_are_those_of_each_node():
    rows = [
        Operation(0, "read", "k", 1, 1, 9, Outcome.OK, node="n2"),
        Operation(1, "read", "k", 1, 2, 5, Outcome.FAIL, node="n1"),
        Operation(2, "write", "k", 1, 3, 4, Outcome.OK, node="n2"),
    ]
    found = successes(History(rows))
    assert {node: list(times) for node, times in found.items()} == {"n1": [], "n2": [4, 9]}


PLAYED = [
    ExperimentResult("haoc21", "etcd@3.4.23", 0, "valid", measured(), busy_percent=40.0),
    ExperimentResult("haoc21", "etcd@3.4.23", 1, "invalid", measured(2500.0, terms=5), 'invalid: a, "b"', "/x"),
    ExperimentResult("haoc21", "ovsdb@3.1.0", 0, "not set up", None, "no leader"),
]


def test_a_csv_file_gives_back_what_was_written():
    assert read_csv(write_csv(PLAYED), "x.csv") == PLAYED
    older = "\n".join(line.rpartition(",")[0] for line in write_csv(PLAYED[1:]).splitlines())
    assert read_csv(older, "x.csv") == PLAYED[1:]
    with pytest.raises(InputError, match=r"x\.csv is not a table"):
        read_csv("a,b\n1,2\n", "x.csv")
    with pytest.raises(InputError, match=r"x\.csv, line 2"):
        read_csv(write_csv(PLAYED).replace("1500.0", "long"), "x.csv")


def test_a_cell_is_a_median_with_its_spread():
    assert spread([1500.0, 2500.0, 1600.0], seconds=True) == "1.6 (1.5–2.5)"
    assert spread([0, 0, 614, 638]) == "614 (0–638)"  # no outage is as short as 307 ms
    assert spread([0, 600, 614, 638]) == "607 (0–638)"
    assert spread([3]) == "3"


def test_the_table_says_medians_what_was_invalid_and_what_could_not_be_set_up():
    text = markdown(PLAYED, "Linux.", "pictures/x.svg")
    assert "| `haoc21` | 2.0 / 0.20; 4 (*invalid*) | not set up |" in text
    assert "(pictures/x.svg)" in text
    assert "In 1 of the 3 runs it was noted how busy the machine was: some process waited for a processor 40 %" in text


def test_a_page_is_changed_between_its_markers_only():
    page = f"before\n{BEGIN}\nold\n{END}\nafter\n"
    assert in_page(page, "new\n") == f"before\n{BEGIN}\nnew\n{END}\nafter\n"
    with pytest.raises(InputError, match="no lines"):
        in_page("nothing", "new\n")


def test_the_picture_has_the_whole_outage_and_marks_the_part_that_an_older_row_has():
    whole = ExperimentResult("chained", "etcd@3.4.23", 0, "valid", measured(1000.0, longest_outage_ms=3800.0))
    root = ElementTree.fromstring(draw_outages(read_csv(write_csv([*PLAYED, whole]), "x.csv")))
    assert {"3.8", "≥2.0†", "seconds"} <= {text.text for text in root.findall("{*}text")}


@pytest.mark.parametrize(
    ("while_cut_ms", "after_heal_ms", "colour"), [(375.0, 22.0, RED), (30.0, 375.0, BLUE), (600.0, 3000.0, RED)]
)
def test_the_colour_of_a_bar_says_when_its_outage_began(while_cut_ms, after_heal_ms, colour):
    outage = measured(while_cut_ms, outage_after_ms=after_heal_ms, longest_outage_ms=max(while_cut_ms, after_heal_ms))

    root = ElementTree.fromstring(draw_outages([ExperimentResult("chained", "etcd@3.4.23", 0, "valid", outage)]))

    assert root.findall("{*}rect")[-1].get("fill") == colour


def test_scenarios_of_five_nodes_are_left_out_where_only_three_vote(capsys):
    assert main(["compare", "--scenarios", "chained,quorum-loss", "--systems", "dqlite@1.11.5", "--repeat", "2"]) == 0
    assert "dqlite@1.11.5: no scenario of five nodes: dqlite-demo makes three" in capsys.readouterr().err
    assert why_not(experiment("haoc21"), "dqlite") is None
    assert why_not(experiment("chained"), "etcd") is None
