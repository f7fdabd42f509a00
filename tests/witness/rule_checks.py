"""Checks that the actions in the log are those of the rules, and that each had its effect at the receiver."""

from __future__ import annotations

import itertools
import math
from collections import Counter
from collections.abc import Iterator
from statistics import median

from tests.witness.log_checks import may_be_interrupted
from tests.witness.messages import MS, NEVER
from tests.witness.mismatches import LATE_NS, MEDIAN_ERROR_NS, STALL_NS, Flaw, Mismatch
from tests.witness.pairing import Message, Pairing
from tests.witness.rules import ForgeRule, Given, MessageRule, PacketRule
from tests.witness.windows import TRIGGER_EVENT, find_window, list_causes

_REPLAYED_MESSAGES = 100
_IMPLAUSIBLE_DEVIATIONS = 5


def check_rules(run: Pairing) -> Iterator[Mismatch]:
    checkers = [_RuleChecker(run, rule) for rule in run.plan.select(MessageRule)]
    for checker in checkers:
        yield from checker.check()

    explained = {message for checker in checkers for message in checker.hits}
    for message in run.messages:
        if (message.action or message.copies) and message not in explained:
            yield Mismatch(Flaw.NEEDLESS_ACTION, message)

    yield from _check_dry_run(run, [each for each in checkers if each.rule.given in (Given.FLAG, Given.PYTHON)])
    yield from _check_forged(run)
    for rule in run.plan.select(PacketRule):
        yield from _check_packet_rule(run, rule)


class _RuleChecker:
    """A rule may have matched the ``possible`` messages, and has matched the ``certain`` ones. It acted on ``hits``."""

    def __init__(self, run: Pairing, rule: MessageRule) -> None:
        self.rule = rule
        self._run = run
        self._window = find_window(run, rule)
        matching = [message for message in run.messages if rule.condition.matches(message.sent)]
        watched = set(run.list_watched())
        self.possible = list(filter(self._window.may_cover, matching))
        self.certain = [message for message in matching if message in watched and self._window.must_cover(message)]
        self.hits = [message for message in self.possible if message.action == rule.action]

    def list_due(self) -> list[Message]:
        """Return the messages on which this rule had to act, unless another one came first."""
        rule = self.rule
        if not rule.takes_all:
            return []
        if rule.change is None:
            return self.certain
        return [message for message in self.certain if rule.rewrite(message.sent.content) != message.sent.content]

    def check(self) -> Iterator[Mismatch]:
        for message in self.list_due():
            if message.action is None:
                yield Mismatch(Flaw.MISSING_ACTION, message, self.rule.name)
        most_copies = 1 if self.rule.action == "replay" else self.rule.copies
        for message in self.hits:
            if len(message.copies) > most_copies:
                yield Mismatch(Flaw.WRONG_COPIES, message)

        match self.rule.action:
            case "delay":
                yield from self._check_delay()
            case "hold":
                yield from self._check_hold()
            case "duplicate":
                yield from self._check_duplicate()
            case "replay":
                yield from self._check_replay()
        if self.rule.given is Given.TRIGGER:
            yield from self._check_trigger()
        yield from self._check_counts()

    def _check_delivery(self, message: Message, arrived_ns: int, earliest_ns: int, due_ns: int) -> Iterator[Mismatch]:
        run = self._run
        if arrived_ns < min(earliest_ns, run.work_end_ns):
            yield Mismatch(Flaw.TOO_EARLY, message, self.rule.name)
        if may_be_interrupted(run, due_ns + LATE_NS):
            return
        if run.nodes.measure_running_ns(due_ns, min(arrived_ns, run.end_ns)) > LATE_NS:
            yield Mismatch(Flaw.TOO_LATE, message, self.rule.name)

    def _check_delay(self) -> Iterator[Mismatch]:
        run = self._run
        delay_ns = self.rule.delay_ms * MS
        is_alone = not run.plan.select(PacketRule) and not run.plan.fault  # else its packet may be late already
        excesses_ns = []
        for message in self.hits:
            due_ns = (message.row.time_ns if is_alone else message.passed_ns) + delay_ns
            yield from self._check_delivery(message, message.received_ns, message.sent.time_ns + delay_ns, due_ns)
            if is_alone and message.received is not None:
                excesses_ns.append(run.nodes.measure_running_ns(due_ns, message.received_ns))
        if len(excesses_ns) >= 10 and median(excesses_ns) > MEDIAN_ERROR_NS:
            yield Mismatch(Flaw.TOO_LATE, self.rule.name, f"by a median of {median(excesses_ns) / MS:.0f} ms")

    def _check_hold(self) -> Iterator[Mismatch]:
        release_ns, _ = self._run.recording.find_change_ns("release", self.rule.name)
        for rank, message in enumerate(sorted(self.hits, key=lambda message: message.received_ns)):
            earliest_ns = self._window.earliest_stop_ns
            if rank < self.rule.releases:
                earliest_ns = min(earliest_ns, release_ns)
            yield from self._check_delivery(message, message.received_ns, earliest_ns, self._window.latest_stop_ns)

        # The order of equal messages cannot be seen.
        equals = Counter(message.identity for message in self.hits)
        distinct = [message for message in self.hits if message.received and equals[message.identity] == 1]
        for before, after in itertools.pairwise(sorted(distinct, key=lambda message: message.sent.route)):
            route = before.sent.route
            if route.is_stream and route == after.sent.route and after.received_ns < before.received_ns:
                yield Mismatch(Flaw.OUT_OF_ORDER, after)

    def _check_duplicate(self) -> Iterator[Mismatch]:
        for message in self.hits:
            complete_ns = message.copies[-1].time_ns if len(message.copies) >= self.rule.copies else NEVER
            yield from self._check_delivery(message, complete_ns, 0, message.passed_ns)

    def _check_replay(self) -> Iterator[Mismatch]:
        """A remembered message comes again after the next message that fires the trigger."""
        causes = list_causes(self._run, self.rule)
        for position, message in enumerate(self.hits):
            possible_ns = [cause.sent.time_ns for cause in causes if cause.passed_ns > message.sent.time_ns]
            later_causes = (cause for cause in causes if cause.sent.time_ns > message.passed_ns)
            due_ns = min((cause.passed_ns for cause in later_causes if self._window.must_cover(cause)), default=NEVER)
            if any(newer.sent.time_ns < due_ns for newer in self.hits[position + _REPLAYED_MESSAGES // 2 :]):
                due_ns = NEVER  # it may have been displaced
            arrived_ns = message.copies[0].time_ns if message.copies else NEVER
            yield from self._check_delivery(message, arrived_ns, min(possible_ns, default=NEVER), due_ns)

    def _check_trigger(self) -> Iterator[Mismatch]:
        run = self._run
        fired_ns = run.recording.find_event_ns(TRIGGER_EVENT)
        if fired_ns < self._window.earliest_start_ns:
            yield Mismatch(Flaw.WRONG_TRIGGER, self.rule.name, "fired too early")

        _, armed_ns = run.recording.find_change_ns("add", self.rule.name)
        causes = [cause for cause in list_causes(run, self.rule) if cause.sent.time_ns > armed_ns]
        due_ns = min((cause.passed_ns for cause in causes), default=NEVER)
        if run.nodes.measure_running_ns(due_ns, min(fired_ns, run.work_end_ns)) > STALL_NS:
            yield Mismatch(Flaw.WRONG_TRIGGER, self.rule.name, "did not fire")

    def _check_counts(self) -> Iterator[Mismatch]:
        rule = self.rule
        counts = self._run.recording.counts.get(rule.name, {"packets": 0, "hits": 0})
        matched, acted = counts["packets"], counts["hits"]
        least = sum(message.action in (None, rule.action) for message in self.certain)
        if not least <= matched <= len(self.possible):
            yield Mismatch(Flaw.WRONG_COUNT, rule.name, f"matched {matched}, not {least} to {len(self.possible)}")

        # A rule decides at a message's header, and the rest may never have been sent.
        unlogged = sum(message.row is None for message in self.possible)
        if not len(self.hits) <= acted <= len(self.hits) + unlogged:
            yield Mismatch(Flaw.WRONG_COUNT, rule.name, f"acted on {acted}, and the log has {len(self.hits)}")

        share = rule.percent / 100
        expected = min(matched // rule.every * share, rule.count or matched)
        tolerance = _IMPLAUSIBLE_DEVIATIONS * math.sqrt(matched * share * (1 - share))
        if rule.change is None and abs(acted - expected) > tolerance:  # a rewrite counts only if it changes something
            yield Mismatch(Flaw.WRONG_COUNT, rule.name, f"acted on {acted} of {matched}")


def _check_dry_run(run: Pairing, checkers: list[_RuleChecker]) -> Iterator[Mismatch]:
    possible = {message for checker in checkers for message in checker.possible}
    due = {message for checker in checkers for message in checker.list_due()}
    for message in run.messages:
        if message.row is None or message.sent.time_ns > run.work_end_ns:
            continue
        is_selected = message.row.id in run.recording.dry_run
        if (is_selected and message not in possible) or (not is_selected and message in due):
            yield Mismatch(Flaw.WRONG_DRY_RUN, message)


def _check_forged(run: Pairing) -> Iterator[Mismatch]:
    unexplained = {}
    for message in run.forged:
        sent = message.sent
        if unexplained.setdefault((sent.node, sent.route.target, sent.content.header), message) is not message:
            yield Mismatch(Flaw.WRONG_COPIES, message)

    for rule in run.plan.select(ForgeRule):
        message = unexplained.pop((rule.source, rule.target, rule.header), None)
        if message is None:
            yield Mismatch(Flaw.MISSING_ACTION, rule.write_line())
        elif message.received_ns < find_window(run, rule).earliest_start_ns:
            yield Mismatch(Flaw.TOO_EARLY, message, rule.name)
    for message in unexplained.values():
        yield Mismatch(Flaw.NEEDLESS_ACTION, message)


def _check_packet_rule(run: Pairing, rule: PacketRule) -> Iterator[Mismatch]:
    """No message crosses a cut or escapes a delay, also if a message rule has the monitor deliver it."""
    window = find_window(run, rule)
    # A function's Verdict skips the later packet rules, and only rules in Python come after it.
    if rule.given is Given.PYTHON and any("Verdict" in other.action for other in run.plan.select(PacketRule)):
        return
    for message in run.messages:
        sent = message.sent
        if not rule.links.carry(sent) or sent.time_ns < window.latest_start_ns:
            continue
        if message.received_ns > window.earliest_stop_ns:
            continue
        is_hurried = message.action != "hold" and message.received_ns < sent.time_ns + rule.least_delay_ms * MS
        if rule.is_cut or (rule.least_delay_ms and is_hurried):
            yield Mismatch(Flaw.TOO_EARLY, message, rule.name)
