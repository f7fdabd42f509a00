"""Executes ``raftmon run`` in its own process, and summarizes the results as a row of a table."""

from __future__ import annotations

import contextlib
import math
import os
import signal
import subprocess
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from statistics import median, median_high, median_low
from typing import Any, Protocol

import orjson

from raftmon.driver.checkers.base import Valid
from raftmon.driver.histories.outages import OUTAGE_MS
from raftmon.driver.storage.client_counts import FleetStats
from raftmon.driver.storage.results import Results
from raftmon.setup.errors import EXIT_INTERNAL, RaftmonError
from raftmon.setup.process.python_child import end_with_parent, how_it_ended, module_command
from raftmon.setup.util.records import convert_intact_parts

COLUMNS: dict[str, type] = {
    "verdict": str,
    "sentence": str,
    "exit_status": int,
    "seconds": float,
    "ok": int,
    "fail": int,
    "info": int,
    "p50_ms": float,
    "p99_ms": float,
    "outage_ms": float,
    "terms": int,
    "disturbed": bool,
    "path": str,
    "outage_at_least": bool,
    "history_ok": int,
    "call_p50_ms": float,
    "call_p99_ms": float,
    "unsent": int,
    "longest_failover_ms": float,
}
"""The fields of ``RunRow`` that tables store, with their types."""

LEGEND = (
    "Figures are medians. A run counts with its longest failover (from a leader's last majority to the next leader's "
    f"first commit) and its longest outage (0 if under {OUTAGE_MS:.0f} ms), which includes the clients' timeouts."
)
"""The legend of tables with ``longest_failover_ms`` and ``outage_ms``."""

_GRACE_S = 15.0
_MAX_ERROR_CHARS = 1000


@dataclass(frozen=True, slots=True, kw_only=True)
class RunRow:
    """The summary of one run. A value is None if the run ended before it was known."""

    verdict: str
    """*error* if the run did not return a verdict."""
    sentence: str | None = None
    exit_status: int | None = None
    seconds: float | None = None
    ok: int | None = None
    fail: int | None = None
    info: int | None = None
    p50_ms: float | None = None
    p99_ms: float | None = None
    """These five leave out the final reads. At a fixed rate, these latencies count from the planned start."""
    history_ok: int | None = None
    call_p50_ms: float | None = None
    call_p99_ms: float | None = None
    """These three are the figures of the run's summary: of the whole history, and from the call."""
    unsent: int | None = None
    """The planned operations that were never sent."""
    outage_ms: float | None = None
    """The longest time without an answer."""
    outage_at_least: bool | None = None
    """Whether ``outage_ms`` is a lower bound, because an outage had not ended when the clients stopped."""
    longest_failover_ms: float | None = None
    """From a leader's last majority to the next leader's first commit. Also None if the messages show no failover."""
    terms: int | None = None
    """The increase of the term from before the clients' work to after it."""
    disturbed: bool | None = None
    """Whether the verdict is *unknown* because raftmon itself was too slow."""
    path: str | None = None
    results: Results = field(default_factory=Results)
    """The contents of results.json. Empty if the run did not return any."""

    def columns(self) -> dict[str, Any]:
        """Return the values of ``COLUMNS`` by name, in that order."""
        return {name: getattr(self, name) for name in COLUMNS}


class RunOnce(Protocol):
    """A function like ``run_once``, on this machine or on another one."""

    def __call__(self, options: Sequence[str], store: Path, *, timeout_s: float) -> RunRow:
        """Execute a run, and leave its folder in ``store``."""


def run_once(
    options: Sequence[str],
    store: Path,
    *,
    timeout_s: float,
    on_start: Callable[[subprocess.Popen[bytes]], None] = lambda _process: None,
) -> RunRow:
    """Execute ``raftmon run`` with these options, and return its row.

    A run that does not end within ``timeout_s`` seconds gets SIGTERM, and is then killed with all its processes.
    ``on_start`` gets its process.
    """
    command = [*module_command("raftmon.driver.cli"), "run", "--json", "--store", str(store), *options]
    began = time.monotonic()
    process = subprocess.Popen(
        command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, start_new_session=True, preexec_fn=end_with_parent
    )
    try:
        on_start(process)
        output, errors = process.communicate(timeout=timeout_s)
    except subprocess.TimeoutExpired:
        output, errors = _terminate(process)
        errors += f"\nit did not end within {timeout_s:g} s".encode()
    except BaseException:
        _terminate(process)
        raise

    seconds = time.monotonic() - began
    try:
        printed = orjson.loads(output.splitlines()[-1])
    except (IndexError, orjson.JSONDecodeError):
        without_output = f"it {how_it_ended(process.returncode)}, without any output"
        last_output = select_last_lines(errors.decode(errors="replace")) or without_output
        row = RunRow(verdict="error", sentence=last_output, disturbed=False)
    else:
        row = row_of(convert_intact_parts(printed, Results, "the results of a run"), printed.get("path"))
    return replace(row, exit_status=process.returncode, seconds=round(seconds, 2))


def select_last_lines(output: str) -> str:
    """Return the whole lines at the end of a run's output that fit into a row. A longer last line loses its end."""
    *earlier, kept = output.strip().split("\n")
    while earlier and len(earlier[-1]) + len(kept) < _MAX_ERROR_CHARS:
        kept = f"{earlier.pop()}\n{kept}"
    return kept[:_MAX_ERROR_CHARS]


def run_or_raise(options: Sequence[str], store: Path, *, timeout_s: float) -> RunRow:
    """Return ``run_once``. Raises RaftmonError with the run's last output and exit status if it left no folder."""
    row = run_once(options, store, timeout_s=timeout_s)
    if row.path is None:
        error = RaftmonError(row.sentence)
        error.exit_status = row.exit_status or EXIT_INTERNAL
        raise error
    return row


def _terminate(process: subprocess.Popen[bytes]) -> tuple[bytes, bytes]:
    """End the run with SIGTERM, then with SIGKILL, which also ends its sandbox. Return its output and errors."""
    process.send_signal(signal.SIGTERM)
    try:
        return process.communicate(timeout=_GRACE_S)
    except subprocess.TimeoutExpired:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        return process.communicate()


def row_of(results: Results, path: str | None = None) -> RunRow:
    """Return the row of a run's results. The caller sets ``exit_status`` and ``seconds``."""
    operations = results.operations.values()
    row = RunRow(
        verdict="error" if results.error else results.valid.value,
        sentence=_worst_sentence(results),
        history_ok=sum(counts.ok for counts in operations) if operations else None,
        call_p50_ms=results.latency_ms.get("p50"),
        call_p99_ms=results.latency_ms.get("p99"),
        longest_failover_ms=results.longest_failover_ms,
        disturbed=bool(results.monitor.disturbed) and results.valid is Valid.UNKNOWN,
        path=path,
        results=results,
    )

    # A figure that was not measured stays None, and does not become 0.
    if (clients := results.clients) != FleetStats():
        row = replace(row, ok=clients.ok, fail=clients.fail, info=clients.info, unsent=clients.unsent)
        row = replace(row, p50_ms=clients.all_p50_ms, p99_ms=clients.all_p99_ms)
    if results.outages or (results.ended_ns is not None and not results.error):
        outage_ms = max((outage.ms for outage in results.outages), default=0.0)
        row = replace(row, outage_ms=outage_ms, outage_at_least=any(outage.at_least for outage in results.outages))
    before, after = results.leader_before, results.leader_after
    if before and after and before.term and after.term:  # a system without terms reports 0
        row = replace(row, terms=after.term - before.term)
    return row


def choose_median(values: Sequence[float]) -> float:
    """Return the median to show. An outage of 0 is only below the threshold, so 0 is not averaged with a length."""
    return median(values) if median_low(values) else median_high(values)


def find_median_outage(rows: Iterable[Mapping[str, Any]]) -> tuple[float | None, bool]:
    """Return the median of the longest outages in rows of ``COLUMNS``, and whether it is only a lower bound."""
    measured = [row for row in rows if row["outage_ms"] is not None]
    if not measured:
        return None, False
    least_ms = median(row["outage_ms"] for row in measured)
    most_ms = median(math.inf if row.get("outage_at_least") else row["outage_ms"] for row in measured)
    return least_ms, most_ms > least_ms


def _worst_sentence(results: Results) -> str:
    """Return the sentence of the first checker with the worst verdict, or else the run's first sentence."""
    # Availability only measures, and has no part in the run's verdict.
    checkers = [row for name, row in results.checkers.items() if name != "availability"]
    for verdict in (Valid.NO, Valid.UNKNOWN):
        for row in checkers:
            if row.valid is verdict:
                return row.sentence
    return results.sentences[0] if results.sentences else results.error or ""
