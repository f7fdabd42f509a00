"""The monitor tells which rules never began or had no effect, and hides raftmon's own set-up from the user's rules."""

import pytest

from raftmon.monitor.message_rules.triggers import TriggerWatch, parse_trigger
from raftmon.monitor.raft.message import MessageHead
from raftmon.monitor.rules.engine import RuleEngine
from raftmon.monitor.rules.guard import UserCodeError
from raftmon.monitor.rules.language import parse_rule, rule_from_item, rule_to_item, ruleset_from_items, write_rule
from raftmon.monitor.rules.rule import RuleSet, Tallies
from raftmon.monitor.rules.scripts import Scripts
from raftmon.monitor.rules.unmet import RuleLedger
from raftmon.setup.topology import Link
from raftmon.testing import replay
from tests.monitor.rules.chains import PACKET

NAMES = ("n1", "n2")
BUSY, IDLE = LINKS = (Link("n1", "n2"), Link("n2", "n1"))
SECOND = 10**9


def find_unmet(*lines, is_setting_up=False):
    """Send one packet from n1 to n2 at second 1, and return the rules that have had no effect at second 2."""
    engine = RuleEngine(LINKS, "seed", 0)
    engine.clock.zero_ns = 0
    engine.clock.is_setting_up = is_setting_up
    engine.load(ruleset_from_items(lines, NAMES), 0)
    if chain := engine.chain(0):
        chain(PACKET, SECOND)
    return RuleLedger().find_unmet(engine.tallies, {}, {BUSY: 1, IDLE: 0}, (), 2 * SECOND)


@pytest.mark.parametrize(
    ("line", "clause"),
    [
        ("n1->n2 port 1 drop", "matched nothing: no packet that reached it met the condition `n1->n2 and port 1`"),
        ("n2->n1 delay 1ms", "matched nothing: no packet passed on its links"),
        ("n2->n1 drop 50%", "matched nothing: no packet passed on its links"),
        ("n1->n2 drop @5s..", "never began: its time (@5s..) did not come"),
        ("n1->n2 drop after 5s", "never began: its time (after 5s) did not come"),
    ],
)
def test_a_rule_that_met_nothing_has_a_reason_unless_it_is_optional(line, clause):
    assert find_unmet(line) == {"r1": clause}
    assert find_unmet(f"{line} optional") == {}


@pytest.mark.parametrize("line", ["n1->n2 drop", "n1->n2 drop 0.001%", "n1->n2 drop every 5", "n2->n1 drop"])
def test_a_match_suffices_and_so_does_a_cut_of_an_idle_link(line):
    assert find_unmet(line) == {}


def test_a_cut_behind_an_accept_rule_was_not_in_force():
    assert "after an accept rule" in find_unmet("n1->n2 accept", "n1->n2 drop")["r2"]


def test_a_waiting_or_withdrawn_rule_never_began():
    ledger = RuleLedger(optional={"t3"}, withdrawn={"t1": "a trigger"})
    unmet = ledger.find_unmet(RuleEngine(LINKS, "seed", 0).tallies, {"t2": "a leader", "t3": "a leader"}, {}, (), 0)
    assert unmet == {"t1": "never began: it waited for a trigger", "t2": "never began: it waited for a leader"}


@pytest.mark.parametrize("line", ["n1->n2 drop 5% optional", "MsgApp replay when leader changes optional"])
def test_optional_is_written_and_read_back(line):
    rule = parse_rule(line)
    assert rule.optional
    assert parse_rule(write_rule(rule)) == rule == rule_from_item(rule_to_item(rule), ())


def test_a_class_is_optional_like_its_file_unless_it_says_otherwise(tmp_path):
    path = tmp_path / "mine.py"
    path.write_text(
        "optional = True\n"
        "class Guard:\n    def packet(self, view): pass\n"
        "class Needed:\n    optional = False\n    def packet(self, view): pass\n"
    )
    assert {rule.name: rule.optional for rule in Scripts([path]).rules()} == {"mine.Guard": True, "mine.Needed": False}


def test_a_file_has_met_something_if_one_of_its_functions_was_called_or_it_killed_a_node(tmp_path):
    path = tmp_path / "mine.py"
    path.write_text("def packet(view): pass\ndef message(view): pass\n")
    tallies = Tallies()
    tallies.load(RuleSet(Scripts([path]).rules()), 0)

    def list_unmet(*effective):
        return list(RuleLedger().find_unmet(tallies, {}, {BUSY: 1}, effective, SECOND))

    assert list_unmet() == ["mine", "mine.message"]
    assert list_unmet("mine") == []
    tallies["mine.message"].packets += 1
    assert list_unmet() == []


def test_the_exception_of_a_hook_ends_a_replay():
    class Mine:
        def packet(self, view):
            return None

        def done(self):
            raise ValueError("too few")

    with pytest.raises(UserCodeError, match="too few"):
        replay(Mine, ['n1->n2 tcp 40000->2380 "hi"'])


def test_a_rule_does_not_see_the_set_up():
    assert list(find_unmet("n1->n2 drop count 1", is_setting_up=True)) == ["r1"]
    assert find_unmet("n1->n2 drop count 1") == {}


@pytest.mark.parametrize("text", ["leader changes", "term > 2"])
def test_a_trigger_waits_for_the_first_election_after_the_set_up(text):
    watch = TriggerWatch()
    armed = watch.arm(parse_trigger(text, NAMES), 0)

    def lead(link, term):
        watch.feed(link, MessageHead("MsgHeartbeat", "", term=term), 0)

    lead(BUSY, 2)
    watch.is_suspended = True
    lead(IDLE, 3)
    watch.is_suspended = False
    lead(IDLE, 3)
    assert not armed.fired
    lead(BUSY, 4)
    assert armed.fired
