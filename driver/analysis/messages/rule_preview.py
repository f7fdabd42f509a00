"""The dry run of ``raftmon messages --rule`` and ``--rules``: what rules would do to a recording."""

from __future__ import annotations

import sys
from bisect import bisect_left, bisect_right
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from contextlib import redirect_stdout
from operator import itemgetter

from raftmon.driver.analysis.messages.query import PreviewConfig
from raftmon.driver.quantities import counted
from raftmon.driver.storage.monitor_config import list_codecs
from raftmon.driver.storage.recording import Recording
from raftmon.monitor.dry_run.evaluator import DryRun, MessageResult, ReplayResult
from raftmon.monitor.dry_run.recording import RecordedTraffic
from raftmon.monitor.packets.view import PacketView
from raftmon.monitor.rules.guard import UserCodeError
from raftmon.monitor.rules.script_options import parse_rule_options
from raftmon.monitor.rules.scripts import Scripts
from raftmon.monitor.stored_counters import RESIZED_ADVICE
from raftmon.setup.errors import InputError

_SEED = "dry run"


class RulePreview:
    """Evaluates rules on a whole recording. Raises InputError if one is invalid, or raises."""

    def __init__(self, config: PreviewConfig, recording: Recording, note: Callable[[str], None]) -> None:
        self._message_actions: defaultdict[int | None, list[str]] = defaultdict(list)  # by id
        self._packet_actions: defaultdict[tuple[str, str], list[tuple[int, str]]] = defaultdict(list)  # by both ends
        self._hits: defaultdict[str, Counter[str]] = defaultdict(Counter)  # by rule, then "packet" or "message"
        self._unlisted_packets: set[int] = set()  # a rule would act on them, and they carry no message

        codecs = list_codecs(recording.monitor_config, config.codecs)
        self._traffic = RecordedTraffic(recording.messages, recording.capture, codecs)
        zero_ns = recording.zero_ns - self._traffic.start_ns
        self._dry_run = DryRun(self._traffic.links, _SEED, codec=self._traffic.codec, zero_ns=zero_ns)

        try:
            with redirect_stdout(sys.stderr):  # a print() in a rule must not end up inside JSON or CSV
                self._evaluate(config, note)
        except UserCodeError as error:
            raise InputError(str(error)) from error
        self._assign_packet_actions(recording)

    def _evaluate(self, config: PreviewConfig, note: Callable[[str], None]) -> None:
        traffic = self._traffic
        scripts = Scripts(
            config.rule_files,
            names=traffic.names,
            links=traffic.links,
            seed=_SEED,
            options=parse_rule_options(config.rule_options, config.rule_files),
            note=note,
            strict=True,
        )
        self._dry_run.load(config.rules, traffic.names, scripts)

        with_packets = "packet" in self._dry_run.stages
        samples = traffic.read_samples(with_packets=with_packets, with_messages=self._dry_run.needs_messages)
        for result in self._dry_run.evaluate(samples):
            if isinstance(result, MessageResult):
                self._add_message(result)
            else:
                self._add_packet(result)

    def _add_message(self, result: MessageResult) -> None:
        if not result.actions and not result.released:
            return
        self._message_actions[result.sample.id] = result.describe_actions()
        for rule in set(result.rules):
            self._hits[rule]["message"] += 1

    def _add_packet(self, result: ReplayResult) -> None:
        rules = result.verdict.rule
        if not rules:
            return
        for rule in rules.split("+"):
            self._hits[rule]["packet"] += 1

        view = PacketView(result.sample.data)
        number = result.sample.number or 0
        self._unlisted_packets.add(number)
        if view.payload_size:
            ends = (f"{view.source_address}:{view.source_port}", f"{view.target_address}:{view.target_port}")
            self._packet_actions[ends].append(
                (number, f"packet {number}: {result.verdict.comment or 'accept'} ({rules})")
            )

    def _assign_packet_actions(self, recording: Recording) -> None:
        """Add the actions on packets to the messages that these packets carry."""
        if not self._packet_actions:
            return
        rows = recording.messages.execute(
            "SELECT m.id, first_packet, last_packet, source_address, target_address "
            "FROM messages m JOIN channels c ON c.id = m.channel"
        )
        for row in rows:
            actions = self._packet_actions[row["source_address"], row["target_address"]]
            start = bisect_left(actions, row["first_packet"], key=itemgetter(0))
            stop = bisect_right(actions, row["last_packet"], key=itemgetter(0))
            if start < stop:
                self._message_actions[row["id"]] += dict.fromkeys(text for _, text in actions[start:stop])
                self._unlisted_packets.difference_update(number for number, _ in actions[start:stop])

    @property
    def message_ids(self) -> tuple[int, ...]:
        """The ids of the messages on which, or on whose packets, a rule would act."""
        return tuple(filter(None, self._message_actions))

    def get_actions(self, message_id: int) -> list[str]:
        """Return a text for each action that a rule would take on the message or on its packets."""
        return self._message_actions.get(message_id, [])

    def summarize(self) -> Iterator[str]:
        """Yield lines that say how often each rule would act, and what the rules could not see."""
        stats = self._dry_run.get_stats()
        for name in self._dry_run.rule_names:
            counts = stats.get(name)
            if hits := self._hits.get(name):
                ((unit, count),) = hits.items()
                matched = f" of {counts['packets']:,} that matched" if counts else ""
                yield f"rule {name} would act on {counted(count, unit)}{matched}"
            elif counts is None:
                yield f"rule {name} would never become active: its trigger does not fire, or there is no leader"
            else:
                yield f"rule {name} would never act; it matched {counted(counts['packets'], 'time')}"

            if counts and counts.get("resized"):
                yield f"rule {name} {RESIZED_ADVICE}"

        if self._unlisted_packets:
            yield f"not listed: {counted(len(self._unlisted_packets), 'packet')} without a Raft message"
        yield from self._dry_run.get_warnings()
        for description, count in self._traffic.gaps.items():
            yield f"{description}: {count:,}"
