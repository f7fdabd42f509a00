"""Finds out which known bugs the server under test has, by running their programs."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from typing import TypeVar

from raftmon.adapters.api_spec import Api
from raftmon.driver.testing.server_features.api_findings import FailureSignature, FindingKind
from raftmon.driver.tools.search.api.causes import FailureCause, KnownFault, cause_of
from raftmon.driver.tools.search.api.rates import FailureTally, RateMeter, is_clearly_rarer
from raftmon.driver.tools.trials.repeats import Repeats

_MAX_PROBES = 3

_Outcome = TypeVar("_Outcome")


@dataclass(slots=True, eq=False)
class BugVariant:
    """One program of a known bug. It ``is_present`` once it has failed on this server."""

    bug: KnownFault
    cause: FailureCause
    probes_left: int
    is_present: bool = False


@dataclass(frozen=True, slots=True)
class Detection:
    """A known bug that its program has shown. ``is_first`` is false if another variant of it was detected earlier."""

    variant: BugVariant
    tally: FailureTally
    control_repeats: Repeats
    is_first: bool = True


class KnownBugs:
    """The bugs of the library, of earlier searches and of this search. Threads may share it."""

    def __init__(self, api: Api, bugs: Iterable[KnownFault]) -> None:
        self._api = api
        self._variants = [
            BugVariant(bug, cause_of(api, bug.program, bug.kind), probes_left=0 if bug.hidden else _MAX_PROBES)
            for bug in bugs
        ]
        self._detected_names: set[str] = set()
        self._probing = threading.Lock()

    def add_finding(self, bug: KnownFault) -> None:
        """Add a new finding of this search, so that it names later findings with its cause."""
        cause = cause_of(self._api, bug.program, bug.kind)
        self._variants.append(BugVariant(bug, cause, probes_left=0, is_present=True))

    def causes_of(self, name: str | None) -> list[FailureCause]:
        """Return the causes of all variants of a bug."""
        return [variant.cause for variant in self._variants if variant.bug.name == name]

    def detect(self, kind: FindingKind, meter: RateMeter, on_detection: Callable[[Detection], None]) -> bool:
        """Run the programs of known bugs that may explain a failure of this kind. Return whether one of them failed.

        Each program is tried only a few times per search, and never again once it has failed.
        """
        with self._probing:
            suspects = [
                variant for variant in self._variants if variant.probes_left and variant.bug.kind.may_share_cause(kind)
            ]
            for variant in suspects:
                variant.probes_left -= 1

            outcomes = _run_in_parallel(lambda variant: _probe(variant, meter), suspects)
            detections = [detection for detection in outcomes if detection is not None]
            for detection in detections:
                variant = detection.variant
                variant.probes_left = 0
                variant.is_present = True
                is_first_variant = variant.bug.name not in self._detected_names
                on_detection(replace(detection, is_first=is_first_variant))
                self._detected_names.add(variant.bug.name)
        return bool(detections)

    def select_present(
        self, is_relevant: Callable[[FailureCause], bool], meter: RateMeter
    ) -> list[tuple[str, FailureCause]]:
        """Return (name, cause) of the relevant bugs that the server has. Those that have not shown yet are run."""
        relevant = [variant for variant in self._variants if is_relevant(variant.cause)]

        def check(variant: BugVariant) -> None:
            if meter.measure(variant.bug.program, FailureSignature(variant.bug.kind)).failures:
                variant.is_present = True

        _run_in_parallel(check, [variant for variant in relevant if not variant.is_present])
        return [(variant.bug.name, variant.cause) for variant in relevant if variant.is_present]


def _probe(variant: BugVariant, meter: RateMeter) -> Detection | None:
    """Run a known bug once. It is detected if it fails with its own kind, and its control clearly fails less often."""
    bug = variant.bug
    signature = FailureSignature(bug.kind)
    tally = meter.measure(bug.program, signature, rounds=1)
    if not any(failure.kind is bug.kind for failure in tally.failures):
        return None

    # The control lacks something that the bug needs. If it fails too, the failure has another cause.
    control = Repeats() if bug.control is None else meter.measure(bug.control, signature, rounds=1).repeats
    if control.of and not is_clearly_rarer(control, tally.repeats):
        return None
    return Detection(variant, tally, control)


def _run_in_parallel(run: Callable[[BugVariant], _Outcome], variants: Sequence[BugVariant]) -> list[_Outcome]:
    with ThreadPoolExecutor(max(1, len(variants))) as threads:
        return list(threads.map(run, variants))
