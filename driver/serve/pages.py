"""Collects what the pages of ``raftmon serve`` show. Their templates, scripts and styles are in ``web``."""

from __future__ import annotations

import contextlib
import html
import math
from collections import Counter
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from itertools import accumulate
from pathlib import Path
from typing import Any, NamedTuple

from raftmon.driver.analysis.report.templates import render
from raftmon.driver.escaping import is_web_address
from raftmon.driver.serve.query import Campaign, QueryResult, Trial
from raftmon.driver.storage.index import attempt_words, verdict_of

_WIDTH, _HEIGHT, _LEFT, _BOTTOM, _TOP = 900, 260, 62, 34, 14
_LINES = (("——", ""), ("– –", "7 4"), ("···", "2 3"), ("–·–", "10 3 2 3"))
"""What the legend shows of the first lines, and their dashes."""
_SIGNS = {
    "dot": ("●", '<circle cx="{0:.1f}" cy="{1:.1f}" r="3.5" class="dot {2}">{3}</circle>'),
    "ring": ("○", '<circle cx="{0:.1f}" cy="{1:.1f}" r="3.5" class="ring {2}">{3}</circle>'),
    "cross": ("✕", '<path d="M{0:.1f} {1:.1f}m-5 -5l10 10m0 -10l-10 10" class="curve {2}">{3}</path>'),
}


class Series(NamedTuple):
    """A line (``kind`` line) or signs (``dot``, ``cross``, ``ring``). Points are (x, y, text)."""

    name: str
    kind: str
    points: Sequence[tuple[float, float, str]]
    colour: str = "ink"


def chart(title: str, x_label: str, y_label: str, series: Sequence[Series]) -> str:
    """Return several series with common axes, which begin at zero. Empty if there are no points."""
    series = [one for one in series if one.points]
    if not series:
        return ""
    right = max(x for one in series for x, _, _ in one.points) * 1.05 or 1.0
    high = max(y for one in series for _, y, _ in one.points) * 1.05 or 1.0

    def place(x: float, y: float) -> tuple[float, float]:
        across, up = x / right * (_WIDTH - _LEFT - 8), y / high * (_HEIGHT - _BOTTOM - _TOP)
        return _LEFT + across, _HEIGHT - _BOTTOM - up

    parts, legend, lines = [], [], 0
    for value in _steps(right, 8):
        x, y = place(value, 0)
        parts.append(f'<path d="M{x:.1f} {_TOP}V{y}" class="grid"/>')
        parts.append(f'<text x="{x:.1f}" y="{y + 14}" text-anchor="middle" class="tick">{value:,g}</text>')
    for value in _steps(high, 5):
        x, y = place(0, value)
        parts.append(f'<path d="M{x} {y:.1f}H{_WIDTH - 8}" class="grid"/>')
        parts.append(f'<text x="{x - 6}" y="{y + 4:.1f}" text-anchor="end" class="tick">{value:,g}</text>')
    for one in series:
        if one.kind == "line":
            sign, dash = _LINES[lines % len(_LINES)]
            lines += 1
            path = "L".join("{:.1f} {:.1f}".format(*place(x, y)) for x, y, _ in one.points)
            parts.append(f'<path d="M{path}" class="curve {one.colour}" stroke-dasharray="{dash}"/>')
        else:
            sign, form = _SIGNS[one.kind]
            for x, y, text in one.points:
                parts.append(form.format(*place(x, y), one.colour, f"<title>{html.escape(text)}</title>"))
        legend.append(f"{sign} {one.name}")
    title, shown = html.escape(title), html.escape(", ".join(legend))
    return (
        f"<figure><figcaption>{title} <span>{shown}</span></figcaption>"
        f'<svg viewBox="0 0 {_WIDTH} {_HEIGHT}" role="img" aria-label="{title}: {shown}">{"".join(parts)}'
        f'<text x="{_WIDTH - 4}" y="{_HEIGHT - 4}" text-anchor="end" class="tick">{html.escape(x_label)}</text>'
        f'<text x="4" y="10" class="tick">{html.escape(y_label)}</text></svg></figure>'
    )


def _steps(limit: float, count: int) -> list[float]:
    """Return round values up to the limit, about ``count`` of them."""
    power = 10.0 ** math.floor(math.log10(limit / count))
    step = next(base * power for base in (1, 2, 5, 10) if base * power >= limit / count * 0.999)
    return [n * step for n in range(int(limit / step) + 1)]


_FOLDER_TIME = "%Y%m%dT%H%M%S.%fZ"
_SHOWN_TIME = "%Y-%m-%d %H:%M:%S"
_COLOURS = {"valid": "good", "invalid": "bad", "unknown": "doubt", "error": "ink"}
_LISTED = 200


def run_name(run: Mapping[str, Any]) -> str:
    """Return ``NAME/TIME`` of a row of the list of runs."""
    return f"{run['name']}/{run['time']}"


def runs_page(runs: Sequence[Mapping[str, Any]], where: str, error: str | None, total: int) -> str:
    """Return the table of runs, newest first, with a filter by expression and a search box."""
    rows = []
    for run in runs:
        time = str(run.get("time"))
        with contextlib.suppress(ValueError):  # another name
            time = datetime.strptime(time, _FOLDER_TIME).strftime(_SHOWN_TIME)
        rows.append((run, run_name(run), time))
    return render("serve/web/runs.html", runs=rows, where=where, error=error, total=total)


def run_page(
    name: str,
    results: Mapping[str, Any],
    command: str,
    files: Sequence[tuple[str, int]],
    sql: str,
    answer: QueryResult | str | None,
    *,
    live: bool = False,
) -> str:
    """Return the page of a run. ``files`` are (path, size), and ``answer`` is the result of ``sql``, or an error."""
    scenario, sources = results.get("scenario"), []
    sentences = results.get("sentences") or [results.get("error")]
    sentences = [*(results.get("interventions") or ()), *sentences, *(results.get("warnings") or ())]
    if isinstance(scenario, Mapping):  # an attempt of raftmon reproduce
        sentences = attempt_words(scenario)
        sources = [one for one in scenario.get("sources") or () if is_web_address(one)]
    return render(
        "serve/web/run.html",
        title=name,
        verdict="live" if live else verdict_of(results),
        sentences=sentences,
        sources=sources,
        command=command,
        files=dict(files),
        sql=sql,
        error=answer if isinstance(answer, str) else None,
        answer=None if isinstance(answer, str) else answer,
        live=live,
    )


def campaigns_page(found: Sequence[Campaign]) -> str:
    """Return the list of all sweeps and explorations of the store."""
    rows = [(name, kind, datetime.fromtimestamp(at_s, UTC).strftime(_SHOWN_TIME)) for name, kind, at_s in found]
    return render("serve/web/campaigns.html", campaigns=rows)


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
        "serve/web/sweep.html",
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
    for word, colour in _COLOURS.items():
        so_far = accumulate((one == word for one in verdicts), initial=0)
        points = [(number, float(count), "") for number, count in enumerate(so_far)]
        lines += [Series(word, "line", points, colour)] if word in verdicts else []
    charts = chart("Verdicts so far", "run", "runs", lines)
    for column, title in (("outage_ms", "Longest outage"), ("p99_ms", "99th percentile of latency")):
        signs: dict[str, list[tuple[float, float, str]]] = {word: [] for word in _COLOURS}
        for number, row in enumerate(rows, 1):
            if isinstance(value := row[column], int | float) and row["verdict"] in signs:
                what = f"{row['system']}, {row['workload']}, {row['fault']}: {value:,g} ms"
                signs[row["verdict"]].append((number, value, what))
        kinds = {"valid": "dot", "invalid": "cross"}
        series = [Series(word, kinds.get(word, "ring"), signs[word], colour) for word, colour in _COLOURS.items()]
        charts += chart(title, "run", "ms", series)
    return charts


def exploration_page(name: str, found: Sequence[Sequence[Trial]]) -> str:
    """Return the page of an exploration: states over time, violations, and the schedules that reached most states."""
    series = []
    for number, one in enumerate(found, 1):
        points = [(seconds, float(states), "") for _, seconds, states, _, _, _ in one]
        series.append(Series(f"exploration {number}" if len(found) > 1 else "states", "line", points))
    trials = [trial for one in found for trial in one]
    bad = [trial for trial in trials if trial[4]]
    crosses = [(seconds, float(states), f"{failing}: {how}") for _, seconds, states, _, failing, how in bad]
    curves = chart("States reached", "seconds", "states", [*series, Series("violation", "cross", crosses, "bad")])
    new = sorted((trial for trial in trials if trial[3]), key=lambda trial: -trial[3])[:50]
    return render(
        "serve/web/exploration.html",
        title=name,
        trials=len(trials),
        states=max((trial[2] for trial in trials), default=0),
        curves=curves,
        bad=bad,
        new=new,
        most=_LISTED,
    )
