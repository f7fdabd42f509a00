"""The phases of an outage, from made-up messages. n1 leads term 2 until 1 s."""

from itertools import cycle
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from raftmon.driver.analysis.account import reading
from raftmon.driver.analysis.account.reading import read_raft
from raftmon.driver.analysis.account.record import Account, Packets, TcpStall
from raftmon.driver.analysis.account.words import describe_election, describe_refusals
from raftmon.driver.analysis.incidents.phases import Investigation
from raftmon.driver.analysis.messages.links import Contact, LinkFollower, LinkHold
from raftmon.driver.analysis.results.outages import add_outages
from raftmon.driver.histories.history import History
from raftmon.driver.histories.outage import Outage
from raftmon.driver.storage.fault_record import CutPeriod, FaultOwner, FaultRecord, InForce, ReceiptRow
from raftmon.driver.storage.incidents import Incident, PhaseKind, tell_incidents
from raftmon.driver.storage.recording import Recording
from raftmon.monitor.raft.database.store import MessageStore, open_store
from raftmon.monitor.raft.treatment import RuleEffect
from raftmon.setup.util.events import MemberChanged, NodeStarted, OperationCalled, RuleSignalled, RunStarted, Status
from raftmon.setup.util.mechanisms import Mechanism
from raftmon.setup.util.run_log import RunLog
from tests.driver.analysis.account.test_roles import MS, WAITED, elect_n2, lead
from tests.driver.analysis.messages.recordings import record
from tests.driver.analysis.results.test_outages import FACTS, ask
from tests.monitor.raft.wire import message
from tests.support.counters import make_counters
from tests.support.faults import list_faults


def cut(name, start_ms, stop_ms, *ends):
    cuts = tuple(CutPeriod(start_ms * MS, stop_ms * MS, frozenset(each.split())) for each in ends)
    return FaultRecord(name, start_ms * MS, stop_ms * MS, name, cuts=cuts)


KILL = cut("kill", 1010, 9000, "n1")


@pytest.fixture
def explain(tmp_path, monkeypatch):
    monkeypatch.setattr(reading, "read_waits_ns", lambda *_: {WAITED: 1000 * MS})

    def explain(node, end_s, messages, *faults, events=(), **packets):
        store = MessageStore(tmp_path / "messages.sqlite", live=False)
        for sent in sorted([*lead("n1", ["n2", "n3"], 2, 100, 1000), *messages], key=lambda each: each.time_ns):
            store.add(sent)
        store.finish([], {}, [])
        wire = open_store(store.path)
        log = RunLog(events)
        account = Account(raft=read_raft(wire, None, log), faults=faults, log=log)
        incident = Investigation(account, Packets(**packets), wire).explain(Outage(node, 1.01, end_s))
        assert sum(phase.ms for phase in incident.phases) == pytest.approx(incident.ms)
        assert Incident.from_json(incident.to_json()).format_evidence() == incident.format_evidence()
        for phase in incident.phases:
            assert {phase.start_s, phase.end_s} <= {each.time_s for each in phase.evidence}
        return incident

    return explain


def test_a_failover_has_its_timeout_its_failed_elections_and_its_winner(explain):
    refused = [
        message("MsgPreVote", "n3", "n2", 3, index=9, log_term=2, at_ms=1800),
        message("MsgPreVoteResp", "n2", "n3", 2, reject=True, at_ms=1801),
    ]
    mild = FaultRecord("rule r1", 0, None, "delay", delay_s=0.02)
    incident = explain(None, 2.31, [*refused, *elect_n2()], mild, KILL)
    assert str(incident).splitlines() == [
        "the whole cluster served no client for 1.3 s, starting at 1.0 s, due to kill",
        "  790 ms  the election timeout",
        "  490 ms  1 failed election: n2 refused its vote",
        "   20 ms  the election of n2 in term 3",
    ]
    assert repr([incident]) == f"[<Incident: {incident.describe()}>]"


def test_the_campaign_of_a_node_that_is_cut_off_is_no_failed_election(explain):
    in_vain = message("MsgPreVote", "n1", "n2", 3, at_ms=1800)
    incident = explain(None, 2.31, [in_vain, *elect_n2()], cut("isolate", 1010, 9000, "n1 n2", "n1 n3"))
    assert [phase.kind for phase in incident.phases] == ["election-timeout", "election"]


@pytest.mark.parametrize("messages", [[], list(elect_n2())], ids=["same leader", "failover"])
def test_two_faults_that_only_together_take_the_quorum_are_both_named(explain, messages):
    incident = explain(None, 2.31, messages, KILL, cut("cut", 1010, 2000, "n2 n3"))
    assert (str(incident.phases[0]), incident.causes) == ("990 ms  no quorum: kill and cut", ("kill", "cut"))


@pytest.mark.parametrize(("heal_ms", "causes"), [(1004, ("cut",)), (600, ())])
def test_a_node_that_deposes_the_leader_leads_back_to_its_cut_unless_it_has_followed_since(explain, heal_ms, causes):
    deposal = message("MsgAppResp", "n2", "n1", 3, at_ms=1005)
    incident = explain(None, 2.31, [deposal, *elect_n2()], cut("cut", 200, heal_ms, "n1 n2"))
    assert incident.phases[0].text == "the election timeout, after n2 deposed n1 with term 3"
    assert incident.causes == causes


def test_a_stopped_leader_names_its_successor(explain):
    order = message("MsgTimeoutNow", "n1", "n2", 2, at_ms=2280)
    (phase,) = explain("n1", 3.0, [order, *elect_n2()], cut("stop", 1010, 9000, "n1", "n3")).phases
    assert phase.text == "stop; it handed over to n2 in term 3"


@pytest.mark.parametrize(("acknowledged", "text"), [(5, "n3 catching up"), (50, "unexplained")])
def test_a_follower_catches_up_only_while_it_lacks_committed_entries(explain, acknowledged, text):
    messages = [message("MsgHeartbeat", "n1", "n2", 2, commit=50, at_ms=1500)]
    messages += [message("MsgAppResp", "n3", "n1", 2, index=acknowledged, at_ms=at_ms) for at_ms in (2300, 3000)]
    incident = explain("n3", 3.0, messages, cut("cut", 1010, 2000, "n1 n3"), cut("other", 1010, 3000, "n2 n3"))
    assert [phase.text for phase in incident.phases] == ["cut", "reconnecting with the leader", text]
    assert incident.causes == ("cut",)


def test_of_many_incidents_the_cluster_s_and_the_longest_are_told(explain):
    phases = explain(None, 2.0, []).phases
    outages = [("n1", 0, 9), ("n2", 1, 2), ("n3", 8, 8.5, True), (None, 5, 5.5)]
    told = tell_incidents([Incident(*each, phases=phases) for each in outages], 3)
    assert [text.partition(" served")[0] for text in told] == [
        "the whole cluster",
        "n1",
        "n3",
        "`raftmon timeline` has 1 more incident",
    ]


def test_the_recurring_incidents_of_a_capture_are_told_once(explain):
    phases = explain("n1", 2.0, [], KILL).phases
    spans = [(1, 2), (5, 6.5), (9, 10)]
    (told,) = tell_incidents([Incident("n1", *span, of_clients=False, phases=phases) for span in spans])
    assert told.endswith("It recurred 2 times by 10.0 s, for up to 1.5 s.")
    assert len(tell_incidents([Incident("n1", *span, phases=phases) for span in spans])) == 3


def read(folder, *messages, **treatments):
    record(folder, *messages, **{"step_ms": 10, **treatments})
    return read_raft(open_store(folder / "messages.sqlite"), folder / "packets.pcapng", RunLog())


def win(node, term):
    return [
        message("MsgVote", node, "n3", term),
        message("MsgVoteResp", "n3", node, term),
        message("MsgHeartbeat", node, "n3", term),
    ]


@pytest.mark.parametrize(("dropped", "words"), [((), "votes from n3;"), ((2,), "), the vote of n3 was lost")])
def test_a_vote_counts_when_it_arrives(tmp_path, dropped, words):
    (election,) = read(tmp_path, *win("n1", 3)[:2], dropped=dropped).elections
    assert words in describe_election(election, 0)


@pytest.mark.parametrize("second_term", [3, 4])
def test_each_election_has_the_winner_of_its_own_term(tmp_path, second_term):
    loser = message("MsgVote", "n4", "n3", second_term)
    elections = read(tmp_path, *win("n1", 3), loser, *win("n2", second_term)).elections
    assert [(each.candidacy.node, each.winner.node) for each in elections] == [("n1", "n1"), ("n4", "n2"), ("n2", "n2")]


def test_a_refusal_with_an_older_term_answers_the_last_request(tmp_path):
    refused = [message("MsgVote", "n2", "n3", 8), message("MsgVoteResp", "n3", "n2", 7, reject=True)]
    raft = read(tmp_path, message("MsgVote", "n2", "n3", 7), *refused, step_ms=500)
    assert describe_refusals(raft.refusals) == "n2 is refused a vote for term 8 by n3 (it stays in term 7)"


@pytest.mark.parametrize(("packet", "end_s"), [(WAITED, 2.1), (0, 2.0)])
def test_the_time_in_which_a_rule_hides_campaigns_is_no_election_timeout(explain, packet, end_s):
    unanswered = lead("n1", ["n2"], 2, 1100, 2000, is_answered=False)
    late = message("MsgPreVote", "n3", "n1", 3, at_ms=2400, packet=packet)
    first = explain(
        None, 2.31, [*unanswered, *elect_n2(), late], FaultRecord("rule mine", 1010 * MS, 2100 * MS, "it acted")
    ).phases[0]
    assert (first.kind, first.end_s, first.causes) == ("no-majority", end_s, ("rule mine",))


def test_many_phases_are_told_as_totals(explain):
    flaps = [cut("cut", at_ms, at_ms + 600, "n1 n3") for at_ms in range(1010, 6000, 1000)]
    assert str(explain("n3", 6.01, [], *flaps)).splitlines()[1:] == [
        "   3.0 s  cut (5 times)",
        "   2.0 s  unexplained (5 times)",
    ]


@pytest.mark.parametrize(("others", "idle_ms"), [([], 900), (list(ask("n3", 900, 7000)), 100)])
def test_the_cluster_s_clients_are_not_idle_while_they_ask_another_node(tmp_path, others, idle_ms):
    rare = list(ask("n1", 900, 1100))[::10]
    downtime = add_outages(Account(), Recording.open(tmp_path), History([*rare, *others]), FACTS)
    assert downtime.incidents[0].measure_ms(PhaseKind.CLIENTS_IDLE) == idle_ms


VOTES_FOR_N3 = [message("MsgVote", "n3", "n2", 3, at_ms=1500), message("MsgVoteResp", "n2", "n3", 3, at_ms=1501)]


def elect_n2_later():
    yield message("MsgVote", "n2", "n3", 4, at_ms=2290)
    yield from lead("n2", ["n3"], 4, 2300, 3000)


def rule(name, start_ms, stop_ms, link, mechanism, **fields):
    known = {"links": (link,), "mechanisms": frozenset([mechanism]), "is_in_monitor": True}
    return FaultRecord(name, start_ms * MS, stop_ms * MS, name, nodes=tuple(link.split("->")), **known, **fields)


def hold(link, effect, start_ms, stop_ms, wait_ms=0, **fields):
    return LinkHold(link, effect, 9, start_ms * MS, stop_ms * MS, stop_ms * MS, wait_ms * MS, **fields)


@pytest.mark.parametrize(("votes", "reason"), [(VOTES_FOR_N3, ""), (VOTES_FOR_N3[:1], ": n2 did not answer n3")])
def test_a_failed_election_has_no_default_reason(explain, votes, reason):
    failed = explain(None, 2.31, [*votes, *elect_n2_later()], KILL).phases[1]
    assert (failed.text, failed.causes) == (f"1 failed election{reason}", ("kill",))


@pytest.mark.parametrize(
    ("rival", "count"),
    [([], "1 failed election"), ([message("MsgPreVote", "n2", "n3", 3, at_ms=1499)], "2 failed elections")],
)
def test_a_candidate_that_is_killed_with_its_votes_loses_for_that_reason(explain, rival, count):
    killing = RuleSignalled(node="n3", what="killed", rule="r1", packet_ns=0, done_ns=1502 * MS)
    events = [killing, NodeStarted(node="n3", time_ns=1503 * MS)]
    faults = list_faults([], RunLog(events), make_counters())
    back = {"n3": [Contact("n3", 1504 * MS, 1, is_answer=False)]}
    messages = [*rival, *VOTES_FOR_N3, *elect_n2_later()]
    incident = explain(None, 2.31, messages, KILL, *faults, events=events, contacts=back)
    assert f"{count}: n3 was killed by a rule during its election" in [phase.text for phase in incident.phases]
    assert incident.causes == ("kill", "rule r1")


@pytest.mark.parametrize(
    ("stalls", "reason"),
    [
        ([TcpStall("n3", "n2", 1505 * MS, 2200 * MS)], "TCP's backoff during the election"),
        ([], "lossy dropped packets"),
    ],
)
def test_a_campaign_that_waits_for_a_retransmission_fails_for_that_reason(explain, stalls, reason):
    lossy = rule("lossy", 0, 3000, "n3->n2", Mechanism.LOSS)
    holds = [hold("n3->n2", RuleEffect.DROP_PACKET, 1500, 1700, 800, acts=2)]
    incident = explain(None, 2.31, [VOTES_FOR_N3[0], *elect_n2_later()], KILL, lossy, holds=holds, stalls=stalls)
    assert f"1 failed election: {reason}" in [phase.text for phase in incident.phases]


def test_a_rule_that_drops_the_votes_prolongs_the_failover(explain):
    dropping = rule("rule r1", 0, 2000, "n2->n3", Mechanism.MESSAGES)
    holds = [hold("n2->n3", RuleEffect.DROP, 1501, 1501, kind="MsgVoteResp")]
    incident = explain(None, 2.31, [*VOTES_FOR_N3, *elect_n2_later()], KILL, dropping, holds=holds)
    assert "due to kill, prolonged by rule r1" in str(incident)
    assert "1 failed election: rule r1 dropped MsgVoteResp" in str(incident)


@pytest.mark.parametrize(
    ("kind", "first_hit_ms", "causes"),
    [("MsgHeartbeat", 1000, ("rule mine",)), ("MsgApp", 1000, ()), ("MsgHeartbeat", 4000, ())],
)
def test_a_rule_is_not_blamed_for_what_another_dropped_on_its_link(explain, kind, first_hit_ms, causes):
    mine = rule("rule mine", first_hit_ms, 5000, "n1->n3", Mechanism.MESSAGES, in_force=(InForce(0, None),))
    holds = [hold("n1->n3", RuleEffect.DROP, 1000, 5000, kind="MsgHeartbeat")]
    assert explain("n3", 3.0, [], replace(mine, kinds=frozenset([kind])), holds=holds).causes == causes


@pytest.mark.parametrize(
    ("link", "hit_link", "fields", "causes"),
    [
        ("n1->n3", "n1->n3", {}, ("rule mine",)),
        ("n2->n3", "n2->n3", {}, ()),  # followers do not need each other
        ("n1->n3", "n1->n2", {}, ()),  # it was in force, and another rule acted
        ("n1->n3", "n1->n3", {"delay_s": 0.001}, ()),  # another rule made the long delay
        ("n1->n3", "n1->n3", {"in_force": (InForce(0, 900 * MS),)}, ()),
    ],
)
def test_a_rule_is_a_cause_only_if_it_held_up_what_the_clients_waited_for(explain, link, hit_link, fields, causes):
    delaying = rule("rule mine", 0, 3000, link, Mechanism.DELAY, **fields)
    incident = explain("n3", 3.0, [], delaying, holds=[hold(hit_link, RuleEffect.DELAY_PACKET, 1000, 3000, 900)])
    assert incident.causes == causes


@pytest.mark.parametrize("effect", [RuleEffect.DELAY_PACKET, RuleEffect.DROP_PACKET])
@pytest.mark.parametrize(("is_of_rate", "cause"), [(False, "jam"), (True, "limit")])
def test_a_rate_limit_is_blamed_only_for_its_own_queue(explain, effect, is_of_rate, cause):
    limit = rule("limit", 0, 3000, "n1->n3", Mechanism.RATE)
    jam = replace(limit, name="jam", mechanisms=frozenset([Mechanism.DELAY, Mechanism.LOSS]))
    holds = [hold("n1->n3", effect, 1000, 3000, 900, is_of_rate=is_of_rate)]
    assert explain("n3", 3.0, [], limit, jam, holds=holds).causes == (cause,)


@pytest.mark.parametrize(
    ("drops", "is_delayed", "causes"), [(1, True, {"slow"}), (2, True, {"slow", "lossy"}), (1, False, {"lossy"})]
)
def test_a_stray_loss_is_not_blamed_beside_a_long_delay(explain, drops, is_delayed, causes):
    faults = rule("lossy", 0, 3000, "n1->n3", Mechanism.LOSS), rule("slow", 0, 3000, "n1->n3", Mechanism.DELAY)
    holds = [hold("n1->n3", RuleEffect.DROP_PACKET, 1000, 3000, 2000, acts=drops)]
    holds += [hold("n1->n3", RuleEffect.DELAY_PACKET, 1000, 3000, 900)] if is_delayed else []
    assert set(explain("n3", 3.0, [], *faults, holds=holds).causes) == causes


@pytest.mark.parametrize(("drops", "kind"), [(1, "unexplained"), (2, "backoff")])
def test_a_stray_loss_leaves_no_backoff(explain, drops, kind):
    lossy = rule("lossy", 0, 3000, "n1->n3", Mechanism.LOSS)
    holds = [hold("n1->n3", RuleEffect.DROP_PACKET, 1000, 1800, 800, acts=drops)]
    incident = explain("n3", 2.9, [], lossy, holds=holds, stalls=[TcpStall("n1", "n3", 1700 * MS, 2900 * MS)])
    assert incident.phases[-1].kind == kind


@pytest.mark.parametrize(("kill_ms", "causes"), [(1010, ("kill",)), (1500, ("disk", "kill"))])
def test_a_fault_just_before_a_kill_is_blamed_only_if_the_leader_lost_its_majority_first(explain, kill_ms, causes):
    disk = FaultRecord("disk", 905 * MS, None, "disk", nodes=("n1",), mechanisms=frozenset([Mechanism.DISK]))
    assert explain(None, 2.31, list(elect_n2()), disk, cut("kill", kill_ms, 9000, "n1")).causes == causes


@pytest.mark.parametrize(("other_stop_ms", "text"), [(4000, "during slow-disk on n3"), (500, "during slow-disk")])
def test_of_two_faults_with_one_name_the_phase_says_which(explain, other_stop_ms, text):
    disk = FaultRecord("slow-disk", 1000 * MS, 3000 * MS, "disk", mechanisms=frozenset([Mechanism.DISK]))
    hung = replace(disk, nodes=("n3",), wait_ns=2000 * MS)
    other = replace(disk, nodes=("n2",), wait_ns=MS, in_force_ns=0, stop_ns=other_stop_ms * MS)
    assert [phase.text for phase in explain("n3", 3.0, [], other, hung).phases] == [text]


@pytest.mark.parametrize(("window_ms", "end_s"), [(2000, 2.0), (9000, 1.7)], ids=["window", "last drop"])
def test_a_rule_in_python_that_drops_everything_is_a_cut(explain, window_ms, end_s):
    holds = [LinkHold("n1->n3", RuleEffect.DROP_PACKET, 9, 1010 * MS, 1700 * MS, 2900 * MS, is_total=True)]
    stalls = [TcpStall("n1", "n3", 1700 * MS, 2900 * MS)]
    dropping = rule("rule mine", 1000, window_ms, "n1->n3", Mechanism.LOSS)
    incident = explain("n3", 2.9, [], dropping, holds=holds, stalls=stalls)
    assert [(each.kind, each.end_s) for each in incident.phases] == [("fault", end_s), ("backoff", 2.9)]


def follow_comments(*comments):
    """Return the holds of two seconds of packets from n1 to n3, which have these comments in turn."""
    follower = LinkFollower()
    for at_ms, comment in zip(range(1000, 3001, 100), cycle(comments)):
        follower.add(SimpleNamespace(number=at_ms, time_ns=at_ms * MS, interface="n1->n3", comment=comment), None)
    return follower.finish()


@pytest.mark.parametrize(
    ("comment", "mechanism"),
    [
        ("drop, by rule {}", Mechanism.LOSS),
        ("delay 900.000 ms, by rule {}", Mechanism.DELAY),
        ("drop MsgApp term 2 index 8 by {}", Mechanism.MESSAGES),
    ],
)
@pytest.mark.parametrize("acting", [["a"], ["a", "b"]])
def test_of_two_rules_on_a_link_only_those_that_acted_in_the_outage_are_blamed(explain, comment, mechanism, acting):
    rules = [rule(name, 0, 3000, "n1->n3", mechanism, id=name, owner=FaultOwner.RULE) for name in ("rule a", "rule b")]
    incident = explain("n3", 3.0, [], *rules, holds=follow_comments(*map(comment.format, acting)))
    assert incident.causes == tuple(f"rule {name}" for name in acting)


@pytest.mark.parametrize(
    ("comment", "causes"),
    [
        ("window 0, by rule mine", ("rule mine",)),
        ("headers changed, by rule mine\nuser verdict", ("rule mine",)),
        ("window 0, by rule other", ()),
        ("mirror, by rule mine", ()),
        ("held: behind a gap, by rule mine", ()),
        ("a user's comment in an older recording", ()),
    ],
)
def test_an_action_with_words_of_its_own_is_attributed_to_its_rule(explain, comment, causes):
    mine = rule("rule mine", 1000, 3000, "n1->n3", Mechanism.RATE, id="rule mine")
    incident = explain("n3", 3.0, [], mine, holds=follow_comments(comment))
    assert incident.causes == causes
    assert [phase.text for phase in incident.phases] == ["rule mine changed packets" if causes else "unexplained"]


def test_a_link_in_backoff_counts_against_the_quorum(explain):
    faults = cut("cut", 200, 1005, "n2 n3"), cut("pause", 1010, 3000, "n1")
    incident = explain(None, 2.5, [], *faults, stalls=[TcpStall("n2", "n3", 900 * MS, 2500 * MS)])
    assert incident.describe().endswith("due to pause and cut; no quorum: pause and TCP's backoff on n2<->n3")


@pytest.mark.parametrize(("role", "kind"), [("voter", "no-quorum"), ("learner", "unexplained")])
def test_a_voter_that_has_not_started_counts_against_the_quorum(explain, role, kind):
    contacts = {"n4": [Contact("n4", 1500 * MS, 1, is_answer=False), Contact("n4", 3000 * MS, 2, is_answer=True)]}
    events = [MemberChanged(node="n4", role=role, time_ns=1005 * MS)]
    (phase,) = explain(None, 3.0, [], cut("kill", 500, 9000, "n3"), events=events, contacts=contacts).phases
    assert phase.kind == kind


@pytest.mark.parametrize(
    ("sign", "text"),
    [
        ({"contacts": {node: [Contact(node, 1500 * MS, 1, is_answer=False)] for node in ("n2", "n3")}}, "the restart"),
        (
            {"events": [Status(node=node, role="follower", time_ns=1500 * MS) for node in ("n2", "n3")]},
            "the restart (it ended between 1.2 s and 1.5 s)",
        ),
    ],
    ids=["connection", "status"],
)
def test_the_wait_for_an_election_is_no_part_of_a_restart(explain, sign, text):
    kill = replace(cut("kill", 1010, 1200, "n1", "n2", "n3"), mechanisms=frozenset([Mechanism.KILL]))
    _, restart, timeout, _ = explain(None, 2.31, list(elect_n2()), kill, **sign).phases
    assert (restart.text, restart.end_s, timeout.kind) == (text, 1.5, "election-timeout")


def test_a_quick_restart_does_not_lengthen_its_kill(explain):
    kill = replace(cut("kill", 1010, 1200, "n1", "n2", "n3"), mechanisms=frozenset([Mechanism.KILL]))
    contacts = {node: [Contact(node, 1280 * MS, 1, is_answer=False)] for node in ("n2", "n3")}
    phases = explain(None, 2.31, list(elect_n2()), kill, contacts=contacts).phases
    assert [(each.kind, each.end_s) for each in phases[:2]] == [("no-quorum", 1.2), ("restart", 1.28)]


@pytest.mark.parametrize(("node", "causes"), [("n3", ("slow-disk",)), ("n2", ())])
def test_a_slow_disk_is_a_cause_only_on_a_node_that_the_clients_need(explain, node, causes):
    disk = FaultRecord("slow-disk", 0, None, "it acted", nodes=(node,), mechanisms=frozenset([Mechanism.DISK]))
    assert explain("n3", 3.0, [], disk).causes == causes


def test_a_fault_on_the_leader_does_not_hide_the_cut_of_the_node_that_deposed_it(explain):
    disk = FaultRecord("slow-disk", 0, None, "it acted", nodes=("n1",), mechanisms=frozenset([Mechanism.DISK]))
    deposal = message("MsgAppResp", "n2", "n1", 3, at_ms=1005)
    assert explain(None, 2.31, [deposal, *elect_n2()], cut("cut", 200, 1004, "n1 n2"), disk).causes == ("cut",)


def inside(name, nodes, wait_ms=0, start_ms=0, **fields):
    """Return a slow disk, or without ``wait_ms`` a CPU limit."""
    known = {
        "nodes": tuple(nodes.split()),
        "mechanisms": frozenset([Mechanism.DISK if wait_ms else Mechanism.PAUSE]),
    }
    return FaultRecord(name, start_ms * MS, None, name, wait_ns=wait_ms * MS, **known, **fields)


@pytest.mark.parametrize(
    ("fault", "ending", "causes"),
    [
        (inside("disk", "n2", 2500), ", under disk", ("kill", "disk")),
        (inside("disk", "n2", 100), "", ("kill",)),  # far below the election timeout
        (inside("disk", "n1", 2500, 1200), "", ("kill",)),  # its node is dead
        (inside("limit", "n2"), ", with limit in force", ("kill",)),
        (inside("limit", "n2", receipt=ReceiptRow("inconclusive")), "", ("kill",)),
    ],
)
def test_a_fault_inside_a_voter_prolongs_failed_elections_only_by_long_waits(explain, fault, ending, causes):
    incident = explain(None, 2.31, [*VOTES_FOR_N3, *elect_n2_later()], KILL, fault)
    assert (incident.phases[1].text, incident.causes) == (f"1 failed election{ending}", causes)
    assert incident.phases[0].causes == ("kill",)


@pytest.mark.parametrize(
    "decoy",
    [
        inside("limit", "n3"),
        inside("fast disk", "n1 n2 n3", 20),
        FaultRecord("mine", 0, None, "it names no node"),
        FaultRecord("compact", 0, None, "it acted", nodes=("n3",), mechanisms=frozenset([Mechanism.MAINTENANCE])),
    ],
    ids=lambda fault: fault.name,
)
@pytest.mark.parametrize("has_hung_disk", [True, False])
def test_a_suspect_is_blamed_only_if_nothing_else_is(explain, decoy, has_hung_disk):
    faults = [decoy, inside("hung", "n3", 10**6, 1000)] if has_hung_disk else [decoy]
    assert explain("n3", 3.0, [], *faults).causes == (faults[-1].name,)


@pytest.mark.parametrize(("pause_ms", "causes"), [(50, ("kill",)), (400, ("kill", "limit"))])
def test_the_short_pauses_of_a_cpu_limit_take_no_quorum(explain, pause_ms, causes):
    pauses = (CutPeriod(at_ms * MS, (at_ms + pause_ms) * MS, frozenset(["n3"])) for at_ms in (1100, 1700))
    incident = explain(None, 2.31, list(elect_n2()), KILL, inside("limit", "n3", cuts=tuple(pauses)))
    assert incident.causes == causes


def test_messages_that_stay_held_are_not_blamed_for_a_later_cut(explain):
    holding = rule("rule r1", 200, 9000, "n3->n1", Mechanism.MESSAGES)
    holds = [hold("n3->n1", RuleEffect.HOLD, 200, 400, kind="MsgHeartbeatResp")]
    response = message("MsgAppResp", "n3", "n1", 2, at_ms=3000)
    incident = explain("n3", 3.0, [response], holding, cut("cut", 1150, 2000, "n1 n3"), holds=holds)
    assert (incident.causes, incident.phases[-1].kind) == (("cut",), "reconnection")


@pytest.mark.parametrize(("asks", "text"), [(True, "until the leader first contacted n3"), (False, "reconnecting")])
def test_a_node_that_reaches_the_leader_is_not_reconnecting(explain, asks, text):
    messages = [message("MsgPreVote", "n3", "n1", 3, at_ms=2100)] if asks else []
    messages += [*lead("n1", ["n2"], 2, 1100, 3200), message("MsgAppResp", "n3", "n1", 2, at_ms=3000)]
    assert explain("n3", 3.0, messages, cut("cut", 1010, 2000, "n1 n3")).phases[-1].text.startswith(text)


def test_a_fault_on_messages_has_only_the_kind_of_its_own_rule():
    known = {"start_ns": 5, "stop_ns": 9, "links": [], "mechanisms": ["messages"]}
    window = {**known, "name": "fault-lose-1", "rule": "MsgApp drop", "hit_links": ["n1->n2"], "hit_kinds": ["MsgApp"]}
    counters = {"rule_windows": [window], "rule_owners": {"fault-lose-1": "fault"}}
    (fault,) = list_faults([{**known, "name": "lose-messages", "did": "lost"}], RunLog(), counters)
    assert fault.kinds == {"MsgApp"}


@pytest.mark.parametrize(
    ("owner", "topology", "name"),
    [("setup", "simple", "--link-loss"), ("setup", "sites.toml", "--topology"), ("user", "simple", "rule loss-1")],
)
def test_a_rule_of_the_topology_has_the_name_of_its_option(owner, topology, name):
    window = {"name": "loss-1", "rule": "all loss 5%", "start_ns": 1, "stop_ns": None, "links": [], "hits": 9}
    counters = {"rule_windows": [window], "rule_owners": {"loss-1": owner}}
    (fault,) = list_faults([], RunLog([RunStarted(config={"topology": topology})]), counters)
    assert (fault.name, fault.label) == ("rule loss-1", name)


@pytest.mark.parametrize(("options", "wait_ms"), [({}, 20), ({"delay": "2.5s"}, 2500), ({"delay": "300ms"}, 300)])
def test_a_slow_disk_has_the_wait_of_its_option(options, wait_ms):
    row = {"name": "slow-disk", "did": "slow", "start_ns": 1, "options": options}
    assert list_faults([row], RunLog(), make_counters())[0].wait_ns == wait_ms * MS


@pytest.mark.parametrize(
    ("node", "call_ms", "causes"),
    [("n3", (1000, 3000), ("defragment",)), ("n3", (200, 400), ()), ("n3", (1000, 1030), ()), ("n2", (1000, 3000), ())],
)
def test_an_operation_acts_from_its_call_to_its_response_on_its_nodes(explain, node, call_ms, causes):
    row = {"name": "defragment", "id": "f1", "did": "done", "start_ns": 200 * MS, "mechanisms": ["maintenance"]}
    start_ns, stop_ns = call_ms[0] * MS, call_ms[1] * MS
    call = OperationCalled(fault="defragment", fault_id="f1", nodes=[node], time_ns=stop_ns, took_ns=stop_ns - start_ns)
    assert explain("n3", 3.0, [], *list_faults([row], RunLog([call]), make_counters())).causes == causes


def test_a_leader_does_not_catch_up(explain):
    refusals = [message("MsgAppResp", "n2", "n1", 2, reject=True, at_ms=at_ms) for at_ms in (1005, 5000)]
    incident = explain(None, 2.9, [*refusals, *elect_n2()], KILL)
    assert [phase.kind for phase in incident.phases[-2:]] == ["election", "unexplained"]


def test_votes_that_split_after_a_heal_are_a_failed_election(explain):
    """Both pre-votes were asked for during the cut, and granted after it."""
    split = []
    for node, rival in (("n2", "n3"), ("n3", "n2")):
        split += [
            message("MsgPreVote", node, rival, 3, index=10, log_term=2, at_ms=1200),
            message("MsgPreVoteResp", rival, node, 3, at_ms=1520),
            message("MsgVote", node, rival, 3, index=10, log_term=2, at_ms=1530),
            message("MsgVoteResp", rival, node, 3, reject=True, at_ms=1540),
        ]
    won = [message("MsgPreVote", "n2", "n3", 4, at_ms=2280), message("MsgVote", "n2", "n3", 4, at_ms=2290)]
    won += [message("MsgVoteResp", "n3", "n2", 4, at_ms=2295), *lead("n2", ["n3"], 4, 2300, 3000)]
    incident = explain(None, 2.31, [*split, *won], KILL, cut("cut", 1010, 1500, "n2 n3"))
    (failed,) = [phase for phase in incident.phases if phase.kind is PhaseKind.FAILED_ELECTIONS]
    assert (failed.start_s, failed.end_s, failed.text) == (1.53, 2.28, "2 failed elections: the votes were split")


@pytest.mark.parametrize(
    ("fault", "text", "causes"),
    [
        (inside("disk", "n3", 600), "the restart, under disk", ("kill", "disk")),
        (inside("disk", "n3", 20), "the restart", ("kill",)),
        (inside("disk", "n4", 600), "the restart", ("kill",)),
    ],
)
def test_a_slow_disk_of_its_node_is_a_cause_of_a_slow_restart(explain, fault, text, causes):
    kill = replace(cut("kill", 1010, 1500, "n3"), mechanisms=frozenset([Mechanism.KILL]))
    messages = [*lead("n1", ["n2"], 2, 1100, 3000), message("MsgHeartbeatResp", "n3", "n1", 2, at_ms=3000)]
    (restart,) = [each for each in explain("n3", 3.0, messages, kill, fault).phases if each.kind is PhaseKind.RESTART]
    assert (restart.text, restart.causes) == (text, causes)


def explain_with_groups(folder, second_group, fault, *, is_sharded):
    """Return the incidents of n2's clients. n3 leads the busiest group throughout."""
    store = MessageStore(folder / "messages.sqlite", {"busiest_group": "1"} if is_sharded else {}, live=False)
    busiest = [message("MsgApp", "n3", "n2", entries=[(2, 1, b"x")]), *lead("n3", ["n1", "n2"], 2, 100, 6000)]
    for group, own in (("1", busiest), ("2", second_group)):
        for sent in own:
            sent.group = group
    for sent in sorted([*busiest, *second_group], key=lambda each: each.time_ns):
        store.add(sent)
    store.finish([], {}, [])

    recording = Recording(database=store.path)
    account = Account(raft=read_raft(recording.messages, None, RunLog()), faults=[fault])
    history = History([*ask("n2", 1010, 2310), *ask("n3")])
    return add_outages(account, recording, history, FACTS).incidents


@pytest.mark.parametrize("is_sharded", [True, False])
def test_an_outage_of_a_sharded_server_is_explained_by_the_group_without_a_leader(tmp_path, is_sharded):
    failover = [*lead("n1", ["n2", "n3"], 2, 100, 1000), *elect_n2()]
    (incident,) = explain_with_groups(tmp_path, failover, KILL, is_sharded=is_sharded)
    assert ("the election timeout (group 2)" in str(incident)) == is_sharded


@pytest.mark.parametrize(("leader", "causes"), [("n1", ("cut",)), ("n3", ())])
def test_a_cut_from_the_leader_of_any_shard_is_a_cause(tmp_path, leader, causes):
    steady = list(lead(leader, sorted({"n1", "n2", "n3"} - {leader}), 2, 100, 6000))
    (incident,) = explain_with_groups(tmp_path, steady, cut("cut", 1010, 2300, "n1 n2"), is_sharded=True)
    assert incident.causes == causes
