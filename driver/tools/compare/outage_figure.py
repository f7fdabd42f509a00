"""Draws the longest outages of published experiments, with a row per scenario and a column per system."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from raftmon.driver.analysis.plots import svg
from raftmon.driver.analysis.plots.svg import Axis, draw, draw_line, draw_text
from raftmon.driver.histories.outages import OUTAGE_MS
from raftmon.driver.tools.compare.published import ExperimentResult, Measurements
from raftmon.driver.tools.compare.tables import by_cell, list_axes
from raftmon.driver.tools.trials.rows import choose_median

_TITLE = "Longest outage of the whole cluster (median; line: least to most)"
_LEFT = 140
_TOP = 84
_ROW_HEIGHT = 24
_BAR_HEIGHT = 12
_NUMBER_WIDTH = 46


def draw_outages(rows: Sequence[ExperimentResult]) -> str:
    """Return the SVG file. All bars have the same scale."""
    cells = by_cell(rows)
    scenarios, systems = list_axes(rows)
    invalid = {(row.scenario, row.system) for row in rows if row.verdict == "invalid"}
    most_s = svg.round_up(max((run.whole_outage_ms for runs in cells.values() for run in runs), default=0) / 1000)
    column_width = max(130, 800 // max(len(systems), 1))
    bottom = _TOP + _ROW_HEIGHT * len(scenarios)
    middles = {scenario: _TOP + (line + 0.5) * _ROW_HEIGHT for line, scenario in enumerate(scenarios)}

    parts = [*_draw_legend(), *(draw_text(12, y + 4, scenario) for scenario, y in middles.items())]
    for column, system in enumerate(systems):
        axis = Axis(_LEFT + column * column_width, column_width - _NUMBER_WIDTH, most_s)
        name, _, version = system.partition("@")
        parts += [
            draw_text(axis.origin, _TOP - 20, name, font_weight="bold"),
            draw_text(axis.origin, _TOP - 6, version),
        ]
        parts += [draw_line(x, _TOP, x, bottom, svg.GRID) for x in map(axis.place, axis.list_ticks())]
        parts.append(svg.draw_horizontal_axis(axis, bottom, "seconds"))
        for scenario, y in middles.items():
            parts += _draw_bar(cells.get((scenario, system), []), axis, y, is_invalid=(scenario, system) in invalid)
    return svg.draw_document(_TITLE, parts, _LEFT + column_width * max(len(systems), 1), bottom + 42)


def _draw_legend() -> Iterator[str]:
    yield draw_text(12, 18, _TITLE, font_weight="bold")
    for x, colour, words in ((12, svg.RED, "an outage began during the fault"), (240, svg.BLUE, "only after the heal")):
        yield draw("rect", x=x, y=28, width=12, height=10, fill=colour) + draw_text(x + 17, 37, words)
    yield draw_text(385, 37, "≥: a lower bound; †: an invalid run; –: not run")


def _draw_bar(runs: Sequence[Measurements], axis: Axis, y: float, *, is_invalid: bool) -> Iterator[str]:
    if not runs:
        yield draw_text(axis.origin + 4, y + 4, "–")
        return

    outages_s = [run.whole_outage_ms / 1000 for run in runs]
    median_s = choose_median(outages_s)
    began_in_fault = any(run.outage_ms >= min(OUTAGE_MS, run.outage_after_ms) for run in runs)
    colour = svg.RED if began_in_fault else svg.BLUE
    width = axis.place(median_s) - axis.origin
    yield draw("rect", x=axis.origin, y=y - _BAR_HEIGHT / 2, width=width, height=_BAR_HEIGHT, fill=colour)
    yield draw_line(axis.place(min(outages_s)), y, axis.place(max(outages_s)), y)

    number = f"{median_s:.1f}"
    if any(run.is_lower_bound for run in runs):
        number = f"≥{number}"
    yield draw_text(axis.place(max(outages_s)) + 4, y + 4, f"{number}†" if is_invalid else number)
