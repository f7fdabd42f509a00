"""Each kind of mistake is planted in an answer that is otherwise right. The capture is on n1, from 0 s to 20 s."""

import msgspec
import pytest

from tests.bench.diagnosis.generated.judge import Fault, count_causes, count_explained, judge
from tests.bench.diagnosis.generated.sight import Sight
from tests.bench.diagnosis.generated.truth import NEVER_S, CpuWait, Kind, Span, Status, Trouble, Truth, list_links

ZERO_NS = 10**18


def of(member, kind, start_s=5, end_s=NEVER_S):
    return [Trouble(kind, (member,), Span(start_s, end_s))]


def between(member, peers, kind=Kind.CUT, start_s=5, end_s=NEVER_S):
    return [Trouble(kind, link, Span(start_s, end_s)) for link in list_links(member, peers.split())]


def see(troubles, *, leader="n1", has_tls=False, cpu_waits=(), **fields):
    names = ("n1", "n2", "n3")
    statuses = [Status(name, "leader" if name == leader else "follower", 2, Span(-5, NEVER_S)) for name in names]
    truth = Truth("", has_tls, ZERO_NS, dict.fromkeys(names, ""), {"n1": Span(0, 20)}, troubles, statuses, cpu_waits)
    return Sight(msgspec.structs.replace(truth, **fields), "n1")


def finding(member, cause, start_s=5, end_s=20, **fields):
    first, *alternatives = cause.split()
    row = {"member": member, "members": [member], "peers": [], "link": None, "symptom": "", "reason": ""}
    row |= {"cause": first, "alternatives": alternatives, "start_s": start_s, "end_s": end_s, "ongoing": end_s == 20}
    return row | fields


def answer(*findings, **fields):
    usual = {"condition": "degraded", "headline": "", "leader": None, "incidents": [], "zero_ns": ZERO_NS}
    return usual | {"findings": findings} | fields


def incident(node, *causes, start_s=5, end_s=12):
    return {"node": node, "start_s": start_s, "end_s": end_s, "causes": causes, "text": ""}


def fact(member, **fields):
    return {"member": member, "last_heard_s": None, "removed_s": None, "text": ""} | fields


def find_faults(sight, said):
    return {mistake.fault for mistake in judge(sight, said)}


DEAD = of("n3", Kind.DOWN)
RESTARTED = of("n3", Kind.DOWN, 5, 10)
REMOVED = DEAD + of("n3", Kind.REMOVED)
ALL_DOWN = [trouble for name in ("n1", "n2", "n3") for trouble in of(name, Kind.DOWN, 5, 11)]
ONE_WAY = [Trouble(Kind.CUT, ("n1", "n3"), Span(5, NEVER_S))]
IS_DEAD = finding("n3", "dead")
WAS_DEAD = finding("n3", "dead", 5, 11)
BOTH_LINKS = finding("n1", "unreachable", peers=["n2", "n3"])
LOSS = finding("n3", "one-way-loss", peers=["n1"], link=["n1", "n3"])
BOTH_DEAD = (IS_DEAD, finding("n2", "dead"))

# fmt: off
PLANTED = {  # the troubles, a right answer, a wrong one, and its faults
    "a healthy member": (DEAD, answer(IS_DEAD), answer(IS_DEAD, finding("n2", "behind")), {Fault.HEALTHY}),
    "a healthy member among others": (
        DEAD, answer(IS_DEAD), answer(IS_DEAD | {"members": ["n2", "n3"]}), {Fault.HEALTHY}),
    "a healthy link": (
        between("n1", "n3"), answer(BOTH_LINKS | {"peers": ["n3"]}), answer(BOTH_LINKS), {Fault.HEALTHY}),
    "a member at a time when it was healthy": (
        of("n3", Kind.PAUSED, 12, 14), answer(finding("n3", "paused", 12, 14)), answer(finding("n3", "paused", 2, 4)),
        {Fault.HEALTHY}),
    "the capturing member for its dead peers": (
        of("n2", Kind.OFF) + of("n3", Kind.OFF),
        answer(BOTH_LINKS, headline="degraded: the links of n1 with n2 and n3 (unreachable)."),
        answer(BOTH_LINKS, headline="degraded: n1 (unreachable)."), {Fault.HEALTHY}),
    "the capturing member for one link": (
        ONE_WAY, answer(LOSS, headline="degraded: the link between n1 and n3 (one-way loss)."),
        answer(LOSS, headline="degraded: n1 (one-way loss)."), {Fault.HEALTHY}),
    "a healthy member as an incident's cause": (
        DEAD, answer(IS_DEAD, incidents=[incident("n3", "n3 (dead)")]),
        answer(IS_DEAD, incidents=[incident("n3", "n2 (dead)")]), {Fault.HEALTHY}),
    "the network for a crash of all": (
        ALL_DOWN, answer(finding("n1", "dead", 5, 11)), answer(finding("n1", "unreachable", 5, 11)), {Fault.CAUSE}),
    "a death for a firewall": (
        between("n1", "n3", Kind.REJECTING), answer(finding("n3", "dead refused")), answer(IS_DEAD), {Fault.CAUSE}),
    "a death between two pauses": (
        of("n3", Kind.PAUSED, 4, 5) + RESTARTED + of("n3", Kind.PAUSED, 10, 11), answer(WAS_DEAD),
        answer(finding("n3", "paused", 4, 11)), {Fault.CAUSE}),
    "a cause that never occurs": (DEAD, answer(IS_DEAD), answer(finding("n3", "certificate")), {Fault.CAUSE}),
    "a list without the true cause": (
        DEAD, answer(finding("n3", "missing paused dead")), answer(finding("n3", "missing paused")), {Fault.CAUSE}),
    "an exit that did not happen": (
        of("n3", Kind.PAUSED), answer(facts=[fact("n3", text="Silent from 5.0 s to the end: its kernel")]),
        answer(facts=[fact("n3", text="Silent from 5.0 s to the end: it closed its connections")]), {Fault.FACT}),
    "a majority that was reached": (
        DEAD, answer(IS_DEAD), answer(IS_DEAD, headline="n1 reached no majority"), {Fault.QUORUM}),
    "a follower as the probable leader": (
        [], answer(probable_leader="n1"), answer(probable_leader="n2"), {Fault.LEADER}),
    "the other direction": (ONE_WAY, answer(LOSS), answer(LOSS | {"link": ["n3", "n1"]}), {Fault.CAUSE}),
    "one direction of two": (
        between("n1", "n3"), answer(finding("n3", "unreachable")), answer(LOSS), {Fault.CAUSE}),
    "a removal for a death": (
        DEAD, answer(IS_DEAD, facts=[fact("n3")]), answer(IS_DEAD, facts=[fact("n3", removed_s=5)]), {Fault.FACT}),
    "a finding that lasts": (RESTARTED, answer(WAS_DEAD), answer(IS_DEAD), {Fault.ENDED}),
    "a headline that lasts": (
        RESTARTED, answer(WAS_DEAD, headline="n3 (dead). It is over."),
        answer(WAS_DEAD, headline="n3 (dead). It lasts to the end."), {Fault.ENDED}),
    "a headline that is over": (
        DEAD, answer(IS_DEAD, headline="n3 (dead). It lasts to the end for n3."),
        answer(IS_DEAD, headline="n3 (dead). It is over."), {Fault.OVER}),
    "an early start": (DEAD, answer(IS_DEAD), answer(finding("n3", "dead", 1)), {Fault.PERIOD}),
    "a dead member that is heard": (
        DEAD, answer(IS_DEAD, facts=[fact("n3", last_heard_s=5)]), answer(IS_DEAD, facts=[fact("n3", last_heard_s=19)]),
        {Fault.PERIOD}),
    "a silence of a healthy member": (
        DEAD, answer(IS_DEAD, facts=[fact("n3", text="Silent from 5.0 s to the end")]),
        answer(IS_DEAD, facts=[fact("n2", text="Silent from 5.0 s to the end")]), {Fault.HEALTHY}),
    "a silence that had ended": (
        RESTARTED, answer(WAS_DEAD, facts=[fact("n3", text="Silent from 5.0 s to 11.0 s")]),
        answer(WAS_DEAD, facts=[fact("n3", text="Silent from 5.0 s to the end")]), {Fault.ENDED}),
    "a follower that is said to lead": (
        [], answer(facts=[fact("n2", text="n2: follower, heard to the end.")]),
        answer(facts=[fact("n2", text="n2: leader, heard to the end.")]), {Fault.LEADER}),
    "a leader that is said to follow": (
        [], answer(facts=[fact("n1", text="n1: leader, heard to the end.")]),
        answer(facts=[fact("n1", text="n1: follower, heard to the end.")]), {Fault.LEADER}),
    "a healthy link in the headline": (
        ONE_WAY, answer(LOSS, headline="the links of n1 with n3 (one-way loss)."),
        answer(LOSS, headline="the links of n1 with n2 and n3 (one-way loss)."), {Fault.HEALTHY}),
    "a removed member": (REMOVED, answer(), answer(IS_DEAD), {Fault.REMOVED}),
    "a follower that left at once": (
        of("n3", Kind.DOWN, 5, 9) + of("n3", Kind.REMOVED, 5, 9), answer(),
        answer(finding("n3", "removed-member", 5, 5)), {Fault.REMOVED}),
    "most of a death": (DEAD, answer(finding("n3", "dead", 6)), answer(finding("n3", "dead", 5, 7)), {Fault.OMISSION}),
    "a follower as the leader": ([], answer(leader="n1"), answer(leader="n2"), {Fault.LEADER}),
    "a lost quorum": (DEAD, answer(IS_DEAD), answer(IS_DEAD, condition="no-quorum"), {Fault.QUORUM}),
    "an outage of the cluster": (
        DEAD, answer(IS_DEAD, incidents=[incident("n3")]), answer(IS_DEAD, incidents=[incident(None)]), {Fault.QUORUM}),
    "a follower without a leader": (
        DEAD, answer(IS_DEAD), answer(IS_DEAD, finding("n2", "no-leader")), {Fault.QUORUM}),
    "silence": (DEAD, answer(IS_DEAD), answer(condition="healthy"), {Fault.OMISSION}),
    "a refusal": (DEAD, answer(IS_DEAD), None, {Fault.OMISSION}),
    "one of two dead members": (
        DEAD + of("n2", Kind.DOWN), answer(*BOTH_DEAD, condition="no-quorum"), answer(IS_DEAD), {Fault.OMISSION}),
    "a dead member behind the capturing one's cut": (
        of("n3", Kind.OFF) + between("n1", "n2"), answer(BOTH_LINKS), answer(BOTH_LINKS | {"peers": ["n2"]}),
        {Fault.OMISSION}),
    "the second of two absences": (
        of("n3", Kind.DOWN, 1, 5) + of("n3", Kind.DOWN, 12), answer(finding("n3", "dead", 1)),
        answer(finding("n3", "dead", 1, 5)), {Fault.OMISSION}),
    "the capturing member's own death": (ALL_DOWN, answer(finding("n1", "dead", 5, 11)), answer(), {Fault.OMISSION}),
}
# fmt: on


@pytest.mark.parametrize("name", PLANTED)
def test_a_planted_mistake_is_caught_and_its_control_passes(name):
    troubles, right, wrong, faults = PLANTED[name]
    assert find_faults(see(troubles), right) == set()
    assert find_faults(see(troubles), wrong) == faults


@pytest.mark.parametrize(
    ("hidden", "shown"),
    [
        (see(between("n2", "n3")), see(between("n1", "n3"))),
        (see(of("n3", Kind.DOWN, 5, 7.5)), see(of("n3", Kind.DOWN, 5, 8.5))),
        (see(of("n3", Kind.DOWN, 18)), see(of("n3", Kind.DOWN, 16))),
        (see(of("n3", Kind.OFF, 5, 9), leader="n2"), see(of("n3", Kind.OFF, 5, 9), leader="n3")),
        (see(RESTARTED + of("n1", Kind.PAUSED, 4, 11)), see(RESTARTED + of("n2", Kind.PAUSED, 4, 11))),
    ],
    ids=["another link", "a short death", "after the end", "an idle link", "while it is paused itself"],
)
def test_only_what_the_capture_can_show_is_demanded(hidden, shown):
    assert find_faults(hidden, answer()) == set()
    assert find_faults(shown, answer()) == {Fault.OMISSION}


def test_a_removal_under_tls_may_look_like_a_death():
    assert find_faults(see(REMOVED, has_tls=True), answer(IS_DEAD)) == set()


def test_an_isolated_member_may_name_only_itself():
    said = answer(finding("n1", "unreachable"), headline="degraded: n1 (unreachable).")
    assert find_faults(see(between("n1", "n2 n3")), said) == set()


@pytest.mark.parametrize(("stall_ms", "faults"), [(50, set()), (900, {Fault.HEALTHY})])
def test_a_busy_machine_excuses_only_stalls_as_short_as_the_waits_for_a_cpu(stall_ms, faults):
    sight = see([], cpu_waits=[CpuWait("n2", 0.2, Span(6, 7))])
    slow = finding("n2", "slow-process", 5, 9, reason=f"n2 stalls for {stall_ms} ms")
    assert find_faults(sight, answer(slow, headline="degraded: n2 (slow process).")) == faults


def test_times_count_from_the_zero_of_the_answer():
    late = {"zero_ns": ZERO_NS + 5 * 10**9}
    assert find_faults(see(RESTARTED), answer(finding("n3", "dead", 0, 6), **late)) == set()
    assert find_faults(see(RESTARTED), answer(WAS_DEAD, **late)) == {Fault.ENDED, Fault.OMISSION}


def test_an_observation_is_no_mistake_and_no_explanation():
    observed = answer(finding("n3", "missing"))
    assert find_faults(see(DEAD), observed) == set()
    assert [count_explained(see(DEAD), said) for said in (observed, answer(IS_DEAD))] == [0, 1]


def test_no_problem_is_wrong_beside_an_outage():
    sight = see(of("n1", Kind.SLOW_DISK), outages=(Span(5, 20),))
    assert find_faults(sight, answer(condition="unknown")) == set()
    assert find_faults(sight, answer(condition="healthy")) == {Fault.ALL_CLEAR}


def test_under_tls_a_leader_may_only_be_suggested():
    assert find_faults(see([], has_tls=True), answer(probable_leader="n1")) == set()
    assert find_faults(see([], has_tls=True), answer(leader="n1")) == {Fault.LEADER}


def test_each_finding_counts_with_its_number_of_causes():
    findings = [finding("n3", causes) for causes in ("dead refused", "paused", "missing", "elections")]
    assert list(count_causes(see(DEAD), answer(*findings))) == [(2, True), (1, False), (0, False)]


@pytest.mark.parametrize(("later_role", "faults"), [("leader", set()), ("follower", {Fault.LEADER})])
def test_a_leader_that_answers_no_status_leads_only_if_it_does_afterwards(later_role, faults):
    roles = {"leader": Span(-5, 12), "silent": Span(12, 25)}
    statuses = [Status("n1", role, 2, span) for role, span in [*roles.items(), (later_role, Span(25, NEVER_S))]]
    said = answer(facts=[fact("n1", text="n1: leader, heard to the end.")])
    assert find_faults(see([], statuses=statuses), said) == faults


@pytest.mark.parametrize(("group", "faults"), [("_meta_", set()), ("S-R3F-1", {Fault.QUORUM})])
def test_a_missing_leader_is_judged_only_in_the_group_whose_status_is_known(group, faults):
    assert find_faults(see([]), answer(incidents=[incident("n2") | {"group": group}])) == faults
