"""The row that summarizes a trial. Tables and decisions use only rows, because the runs' folders may be gone."""

from __future__ import annotations

import math
from collections.abc import Iterable, Sequence
from statistics import median, median_high, median_low
from typing import Any

import msgspec
from msgspec.structs import replace

from raftmon.driver.histories.outages import OUTAGE_MS
from raftmon.driver.storage.client_counts import FleetStats
from raftmon.driver.storage.results import Results
from raftmon.driver.storage.valid import Valid
from raftmon.setup.errors import EXIT_INTERNAL, EXIT_USAGE, InputError, RaftmonError

LEGEND = (
    "Figures are medians. A run counts with its longest failover (from a leader's last majority to the next leader's "
    f"first commit) and its longest outage (0 if under {OUTAGE_MS:.0f} ms), which includes the clients' timeouts."
)
"""The legend of tables with ``longest_failover_ms`` and ``outage_ms``."""


class RunRow(msgspec.Struct, frozen=True, kw_only=True):
    """The summary of one run. A value is None if the run ended before it was known.

    The fields are the columns of a ledger and of a sweep's CSV file, so a new one needs a new ``LEDGER_FORMAT``.
    """

    verdict: str
    """*error* if the run did not return a verdict. For a scenario, it is an ``AttemptOutcome``."""
    sentence: str | None = None
    exit_status: int | None = None
    seconds: float | None = None
    ok: int | None = None
    fail: int | None = None
    info: int | None = None
    p50_ms: float | None = None
    p99_ms: float | None = None
    """These five leave out the final reads. At a fixed rate, these latencies count from the planned start."""
    outage_ms: float | None = None
    """The longest time without an answer, or 0 if it is too short for an outage."""
    terms: int | None = None
    """The increase of the term from before the clients' work to after it."""
    disturbed: bool | None = None
    """Whether the verdict is *unknown* because raftmon itself was too slow."""
    path: str | None = None
    outage_at_least: bool | None = None
    """Whether ``outage_ms`` is a lower bound, because an outage had not ended when the clients stopped."""
    history_ok: int | None = None
    call_p50_ms: float | None = None
    call_p99_ms: float | None = None
    """These three are the figures of the run's summary: of the whole history, and from the call."""
    unsent: int | None = None
    """The planned operations that were never sent."""
    longest_failover_ms: float | None = None
    """From a leader's last majority to the next leader's first commit. Also None if the messages show no failover."""
    violations: dict[str, str] = {}
    """The sentence of each checker that said *invalid*, by the checker's name."""
    details: dict[str, Any] = {}
    """What only one command needs to know about the run, as JSON."""

    def columns(self) -> dict[str, Any]:
        """Return the values of ``COLUMNS`` by name, in that order."""
        return {name: getattr(self, name) for name in COLUMNS}

    def to_error(self) -> RaftmonError:
        """Return the error with which a command ends if it cannot go on without this run."""
        error = InputError(self.sentence) if self.exit_status == EXIT_USAGE else RaftmonError(self.sentence)
        error.exit_status = self.exit_status or EXIT_INTERNAL
        return error


JSON_COLUMNS = ("violations", "details")
COLUMNS = tuple(name for name in RunRow.__struct_fields__ if name not in JSON_COLUMNS)
"""The fields of ``RunRow`` that have a single value."""


def summarize_results(results: Results) -> RunRow:
    """Return the row of a run's results. The caller sets ``exit_status``, ``seconds`` and ``path``."""
    # A system without terms reports 0.
    term_before = results.leader_before.term if results.leader_before else 0
    term_after = results.leader_after.term if results.leader_after else 0
    row = RunRow(
        verdict="error" if results.error else results.valid.value,
        sentence=_find_worst_sentence(results),
        history_ok=sum(counts.ok for counts in results.operations.values()) if results.operations else None,
        call_p50_ms=results.latency_ms.get("p50"),
        call_p99_ms=results.latency_ms.get("p99"),
        longest_failover_ms=results.longest_failover_ms,
        terms=term_after - term_before if term_before and term_after else None,
        disturbed=bool(results.monitor.disturbed) and results.valid is Valid.UNKNOWN,
        violations=find_violations(results),
    )

    # A figure that was not measured stays None, and does not become 0.
    if (clients := results.clients) != FleetStats():
        row = replace(row, ok=clients.ok, fail=clients.fail, info=clients.info, unsent=clients.unsent)
        row = replace(row, p50_ms=clients.all_p50_ms, p99_ms=clients.all_p99_ms)
    if results.outages or (results.ended_ns is not None and not results.error):
        outage_ms = max((outage.ms for outage in results.outages), default=0.0)
        row = replace(row, outage_ms=outage_ms, outage_at_least=any(outage.at_least for outage in results.outages))
    return row


def find_violations(results: Results) -> dict[str, str]:
    """Return the sentence of each checker that said *invalid*. The availability checker never does."""
    return {name: row.sentence for name, row in results.checkers.items() if row.valid is Valid.NO}


def _find_worst_sentence(results: Results) -> str:
    """Return the sentence of the first checker with the worst verdict, or else the run's first sentence."""
    for verdict in (Valid.NO, Valid.UNKNOWN):
        for name, row in results.checkers.items():
            if row.valid is verdict and name != "availability":  # that checker only measures
                return row.sentence
    return next(iter(results.sentences), results.error or "")


def choose_median(values: Sequence[float]) -> float:
    """Return the median to show. An outage of 0 is only below the threshold, so 0 is not averaged with a length."""
    return median(values) if median_low(values) else median_high(values)


def find_median_outage(rows: Iterable[RunRow]) -> tuple[float | None, bool]:
    """Return the median of the rows' longest outages, and whether it is only a lower bound."""
    outages = [(row.outage_ms, row.outage_at_least) for row in rows if row.outage_ms is not None]
    if not outages:
        return None, False
    least_ms = median(ms for ms, _ in outages)
    most_ms = median(math.inf if at_least else ms for ms, at_least in outages)
    return least_ms, most_ms > least_ms
