"""On a real etcd, the witness finds no mismatch, and it finds each error that is planted in one of the accounts."""

import copy
import json
import pickle
import re
from dataclasses import asdict, replace
from pathlib import Path

import pytest

from tests.mutants.etcd_build import build_etcd
from tests.support.retries import attempts
from tests.witness.log_checks import check_log
from tests.witness.messages import REWRITTEN_VALUE, Condition, Header, Links, S
from tests.witness.mismatches import TIMING_FLAWS, Flaw
from tests.witness.node_logs import NodeLogs, StreamEnd
from tests.witness.pairing import Pairing
from tests.witness.plans import Plan, draw_plan
from tests.witness.play import play
from tests.witness.recording import Recording
from tests.witness.rule_checks import check_rules
from tests.witness.rules import ForgeRule, Given, MessageRule, PacketRule
from tests.witness.windows import TRIGGER_EVENT

SEEDS = (39, 49, 57)  # attached, with packet rules in Python; a trigger, loss and a partition; votes
APPENDS = Condition("MsgApp", above=("entries", 0))
HEARTBEATS = Condition("MsgHeartbeat")
EVERY_ACTION = Plan(
    seconds=4,
    rules=(
        MessageRule(name="drop", condition=APPENDS, action="drop", every=7),
        MessageRule(name="delay", condition=Condition("MsgReadIndexResp"), action="delay", delay_ms=30),
        MessageRule(name="hold", condition=Condition("MsgAppResp"), action="hold", given=Given.SOCKET, every=5),
        MessageRule(
            name="duplicate",
            condition=Condition("MsgHeartbeatResp"),
            action="duplicate",
            copies=2,
            given=Given.TRIGGER,
            trigger=APPENDS,
        ),
        MessageRule(
            name="rewrite",
            condition=Condition("MsgApp", key="k1"),
            action="rewrite",
            change=("value", REWRITTEN_VALUE),
            given=Given.PYTHON,
        ),
        MessageRule(
            name="replay", condition=Condition("MsgReadIndex"), action="replay", given=Given.SOCKET, trigger=HEARTBEATS
        ),
        ForgeRule(name="forge", source="n1", target="n2", header=Header("MsgVoteResp", term=1, index=777)),
    ),
)


class Accounts:
    """A plan and both accounts of its run, with ways to falsify them. A rule of EVERY_ACTION has its action's name."""

    def __init__(self, plan, folder):
        play(plan, build_etcd(), folder)
        self.plan = plan
        self.nodes = NodeLogs(folder / "nodes")
        self.recording = Recording(folder)

    def compare(self):
        run = Pairing(self.plan, self.nodes, self.recording)
        return [*check_log(run), *check_rules(run)]

    def list_untimed_mismatches(self):
        return [str(mismatch) for mismatch in self.compare() if mismatch.flaw not in TIMING_FLAWS]

    def find(self, action=None):
        """Return the first message with this action, or else the first write of a client in a stream."""
        run = Pairing(self.plan, self.nodes, self.recording)
        for message in run.messages + run.forged:
            is_write = message.row and message.row.puts and message.received and message.sent.route.is_stream
            if message.action == action and (action or is_write):
                return message
        return None

    def change_row(self, of_action=None, **fields):
        vars(self.find(of_action).row).update(fields)

    def change_rule(self, name, **fields):
        rules = tuple(replace(rule, **fields) if rule.name == name else rule for rule in self.plan.rules)
        self.plan = replace(self.plan, rules=rules)

    def add_rule(self, rule):
        self.plan = replace(self.plan, rules=(*self.plan.rules, rule))

    def end_stream(self, error):
        self.nodes.stream_ends.append(StreamEnd(self.recording.zero_ns + S, self.find().sent.route, error))

    def reverse_deliveries(self):
        posts = [each for each in self.nodes.received if not each.route.is_stream]
        posts = [post for post in posts if post.content.header.kind == "MsgAppResp"]
        for post, mirrored in zip(posts, reversed(posts), strict=True):
            self.nodes.received[self.nodes.received.index(post)] = replace(mirrored, time_ns=post.time_ns)

    def delay_receptions(self):
        """Let a node that is never starved get everything a minute later."""
        self.nodes.stalls.clear()
        self.nodes.received = [replace(each, time_ns=each.time_ns + 60 * S) for each in self.nodes.received]


PLANTED_ERRORS = {
    "a missing row": (Flaw.MISSING_ROW, lambda run: run.recording.rows.remove(run.find().row)),
    "a repeated row": (Flaw.STRAY_ROW, lambda run: run.recording.rows.append(copy.copy(run.find().row))),
    "a wrong term": (Flaw.STRAY_ROW, lambda run: run.change_row(header=replace(run.find().row.header, term=99))),
    "a wrong value": (Flaw.STRAY_ROW, lambda run: run.change_row(puts=[("k1", "other")])),
    "a wrong sender": (Flaw.STRAY_ROW, lambda run: run.change_row(source=run.find().sent.route.target)),
    "a hidden drop": (Flaw.NOT_RECEIVED, lambda run: run.change_row("drop", action=None, arrival=None)),
    "a drop that arrived": (Flaw.NOT_RECEIVED, lambda run: run.change_row("drop", arrival="late")),
    "an invented drop": (Flaw.STRAY_RECEPTION, lambda run: run.change_row(action="drop", arrival="lost")),
    "an invented loss": (Flaw.NOT_LOST, lambda run: run.change_row(arrival="lost")),
    "a hidden delivery": (Flaw.NOT_LOST, lambda run: run.change_row("delay", arrival="unknown")),
    "a wrong delivery time": (Flaw.WRONG_TIME, lambda run: run.change_row("delay", arrival_ns=-60 * S)),
    "hidden copies": (Flaw.STRAY_RECEPTION, lambda run: run.change_row("duplicate", copies_ns=[])),
    "an invented copy": (Flaw.NOT_RECEIVED, lambda run: run.change_row(copies_ns=[0])),
    "a hidden rewrite": (Flaw.STRAY_RECEPTION, lambda run: run.change_row("rewrite", action=None)),
    "a hidden forgery": (Flaw.STRAY_RECEPTION, lambda run: run.recording.rows.remove(run.find("forge").row)),
    "a forgery for another node": (Flaw.NEEDLESS_ACTION, lambda run: run.change_rule("forge", target="n3")),
    "an action on another link": (
        Flaw.NEEDLESS_ACTION,
        lambda run: run.change_rule("drop", condition=replace(APPENDS, links=Links(targets=("n9",)))),
    ),
    "an action after its window": (Flaw.NEEDLESS_ACTION, lambda run: run.change_rule("drop", window_s=(-9, -8))),
    "an action before its window": (Flaw.NEEDLESS_ACTION, lambda run: run.change_rule("drop", window_s=(98, 99))),
    "a message that escaped": (Flaw.MISSING_ACTION, lambda run: run.change_rule("drop", every=1)),
    "a wrong frequency": (Flaw.WRONG_COUNT, lambda run: run.change_rule("drop", every=3)),
    "a wrong count": (Flaw.WRONG_COUNT, lambda run: run.recording.counts["delay"].update(packets=0, hits=0)),
    "a short delay": (Flaw.TOO_EARLY, lambda run: run.change_rule("delay", delay_ms=60_000)),
    "a long delay": (Flaw.TOO_LATE, Accounts.delay_receptions),
    "a copy too many": (Flaw.WRONG_COPIES, lambda run: run.change_rule("duplicate", copies=1)),
    "a replay without its trigger": (
        Flaw.TOO_EARLY,
        lambda run: run.change_rule("replay", trigger=Condition("MsgSnap")),
    ),
    "an early trigger": (Flaw.WRONG_TRIGGER, lambda run: run.recording.event_times_ns.update({TRIGGER_EVENT: 0})),
    "a release in reverse": (Flaw.OUT_OF_ORDER, Accounts.reverse_deliveries),
    "a leaky cut": (Flaw.TOO_EARLY, lambda run: run.add_rule(PacketRule(name="cut", action="drop"))),
    "an empty dry run": (Flaw.WRONG_DRY_RUN, lambda run: run.recording.dry_run.clear()),
    "damaged bytes": (Flaw.DAMAGED_STREAM, lambda run: run.end_stream("invalid byte in chunk length")),
    "a reset": (Flaw.BROKEN_STREAM, lambda run: run.end_stream("connection reset by peer")),
    "a standstill": (Flaw.STALLED_STREAM, Accounts.delay_receptions),
}


@pytest.fixture(scope="module")
def accounts(tmp_path_factory):
    for _ in attempts(4, "a starved cluster sent too few messages for a rule"):
        run = Accounts(EVERY_ACTION, tmp_path_factory.mktemp("witness"))
        actions = [row.action for row in run.recording.rows]
        if all(rule.name in actions for rule in EVERY_ACTION.rules) and actions.count("hold") >= 15:
            break
    return run


@pytest.mark.servers
@pytest.mark.sandbox
class TestOnEtcd:
    def test_every_action_is_logged_as_the_nodes_saw_it(self, accounts):
        assert accounts.list_untimed_mismatches() == []

    @pytest.mark.parametrize("error", PLANTED_ERRORS)
    def test_a_planted_error_is_found(self, accounts, error):
        flaw, plant = PLANTED_ERRORS[error]
        falsified = pickle.loads(pickle.dumps(accounts))
        plant(falsified)
        assert flaw in {mismatch.flaw for mismatch in falsified.compare()}

    @pytest.mark.parametrize("seed", SEEDS)
    def test_a_drawn_run_has_no_mismatch(self, seed, tmp_path):
        assert Accounts(draw_plan(seed), tmp_path).list_untimed_mismatches() == []


def test_two_streams_that_were_dialled_from_one_port_stay_apart(tmp_path):
    forwarded = {**asdict(Header("MsgProp")), "entries": [], "from": "id-n1", "to": "id-n2"}
    forwarded |= {"channel": "message", "connection": "10.78.2.2:36176"}
    logs = {
        "n1": [{**forwarded, "event": "send"}],
        "n2": [{**forwarded, "event": "receive", "peer": peer} for peer in ("id-n1", "id-n3")],
        "n3": [{**forwarded, "event": "send"}],
    }
    for node, lines in logs.items():
        start = {"event": "start", "id": f"id-{node}"}
        text = "".join(json.dumps({**line, "time_ns": S}) + "\n" for line in [start, *lines])
        (tmp_path / f"{node}.jsonl").write_text(text)

    nodes = NodeLogs(tmp_path)

    routes = {sent.node: sent.route for sent in nodes.sent}
    assert routes["n1"] != routes["n3"]
    assert [reception.route for reception in nodes.received] == [routes["n1"], routes["n3"]]


def test_the_witness_shares_no_code_with_what_it_checks():
    sources = "".join(path.read_text() for path in Path(__file__).parent.glob("*.py"))
    assert set(re.findall(r"^ *(?:from|import) raftmon\.?(\w*)", sources, re.MULTILINE)) == {"setup"}
