"""Proposes lines for a TOML file. A line is proposed only if the file then reads all recorded responses rightly."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace

from raftmon.adapters.described import patterns
from raftmon.adapters.described.client import ClientProtocol
from raftmon.adapters.described.probes import Meaning, Probe, ProbeLog, Question, list_texts

_MIN_SAMPLES = 2


class Draft:
    """A file with the lines that have been proposed so far. ``values`` are the keys of the real file.

    Each method returns one piece of advice. If no pattern is safe, it says what the user has to look for.
    """

    def __init__(self, protocol: ClientProtocol, values: Mapping[str, object], log: ProbeLog) -> None:
        self._protocol = protocol
        self._values = values
        self._log = log
        self._successes = log.list_successes()

    def propose_failed(self, writes: Sequence[Probe]) -> str:
        """Advise on these refusals of writes, which count as successes, as those of compare-and-sets may."""
        log = self._log
        swaps = [probe for probe in log.select(Question.CAS, Meaning.NO_ERROR) if probe.node == writes[0].node]
        refusals = [*writes, *(probe for probe in swaps if probe.time_s >= writes[0].time_s)]

        served = list_texts([*self._successes, *log.select_by_form(log.list_absent())])
        candidates = list(patterns.find_patterns(list_texts(refusals), served))
        if "failed" not in self._values:
            # The default pattern stays, or the errors that it matches would acknowledge.
            candidates = [f"{self._protocol.patterns['failed'].pattern}|{pattern}" for pattern in candidates]
            if other_status := log.match_other_status(log.find_status_name(refusals)):
                candidates.insert(0, other_status)
        line = self._choose(Meaning.FAILED, candidates, refusals)
        return line or "set failed to a pattern that also matches the followers' responses"

    def propose_missing(self) -> str:
        """Advise on the responses to reads of missing keys, which match no pattern."""
        absent = self._log.select_by_form(self._log.list_absent())
        if line := self._propose_outcome(Meaning.MISSING, absent, self._log.list_values()):
            is_vague = patterns.VAGUE_FAILURE.search(absent[0].response.text)
            return f"{line}, unless a read that fails gets this response too" if is_vague else line

        for probe in self._log.probes:
            if probe.request is Question.GET and not self._may_be_missing(probe) and probe.resembles(absent):
                return (
                    f"no pattern for missing is safe, because {probe.node} also answered a read of a stored key with "
                    f"{probe.to_row().text!r}. Either the server's refusals look like a missing key, or its reads are "
                    'stale, which the file can allow with reads = "local"'
                )
        return "set missing to a pattern that matches only this response"

    def propose_mismatch(self) -> str:
        """Advise on the responses to compare-and-sets with a wrong expected value, which count as successes."""
        usual = self._log.select_by_form(self._log.select(Question.CAS_MISMATCH, Meaning.NO_ERROR))
        line = self._propose_outcome(Meaning.MISMATCH, usual, self._log.list_swaps())
        return line or "set mismatch to a pattern that matches only this response"

    def _propose_outcome(self, meaning: Meaning, wanted: Sequence[Probe], successes: Sequence[Probe]) -> str:
        """Return the line for a pattern that makes an outcome certain, and so must match no failure, if any."""
        if len(wanted) < _MIN_SAMPLES:
            return ""
        unserved = [
            probe
            for probe in self._log.probes
            if probe.classify(self._protocol) in (Meaning.FAILED, Meaning.UNMATCHED) and not probe.resembles(wanted)
        ]
        candidates = patterns.find_outcome_patterns(list_texts(wanted), list_texts(successes), list_texts(unserved))
        return self._choose(meaning, candidates, wanted)

    def _choose(self, meaning: Meaning, candidates: Iterable[str], wanted: Sequence[Probe]) -> str:
        """Adopt the first pattern that gives the ``wanted`` responses this meaning, and harms no other response.

        Return its line, or an empty text. If the file has the key, its pattern stays as an alternative.
        """
        key = meaning.value
        present = self._values.get(key)
        for candidate in candidates:
            pattern = f"{present}|{candidate}" if present else candidate
            compiled = {**self._protocol.patterns, key: re.compile(pattern, re.DOTALL)}
            proposed = replace(self._protocol, patterns=compiled)
            has_effect = all(probe.classify(proposed) is meaning for probe in wanted)
            if has_effect and all(self._is_harmless(probe, proposed, wanted) for probe in self._log.probes):
                self._protocol = proposed
                return f"{'change the line to' if key in self._values else 'add'} {patterns.format_line(key, pattern)}"
        return ""

    def _is_harmless(self, probe: Probe, proposed: ClientProtocol, wanted: Sequence[Probe]) -> bool:
        """Whether a response keeps its meaning, or gets one that agrees with what is known of its request."""
        meaning = probe.classify(proposed)
        if meaning is probe.classify(self._protocol):
            return True
        if meaning is Meaning.MISSING:
            return self._may_be_missing(probe) and probe.resembles(wanted)
        if meaning is Meaning.MISMATCH:
            return (probe.request is Question.CAS_MISMATCH or not probe.has_value) and probe.resembles(wanted)
        if meaning in (Meaning.FAILED, Meaning.UNMATCHED):
            return probe not in self._successes
        return False

    def _may_be_missing(self, read: Probe) -> bool:
        # A key is read only after its write was acknowledged, but that write may be found in the log later.
        has_value = read.has_value or read.key in self._log.stored_keys
        return not has_value or self._protocol.has_local_reads
