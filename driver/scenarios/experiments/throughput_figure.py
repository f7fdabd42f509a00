"""Draws throughput over time, with a row per experiment and a column per system.

Below each plot, every run has a lane with its own cuts and elections, because their times differ between runs.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from raftmon.driver.analysis.plots import svg
from raftmon.driver.analysis.plots.svg import Axis, draw, draw_line, draw_text
from raftmon.driver.scenarios.experiments.reckon import COMPARED
from raftmon.driver.scenarios.experiments.side_by_side import ComparedRun, Course

_LEFT = 66
_PLOT_WIDTH = 370
_COLUMN_WIDTH = _LEFT + _PLOT_WIDTH + 18
_LEGEND_WIDTH = 900
_LEGEND_HEIGHT = 36
_TITLE_HEIGHT = 38
_PLOT_HEIGHT = 130
_LANE_HEIGHT = 12
_GAP = 8
_AXIS_HEIGHT = 42
_FAULT = "#f6dfc0"
_OTHER_RUNS = "#9db4c4"


def draw_throughput(runs: Sequence[ComparedRun]) -> str:
    """Return the SVG file. The plots of a row have the same scales."""
    systems = list(dict.fromkeys(run.system for run in runs))
    parts = list(_draw_legend(runs))
    top = _LEGEND_HEIGHT
    for experiment in dict.fromkeys(run.experiment for run in runs):
        row = [run for run in runs if run.experiment == experiment]
        most_per_s = svg.round_up(max(max(run.course.answers_per_s) for run in row))
        throughput = Axis(top + _TITLE_HEIGHT + _PLOT_HEIGHT, -_PLOT_HEIGHT, most_per_s)
        panels = [[run for run in row if run.system == system] for system in systems]
        for column, panel in enumerate(panels):
            time = Axis(column * _COLUMN_WIDTH + _LEFT, _PLOT_WIDTH, row[0].course.duration_s)
            if panel:
                parts += _draw_panel(panel, time, throughput)
        top += _TITLE_HEIGHT + _PLOT_HEIGHT + _GAP + _LANE_HEIGHT * max(map(len, panels)) + _AXIS_HEIGHT

    width = max(_LEGEND_WIDTH, len(systems) * _COLUMN_WIDTH)
    return svg.draw_document("Throughput, faults and elections over time", parts, width, top)


def _draw_legend(runs: Sequence[ComparedRun]) -> Iterator[str]:
    y = 18
    yield draw("rect", x=66, y=y - 6, width=18, height=12, fill=_FAULT) + draw_text(90, y + 4, "fault or cut")
    yield _draw_leader(182, y) + draw_text(192, y + 4, "leader elected")
    yield _draw_candidacy(300, y) + draw_text(310, y + 4, "failed candidacy")
    if len({run.seed for run in runs}) > 1:
        yield draw_line(424, y, 442, y, svg.BLUE) + draw_text(448, y + 4, "run 1")
        yield draw_line(500, y, 518, y, _OTHER_RUNS) + draw_text(524, y + 4, "other runs")

    course = runs[0].course
    yield draw_text(606, y + 4, f"bins of {course.duration_s / len(course.answers_per_s):.3g} s")
    if any(run.warnings for run in runs):
        yield draw_text(704, y + 4, "* see the run's warning")


def _draw_panel(runs: Sequence[ComparedRun], time: Axis, throughput: Axis) -> Iterator[str]:
    first, *others = runs
    title = COMPARED.get(first.experiment, first.experiment)
    yield draw_text(time.origin, throughput.end - 23, title, font_weight="bold")
    yield draw_text(time.origin, throughput.end - 9, first.system + (f" ({first.server})" if first.server else ""))

    yield from _draw_faults(first.course, time, throughput.end, _PLOT_HEIGHT)
    yield from _draw_throughput_axis(time, throughput)
    for run in others:
        yield _draw_curve(run.course, time, throughput, _OTHER_RUNS, 0.8)
    yield _draw_curve(first.course, time, throughput, svg.BLUE, 1.6)

    top = throughput.origin + _GAP
    for number, run in enumerate(runs, 1):
        middle = top + _LANE_HEIGHT / 2 - 1
        yield draw_text(time.origin - 7, middle + 3, f"{'* ' if run.warnings else ''}run {number}", "end", font_size=10)
        yield from _draw_faults(run.course, time, top, _LANE_HEIGHT - 2)
        yield from (_draw_candidacy(time.place(time_s), middle) for time_s in run.course.candidacies_s)
        yield from (_draw_leader(time.place(time_s), middle) for time_s in run.course.leaders_s)
        top += _LANE_HEIGHT
    yield svg.draw_horizontal_axis(time, top, "time (s)")


def _draw_throughput_axis(time: Axis, throughput: Axis) -> Iterator[str]:
    for value in throughput.list_ticks():
        y = throughput.place(value)
        yield draw_line(time.origin - svg.TICK, y, time.end, y, svg.GRID)
        yield draw_text(time.origin - 7, y + 4, f"{value:,g}", "end")
    yield draw_line(time.origin, throughput.origin, time.origin, throughput.end)
    position = f"translate({time.origin - 48:g} {throughput.place(throughput.most / 2):g}) rotate(-90)"
    yield draw_text(0, 0, "responses per second", "middle", transform=position)


def _draw_faults(course: Course, time: Axis, top: float, height: float) -> Iterator[str]:
    for start_s, stop_s in course.faults_s:
        left = time.place(start_s)
        yield draw("rect", x=left, y=top, width=max(1.0, time.place(stop_s) - left), height=height, fill=_FAULT)


def _draw_curve(course: Course, time: Axis, throughput: Axis, colour: str, width: float) -> str:
    bin_s = course.duration_s / len(course.answers_per_s)
    steps = [
        f"V{throughput.place(rate):.1f}H{time.place(number * bin_s):.1f}"
        for number, rate in enumerate(course.answers_per_s, 1)
    ]
    path = f"M{time.origin:g} {throughput.origin:g}{''.join(steps)}"
    return draw("path", d=path, fill="none", stroke=colour, stroke_width=width)


def _draw_leader(x: float, y: float) -> str:
    return draw("circle", cx=x, cy=y, r=3.5, fill=svg.RED)


def _draw_candidacy(x: float, y: float) -> str:
    return draw("path", d=f"M{x:.1f} {y:g}m-2.5 -2.5l5 5m0 -5l-5 5", stroke=svg.INK)
