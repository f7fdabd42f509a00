"""Collects what the pages of ``raftmon serve`` show. Their templates, scripts and styles are in ``web``."""

from __future__ import annotations

import contextlib
import functools
import html
import math
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from datetime import UTC, datetime
from itertools import accumulate
from pathlib import Path
from typing import Any, NamedTuple

from raftmon.driver.analysis.report.report import name_planned_faults, name_rules
from raftmon.driver.analysis.report.templates import render
from raftmon.driver.analysis.results.conclusions import list_conclusions
from raftmon.driver.checkers.base import Valid
from raftmon.driver.histories.outages import qualify
from raftmon.driver.storage.damage import DamageGuard
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.repetition import make_fault_namer
from raftmon.driver.storage.run_folder import RESULTS
from raftmon.driver.storage.system_title import read_system
from raftmon.driver.tools.serve.query import Campaign, CurvePoint
from raftmon.setup.errors import RaftmonError

_WIDTH = 900
_HEIGHT = 260
_LEFT = 62
_BOTTOM = 34
_TOP = 14
_COUNTED = ("run", "runs", "states")
_LINES = (("——", ""), ("– –", "7 4"), ("···", "2 3"), ("–·–", "10 3 2 3"))
"""What the legend shows of the first lines, and their dashes."""
_SIGNS = {
    "dot": ("●", '<circle cx="{0:.1f}" cy="{1:.1f}" r="3.5" class="dot {2}">{3}</circle>'),
    "ring": ("○", '<circle cx="{0:.1f}" cy="{1:.1f}" r="3.5" class="ring {2}">{3}</circle>'),
    "cross": ("✕", '<path d="M{0:.1f} {1:.1f}m-5 -5l10 10m0 -10l-10 10" class="curve {2}">{3}</path>'),
}


class ChartSeries(NamedTuple):
    """A line (``kind`` line) or signs (``dot``, ``cross``, ``ring``). Points are (x, y, text)."""

    name: str
    kind: str
    points: Sequence[tuple[float, float, str]]
    colour: str = "ink"


def chart(title: str, x_label: str, y_label: str, series: Sequence[ChartSeries]) -> str:
    """Return an SVG figure of several series with common axes, which begin at zero. Empty without points."""
    series = [data for data in series if data.points]
    if not series:
        return ""
    # The axes reach 5% beyond the largest values, and never have the length 0.
    max_x = max(x for data in series for x, _, _ in data.points) * 1.05 or 1.0
    max_y = max(y for data in series for _, y, _ in data.points) * 1.05 or 1.0

    def to_pixels(x: float, y: float) -> tuple[float, float]:
        across = x / max_x * (_WIDTH - _LEFT - 8)
        up = y / max_y * (_HEIGHT - _BOTTOM - _TOP)
        return _LEFT + across, _HEIGHT - _BOTTOM - up

    parts = _draw_grid(_choose_ticks(max_x, 8, x_label), _choose_ticks(max_y, 5, y_label), to_pixels)
    legend = []
    line_count = 0
    for data in series:
        if data.kind == "line":
            sign, dash = _LINES[line_count % len(_LINES)]
            line_count += 1
            path = "L".join("{:.1f} {:.1f}".format(*to_pixels(x, y)) for x, y, _ in data.points)
            parts.append(f'<path d="M{path}" class="curve {data.colour}" stroke-dasharray="{dash}"/>')
        else:
            sign, form = _SIGNS[data.kind]
            for x, y, text in data.points:
                parts.append(form.format(*to_pixels(x, y), data.colour, f"<title>{html.escape(text)}</title>"))
        legend.append(f"{sign} {data.name}")

    title = html.escape(title)
    legend_text = html.escape(", ".join(legend))
    return (
        f'<figure tabindex="0"><figcaption>{title} <span>{legend_text}</span></figcaption>'
        f'<svg viewBox="0 0 {_WIDTH} {_HEIGHT}" role="img" aria-label="{title}: {legend_text}">{"".join(parts)}'
        f'<text x="{_WIDTH - 4}" y="{_HEIGHT - 4}" text-anchor="end" class="tick">{html.escape(x_label)}</text>'
        f'<text x="4" y="10" class="tick">{html.escape(y_label)}</text></svg></figure>'
    )


def _draw_grid(
    x_ticks: Sequence[float], y_ticks: Sequence[float], to_pixels: Callable[[float, float], tuple[float, float]]
) -> list[str]:
    """Return the SVG elements of the vertical and horizontal grid lines, with their labels."""
    parts = []
    for value in x_ticks:
        x, y = to_pixels(value, 0)
        parts.append(f'<path d="M{x:.1f} {_TOP}V{y}" class="grid"/>')
        parts.append(f'<text x="{x:.1f}" y="{y + 14}" text-anchor="middle" class="tick">{value:,g}</text>')
    for value in y_ticks:
        x, y = to_pixels(0, value)
        parts.append(f'<path d="M{x} {y:.1f}H{_WIDTH - 8}" class="grid"/>')
        parts.append(f'<text x="{x - 6}" y="{y + 4:.1f}" text-anchor="end" class="tick">{value:,g}</text>')
    return parts


def _choose_ticks(limit: float, count: int, label: str) -> list[float]:
    """Return round values up to the limit, about ``count`` of them. An axis that counts has whole numbers."""
    power = 10.0 ** math.floor(math.log10(limit / count))
    step = next(base * power for base in (1, 2, 5, 10) if base * power >= limit / count * 0.999)
    if label in _COUNTED:
        step = max(step, 1)
    return [n * step for n in range(int(limit / step) + 1)]


SHOWN_TIME = "%Y-%m-%d %H:%M:%S"
_COLOURS = {"valid": "good", "invalid": "bad", "unknown": "doubt", "error": "ink"}
_LISTED = 200
_BEST_TRIALS = 50


def run_name(run: Mapping[str, Any]) -> str:
    """Return ``NAME/TIME`` of a row of the list of runs."""
    return f"{run['name']}/{run['time']}"


def campaigns_page(found: Sequence[Campaign]) -> str:
    """Return the list of all sweeps and explorations of the store."""
    rows = [(name, kind, datetime.fromtimestamp(at_s, UTC).strftime(SHOWN_TIME)) for name, kind, at_s in found]
    return render("tools/serve/web/campaigns.html", campaigns=rows)


def sweep_page(name: str, rows: Sequence[Mapping[str, Any]], total: int, store: Path) -> str:
    """Return the page of a sweep: verdicts by combination, and the results of the runs in their order."""
    faults = list(dict.fromkeys(str(row["fault"]) for row in rows))
    combinations: dict[tuple[str, ...], dict[str, Counter[str]]] = {}
    for row in rows:
        combination = tuple(str(row[name]) for name in ("system", "workload", "topology", "nodes"))
        verdicts = combinations.setdefault(combination, {fault: Counter() for fault in faults})
        verdicts[str(row["fault"])][str(row["verdict"])] += 1

    def stored(row: Mapping[str, Any]) -> str | None:
        """Return the name of a run whose folder is still in the store."""
        path = Path(str(row["path"] or ""))
        run = f"{path.parent.name}/{path.name}"
        return run if row["path"] and (store / run).is_dir() else None

    return render(
        "tools/serve/web/sweep.html",
        title=name,
        total=total,
        shown=len(rows),
        counts=Counter(str(row["verdict"]) for row in rows),
        faults=faults,
        combinations=combinations,
        charts=_sweep_charts(rows),
        bad=[row for row in rows if row["verdict"] != "valid"],
        most=_LISTED,
        stored=stored,
    )


def _sweep_charts(rows: Sequence[Mapping[str, Any]]) -> str:
    """Return charts of the number of verdicts so far, and of each run's longest outage and 99th percentile."""
    verdicts = [str(row["verdict"]) for row in rows]
    lines = []
    for verdict, colour in _COLOURS.items():
        if verdict in verdicts:
            so_far = accumulate(int(actual == verdict) for actual in verdicts)
            points = [(row["number"], float(count), "") for row, count in zip(rows, so_far, strict=True)]
            lines.append(ChartSeries(verdict, "line", points, colour))

    latency = _chart_of_column(rows, "call_p99_ms", "99th percentile of latency")
    if not latency:  # an older ledger
        latency = _chart_of_column(rows, "p99_ms", "99th percentile of latency, from the planned start")
    return (
        chart("Verdicts so far", "run", "runs", lines) + _chart_of_column(rows, "outage_ms", "Longest outage") + latency
    )


def _chart_of_column(rows: Sequence[Mapping[str, Any]], column: str, title: str) -> str:
    """Return a scatter chart of a value (in ms) by the run's number. Shape and colour show the run's verdict."""
    points: dict[str, list[tuple[float, float, str]]] = {verdict: [] for verdict in _COLOURS}
    for row in rows:
        value = row.get(column)
        if isinstance(value, int | float) and row["verdict"] in points:
            length = qualify(f"{value:,g} ms", at_least=column == "outage_ms" and row.get("outage_at_least"))
            tooltip = f"run {row['number']}, {row['system']}, {row['workload']}, {row['fault']}: {length}"
            points[row["verdict"]].append((row["number"], value, tooltip))

    shapes = {"valid": "dot", "invalid": "cross"}
    series = [
        ChartSeries(verdict, shapes.get(verdict, "ring"), points[verdict], _COLOURS[verdict]) for verdict in points
    ]
    return chart(title, "run", "ms", series)


def exploration_page(name: str, explorations: Sequence[Sequence[CurvePoint]]) -> str:
    """Return the page of an exploration: states over time, violations, and the schedules that reached most states."""
    series = []
    for number, exploration in enumerate(explorations, 1):
        points = [(trial.seconds, float(trial.states), "") for trial in exploration]
        series.append(ChartSeries(f"exploration {number}" if len(explorations) > 1 else "states", "line", points))

    trials = [trial for exploration in explorations for trial in exploration]
    bad = [trial for trial in trials if trial.failing]
    crosses = [(trial.seconds, float(trial.states), f"{trial.failing}: {trial.schedule}") for trial in bad]
    curves = chart("States reached", "seconds", "states", [*series, ChartSeries("violation", "cross", crosses, "bad")])
    new = sorted((trial for trial in trials if trial.new_states), key=lambda trial: -trial.new_states)[:_BEST_TRIALS]

    return render(
        "tools/serve/web/exploration.html",
        title=name,
        trials=len(trials),
        states=max((trial.states for trial in trials), default=0),
        curves=curves,
        bad=bad,
        new=new,
        most=_LISTED,
    )


MAX_RUNS = 2000
_WITHOUT_RESULTS = "the run has no results: it broke off, or is being checked"
_FOLDER_TIME = "%Y%m%dT%H%M%S.%fZ"


class _Outcome(NamedTuple):
    """What the store's index does not know of a run.

    ``worked_s`` is less than planned if the run ended early.
    """

    reason: str = ""
    rules: Sequence[str] = ()
    worked_s: float = math.inf
    faults: Sequence[str] = ()


def render_run_list(runs: Sequence[Mapping[str, Any]], where: str, error: str | None) -> str:
    """Return the page with the newest of some rows of ``select_runs``, a filter by expression and a search box."""
    rows = []
    for run in reversed(runs[-MAX_RUNS:]):
        time = str(run["time"])
        with contextlib.suppress(ValueError):  # another name
            time = datetime.strptime(time, _FOLDER_TIME).strftime(SHOWN_TIME)

        path = Path(run["path"])
        outcome = _Outcome(_WITHOUT_RESULTS if run["verdict"] == "none" else "")
        with contextlib.suppress(OSError, RaftmonError), DamageGuard(f"the outcome of {run['path']}"):
            if run["verdict"] in ("none", "live"):
                outcome = outcome._replace(faults=name_planned_faults(Recording.open(path)))
            else:
                outcome = _read_outcome(path, (path / RESULTS).stat().st_mtime_ns)
        rows.append((run, run_name(run), time, read_system(path), outcome))
    return render("tools/serve/web/runs.html", runs=rows, where=where, error=error, total=len(runs))


@functools.lru_cache(maxsize=MAX_RUNS)
def _read_outcome(path: Path, _modified_ns: int) -> _Outcome:
    recording = Recording.open(path)
    if recording.folder.outward_link is not None:
        return _Outcome()

    results = recording.results
    reason = ""
    if scenario := results.scenario:
        reason = scenario.sentence or ""
    elif results.valid != Valid.YES:
        problems = (line for line in list_conclusions(results) if line.verdict in (Valid.NO, Valid.UNKNOWN))
        reason = next((f"{line.label}: {line.text}" for line in problems), "")

    rules = (f"rule {name}" if text == name else text for name, text in name_rules(recording).items())
    began_ns, ended_ns = results.began_ns, results.ended_ns
    worked_s = math.ceil((ended_ns - began_ns) / 1e9) if began_ns and ended_ns else math.inf
    name_fault = make_fault_namer(recording.config)
    faults = dict.fromkeys(name_fault(fault.name) for fault in results.faults)
    return _Outcome(reason, list(dict.fromkeys(rules)), worked_s, list(faults) or name_planned_faults(recording))
