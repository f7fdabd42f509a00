"""Turns the warnings of a test's run into pytest's warnings, each at the line of the test that caused it.

A fault or rule that never began or had no effect is more than a warning: its test is not set up.
"""

from __future__ import annotations

import contextlib
import warnings
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from raftmon.driver.analysis.results.rule_outcomes import describe_idle_rules, select_user_rules
from raftmon.driver.run.faults.base import Effect, Receipt
from raftmon.driver.testing.outcomes import RaftmonWarning
from raftmon.driver.testing.reporting.callers import Place, find_caller, is_own_file
from raftmon.driver.testing.reporting.session_rules import record_rule_outcomes
from raftmon.monitor.queue.kernel_path import hosts_named
from raftmon.monitor.rules.conditions import Links, leaves
from raftmon.monitor.rules.language import rule_from_item, write_rule
from raftmon.monitor.rules.sources import is_python
from raftmon.monitor.stored_counters import RESIZED_ADVICE, Counters
from raftmon.setup.errors import InputError
from raftmon.setup.topology import Topology

_OPTIONAL_ADVICE = ". If the rule need not match, add it with optional=True, or end its line with optional"


class Notice(NamedTuple):
    """A warning. ``sentence`` is as in results.json, and ``place`` is None if no line of the user's has caused it."""

    sentence: str
    place: Place | None = None
    advice: str = ""
    is_unmet: bool = False  # whether a fault or rule never began or had no effect

    def __str__(self) -> str:
        return f"{self.sentence}{self.advice}"


class _WatchedRule(NamedTuple):
    given: object
    place: Place | None


def _advise_client_host(host: str) -> str:
    return f'. The test\'s own connections come from {host} only if they are opened inside `with cluster.on("{host}"):`'


@dataclass(slots=True)
class RunWarnings:
    """Collects the warnings of one cluster, and hands out each of them once.

    ``observing_rules`` are the names of the rules that were called, and need not act. ``session_rules`` are the lines
    and the paths of files from the command line, which need not match in this cluster. ``sentences`` are all warnings
    so far.
    """

    observing_rules: set[str] = field(default_factory=set)
    session_rules: set[str] = field(default_factory=set)
    sentences: list[str] = field(default_factory=list)
    _rules: dict[str, _WatchedRule] = field(default_factory=dict)
    _new: list[Notice] = field(default_factory=list)
    _reported_rules: set[str] = field(default_factory=set)  # the names of those that were reported as idle
    _known_sentences: set[str] = field(default_factory=set)
    _earlier_packets: Counter[str] = field(default_factory=Counter)  # by link, of earlier tests on a shared cluster

    def add(self, notice: Notice) -> None:
        """Add a warning."""
        self._new.append(notice)
        self.sentences.append(notice.sentence)
        self._known_sentences.add(notice.sentence)

    def watch_rule(self, name: str, rule: object, *, is_initial: bool = False) -> None:
        """Remember a rule as it was given, and the line that adds it."""
        self._rules[name] = _WatchedRule(rule, None if is_initial else find_caller())

    def check_fault(self, name: str, effect: Effect, receipt: Receipt, place: Place | None, hosts: Topology) -> None:
        """Add a warning unless the receipt confirms that a fault has acted."""
        if receipt.verdict != "confirmed":
            clients = [host.name for host in hosts.clients if effect.links and host.name in effect.nodes]
            advice = _advise_client_host(clients[0]) if clients else ""
            outcome = "is not confirmed" if receipt.verdict == "mismatch" else "showed no effect"
            # On nodes, a mismatch may be the test's own doing, as when it kills a node that a fault has paused.
            is_unmet = receipt.met_nothing or (receipt.verdict == "mismatch" and bool(effect.links))
            self.add(Notice(f"the fault {name} {outcome}: {receipt.sentence}", place, advice, is_unmet=is_unmet))

    def check_rules(self, counters: Counters, hosts: Topology, *, is_final: bool) -> None:
        """Add a warning for each rule that never acted, or that has damaged a TCP stream.

        Unless ``is_final``, a rule that is in force may still act.
        """
        link_packets = Counter[str](counters.links)
        active_links = +link_packets if is_final else link_packets - self._earlier_packets
        active_hosts = {host for link in active_links for host in link.split("->")}
        self._earlier_packets = link_packets

        unmet = counters.rules_unmet
        of_session = self._report_session_rules(counters)
        for name, sentence in describe_idle_rules(counters).items():
            is_waiting = name in counters.rules_waiting
            is_over = is_final or (not is_waiting and (name not in counters.rules or counters.rules[name].removed))
            if name in self.observing_rules or name in self._reported_rules or name in of_session:
                self._known_sentences.add(sentence)  # its words change with the monitor's load
            elif is_over:
                self._reported_rules.add(name)
                given, place = self._rules.get(name, (None, None))
                advice = _explain_rule(given, hosts, active_hosts) + (_OPTIONAL_ADVICE if name in unmet else "")
                self.add(Notice(sentence, place, advice, is_unmet=name in unmet))

        for name, counts in select_user_rules(counters).items():
            sentence = f"rule {name} {RESIZED_ADVICE}"
            if counts.resized and sentence not in self._known_sentences:
                _, place = self._rules.get(name, (None, None))
                self.add(Notice(sentence, place))

    def _report_session_rules(self, counters: Counters) -> set[str]:
        """Tell the session whether the rules of its command line have met anything here, and return their names."""
        given = {name: text for name, text in counters.rules_given.items() if text in self.session_rules}
        outcomes: dict[str, str] = {}
        for name, text in given.items():
            label = name if is_python(text) else text  # a file may have several rules, and a line two names
            outcomes[label] = outcomes.get(label) or counters.rules_unmet.get(name, "")
        record_rule_outcomes(outcomes)
        return set(given)

    def add_missing(self, sentences: Iterable[str]) -> None:
        """Add those of a run's warnings that are not known yet."""
        for sentence in sentences:
            if sentence not in self._known_sentences:
                self.add(Notice(sentence))

    def take(self) -> list[Notice]:
        """Return the warnings since the last call. One that a loop has repeated is returned once."""
        notices, self._new = self._new, []
        return list(dict.fromkeys(notices))


def _explain_rule(given: Any, hosts: Topology, active_hosts: set[str]) -> str:
    """Return the text of a rule that never acted, and what a rule needs to reach a client if it may be meant to."""
    with contextlib.suppress(InputError):
        if isinstance(given, str | Mapping):
            item = given if isinstance(given, str) else dict(given)
            is_script = isinstance(item, dict) and item.get("script")
            if isinstance(item, dict) and is_script:
                item = f"{item['match']} accept"
            rule = rule_from_item(item, [host.name for host in hosts.hosts()])
            text = "" if is_script else f" ({write_rule(rule)})"
            if named := hosts_named(rule.match, {host.name: host.address for host in hosts.clients}):
                return text if named & active_hosts else text + _advise_client_host(min(named))

            has_link = any(isinstance(leaf, Links) and leaf.sources and leaf.targets for leaf in leaves(rule.match))
            if rule.stage == "message" or has_link or not hosts.clients:
                return text
            return f"{text}. To reach a client, a rule must name its host, as in n1->c1{_advise_client_host('c1')}"
    return ""


def issue_warnings(notices: Iterable[Notice], test: Place, *, requires_acts: bool) -> Iterator[str]:
    """Issue the warnings, by default at the ``test``, and yield those that are errors.

    A filter such as ``-W error`` makes a warning an error, and so does ``requires_acts`` if something had no effect.
    """
    for notice in notices:
        place = notice.place or test
        if is_own_file(place.file):
            continue  # a shipped test checks the effect of its own faults
        if notice.is_unmet and requires_acts:
            yield f"{place}: {notice}"
            continue
        try:
            warnings.warn_explicit(str(notice), RaftmonWarning, place.file, place.line)
        except RaftmonWarning:
            yield f"{place}: RaftmonWarning: {notice}"
