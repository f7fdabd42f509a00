"""The clients' operations as people read them. The terminal and the pages share these words and counts.

A history counts a refused compare-and-set as *fail*, although the server has answered it. People are shown it as
*refused* or *answered*, so that *failed* has one meaning everywhere.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from raftmon.driver.histories.functions import READS, STORING
from raftmon.driver.quantities import count_outcomes
from raftmon.driver.storage.results import Results

_QUANTILES = ("p50", "p99", "max")
OPERATION_COLUMNS = ("ok", "refused", "failed", "unknown", *_QUANTILES)
_ONLY_READING = READS | {"read-at", "read-local", "list", "watch", "observe"}
_BACKLOG_MS = 100.0
"""If the latency from the scheduled start exceeds that from the call by this much, both are shown."""


def milliseconds(value: float | None) -> str:
    """Format a duration given in ms: ``3.1 ms``, ``2.5 s``, or ``–`` for None."""
    if value is None:
        return "–"
    return f"{value:.1f} ms" if value < 1000 else f"{value / 1000:.1f} s"


def format_quantiles(times_ms: Mapping[str, float]) -> str:
    """Return ``p50 3.1 ms, p99 2.5 s``."""
    return f"p50 {milliseconds(times_ms['p50'])}, p99 {milliseconds(times_ms['p99'])}"


def list_operation_rows(results: Results) -> Iterator[Sequence[str]]:
    """Yield the name of each function, followed by its ``OPERATION_COLUMNS``."""
    for f, row in results.operations.items():
        latencies = map(row.latency_ms.get, _QUANTILES)
        counts = (row.ok, row.lost_races, row.fail - row.lost_races, row.info)
        yield f, *(f"{count:,}" for count in counts), *map(milliseconds, latencies)


def describe_clients(results: Results, *, verbose: bool = False) -> Iterator[str]:
    """Yield the outcomes and the latency of all operations, if there were any."""
    rows = results.operations.values()
    if not rows:
        return

    text = count_outcomes(*(sum(getattr(row, name) for row in rows) for name in ("ok", "fail", "info", "lost_races")))
    if unsent := results.clients.unsent:
        text += f", {unsent:,} not sent"
    latency_ms = results.latency_ms
    yield f"{text}; {format_quantiles(latency_ms)}" if latency_ms else text

    # At a fixed rate, clients that had to wait begin their next operations late. An outage says that already.
    scheduled_ms = results.clients.all_p99_ms or 0
    has_backlog = results.settings.rate and latency_ms and scheduled_ms > latency_ms["p99"] + _BACKLOG_MS
    if has_backlog and (verbose or not results.incidents):
        yield f"p99 {milliseconds(scheduled_ms)} including the wait to be sent"
    yield from _describe_untested(results)


def _describe_untested(results: Results) -> Iterator[str]:
    """Yield what the clients could not show: they only read, or all calls of one function ended with an error."""
    if results.operations.keys() <= _ONLY_READING and not results.settings.programs:
        yield "the clients only read, so the history shows nothing about writes"

    has_refused_writes = any(incident.of_writes for incident in results.incidents or ())
    for f, row in results.operations.items():
        if row.last_errors and not (has_refused_writes and f in STORING):  # that incident has its own line
            which = "all" if row.last_errors == row.ok + row.fail + row.info else "the last"
            yield f"{which} {row.last_errors:,} calls of {f} ended with an error, mostly: {row.last_error}"
