"""Draws latency and throughput over time, with the faults and elections, as Jepsen's ``perf`` and reckon's paper do.

The obvious plot has a dot for each call. But a million dots make a file that no viewer opens, and the calls that
matter most have no dot, because they never returned. So a plot shows bins (``course.py``), and failed and unanswered
calls get strips of their own above the latencies. Lines differ in their dashes and signs in their shapes, so that a
print in grey loses nothing.

A figure is a grid of panels, and the panels of a row have the same scales. A run's figure has one panel. A panel may
hold several runs of one setting. Each then gets a lane with its own faults and elections, because their times differ.
"""

from __future__ import annotations

import math
import textwrap
from collections.abc import Callable, Iterator, Sequence
from typing import NamedTuple

from raftmon.driver.analysis.plots import svg
from raftmon.driver.analysis.plots.bins import OperationBins
from raftmon.driver.analysis.plots.course import Course, PlotMark
from raftmon.driver.analysis.plots.svg import Axis, draw, draw_line, draw_text

_LEFT = 78
_RIGHT = 18
_WIDTH = 900  # unless the panels would get narrower than _MIN_COLUMN_WIDTH
_MIN_COLUMN_WIDTH = 450
_LINE_HEIGHT = 14
_PLOT_HEIGHT = 130
_GAP = 16
_AXIS_HEIGHT = 50
_LETTER_WIDTH = 6.8  # an upper estimate, because the viewer chooses the font
_MAX_TITLE_LINES = 3
_FAULT = "#f3dcbc"
_FAULT_INDENT = 2
_OTHER_RUNS = "#9db4c4"
_P99 = {"stroke": svg.INK, "stroke_width": "0.7"}
_MAIN = {"stroke": svg.BLUE, "stroke_width": "1.8"}
_OTHER = {"stroke": _OTHER_RUNS, "stroke_width": "0.8"}
_FAILED = {"stroke": svg.RED, "stroke_width": "1.3", "stroke_dasharray": "5 2"}
_UNKNOWN = {"stroke": svg.INK, "stroke_width": "1.3", "stroke_dasharray": "1.3 2"}


class PlottedRun(NamedTuple):
    """A run in a panel. A run that ``has_warning`` gets a star."""

    course: Course
    has_warning: bool = False


class PlotPanel(NamedTuple):
    """One or more runs of one setting. The first is drawn in full, and the others as pale lines."""

    title: str
    subtitle: str
    runs: Sequence[PlottedRun]


class _Scales(NamedTuple):
    """What the panels of a row share. The latencies reach from 10 ** ``lowest_power`` ms over some ``decades``."""

    duration_s: float
    most_per_s: float
    lowest_power: int
    decades: int


def draw_figure(rows: Sequence[Sequence[PlotPanel]]) -> str:
    """Return the SVG file with these rows of panels. A panel without runs stays empty."""
    columns = max(map(len, rows), default=1)
    column_width = max(_WIDTH / columns, _MIN_COLUMN_WIDTH)
    runs = [run for row in rows for panel in row for run in panel.runs]
    has_repeats = any(len(panel.runs) > 1 for row in rows for panel in row)
    parts = list(_draw_legend(has_repeats=has_repeats, has_warning=any(run.has_warning for run in runs)))

    top = 4.0 * _LINE_HEIGHT
    for row in rows:
        if not any(panel.runs for panel in row):
            continue
        scales = _fit_scales([run.course.operations for panel in row for run in panel.runs])
        letters = int((column_width - _LEFT - _RIGHT) / _LETTER_WIDTH)
        headings = [(_wrap(panel.title, letters), _wrap(panel.subtitle, letters)) for panel in row]
        heading_height = _LINE_HEIGHT * max(len(title) + len(subtitle) for title, subtitle in headings)

        bottom = top
        for column, (panel, heading) in enumerate(zip(row, headings, strict=True)):
            if panel.runs:
                time = Axis(column * column_width + _LEFT, column_width - _LEFT - _RIGHT, scales.duration_s)
                drawing = _PanelDrawing(panel.runs, time, scales, top + heading_height + _GAP / 2)
                parts += [*_draw_heading(*heading, time.origin, top), *drawing.parts]
                bottom = max(bottom, drawing.bottom)
        top = bottom
    return svg.draw_document("Latency and throughput over time", parts, columns * column_width, top)


def _fit_scales(runs: Sequence[OperationBins]) -> _Scales:
    latencies_ms = [ms for run in runs for ms in (*run.p50_ms, *run.p99_ms) if ms] or [1.0]
    lowest_power = math.floor(math.log10(min(latencies_ms)))
    return _Scales(
        duration_s=max(run.stop_s for run in runs),
        most_per_s=svg.round_up(max(max(*run.answered, *run.failed, *run.unknown) / run.bin_s for run in runs)),
        lowest_power=lowest_power,
        decades=max(math.ceil(math.log10(max(latencies_ms))) - lowest_power, 1),
    )


def _wrap(text: str, letters: int) -> list[str]:
    return textwrap.wrap(text, letters, max_lines=_MAX_TITLE_LINES, placeholder=" …", break_on_hyphens=False)


def _draw_heading(title: Sequence[str], subtitle: Sequence[str], left: float, top: float) -> Iterator[str]:
    for number, line in enumerate([*title, *subtitle]):
        weight = "bold" if number < len(title) else "normal"
        yield draw_text(left, top + 10 + number * _LINE_HEIGHT, line, font_weight=weight)


def _draw_legend(*, has_repeats: bool, has_warning: bool) -> Iterator[str]:
    """Yield a line that explains the marks, and one that explains the curves. Each sign is drawn around (0, 0)."""

    def draw_sample(style: dict[str, str]) -> str:
        return draw("path", d="M-10 0h20", **style)

    marks = {
        "fault": draw("rect", x=-10, y=-6, width=20, height=12, fill=_FAULT),
        "leader elected": _draw_leader(0, 0),
        "failed candidacy": _draw_candidacy(0, 0),
    }
    if has_warning:
        marks["see the run's warning"] = draw_text(0, 6, "*", "middle")
    curves = {
        "median latency; answered calls": draw_sample(_MAIN),
        "99th percentile": draw_sample(_P99),
        "failed": draw_sample(_FAILED),
        "unknown": draw_sample(_UNKNOWN),
    }
    if has_repeats:
        curves["runs after the first"] = draw_sample(_OTHER)

    for y, signs in ((14, marks), (33, curves)):
        x = _LEFT + 10.0
        for text, sign in signs.items():
            yield draw("g", sign + draw_text(15, 4, text), transform=f"translate({x:g} {y})")
            x += 42 + 6.3 * len(text)


class _PanelDrawing:
    """The ``parts`` of a panel, which are added from its top down to its ``bottom``."""

    def __init__(self, runs: Sequence[PlottedRun], time: Axis, scales: _Scales, top: float) -> None:
        self.parts: list[str] = []
        self.bottom = top
        self._time = time
        self._first, *others = (run.course for run in runs)
        self._others = [course.operations for course in others]

        if others:
            for number, run in enumerate(runs, 1):
                name = f"{'* ' if run.has_warning else ''}run {number}"
                middle = self._add_fault_lanes(name, [fault._replace(label="") for fault in run.course.faults])
                self.parts += self._draw_elections(run.course, middle)
        else:
            self._add_fault_lanes("* faults" if runs[0].has_warning else "faults", self._first.faults)
            middle = self._add_lane("elections")
            self.parts += self._draw_labels(self._first.leaders, middle, indent=6)
            self.parts += self._draw_elections(self._first, middle)
        self.bottom += _GAP / 2
        self._add_strip("unknown", lambda run: run.unknown, svg.INK)
        self._add_strip("failed", lambda run: run.failed, svg.RED)
        self._add_latency(scales)
        self._add_throughput(scales)

        label = f"time (s), in bins of {self._first.operations.bin_s:.3g} s"
        self.parts.append(svg.draw_horizontal_axis(time, self.bottom, label))
        self.bottom += _AXIS_HEIGHT

    def _add_lane(self, name: str) -> float:
        """Add an empty lane, and return the height of its middle."""
        middle = self.bottom + _LINE_HEIGHT / 2
        self.bottom += _LINE_HEIGHT
        self.parts.append(draw_text(self._time.origin - 7, middle + 3.5, name, "end", font_size=10))
        self.parts.append(draw_line(self._time.origin, self.bottom, self._time.end, self.bottom, svg.GRID))
        return middle

    def _add_fault_lanes(self, name: str, faults: Sequence[PlotMark]) -> float:
        """Add as many lanes as the faults need, and return the height of the first one's middle."""
        middles: list[float] = []
        for lane in self._assign_lanes(faults):
            middle = self._add_lane("" if middles else name)
            self.parts += [*self._draw_bands(lane, middle - 6, 12), *self._draw_labels(lane, middle, _FAULT_INDENT)]
            middles.append(middle)
        return middles[0]

    def _assign_lanes(self, faults: Sequence[PlotMark]) -> list[list[PlotMark]]:
        """Put each fault into the first lane in which it neither overlaps another one nor covers its name."""
        lanes: list[list[PlotMark]] = [[]]
        for fault in sorted(faults):
            lane = next((lane for lane in lanes if not lane or self._may_follow(lane[-1], fault)), None)
            if lane is None:
                lanes.append([fault])
            else:
                lane.append(fault)
        return lanes

    def _may_follow(self, earlier: PlotMark, fault: PlotMark) -> bool:
        """Whether two faults can be neighbours in a lane. If they have one name, the first label serves both."""
        if fault.start_s < earlier.stop_s:
            return False
        left = min(self._time.place(fault.start_s), self._place_label(fault, _FAULT_INDENT)[0])
        taken = max(self._time.place(earlier.stop_s) + _FAULT_INDENT, self._place_label(earlier, _FAULT_INDENT)[1])
        return fault.label == earlier.label or left >= taken

    def _add_strip(self, name: str, get_counts: Callable[[OperationBins], Sequence[int]], colour: str) -> None:
        """Add a lane that marks each bin with such calls. A single one among thousands would not show in a curve."""
        middle = self._add_lane(name)
        for run in [*self._others, self._first.operations]:
            edges = self._place_edges(run)
            marked = [number for number, count in enumerate(get_counts(run)) if count]
            if path := "".join(f"M{edges[number]:.1f} {middle:g}H{edges[number + 1]:.1f}" for number in marked):
                stroke = colour if run is self._first.operations else _OTHER_RUNS
                self.parts.append(draw("path", d=path, stroke=stroke, stroke_width=6))

    def _add_latency(self, scales: _Scales) -> None:
        def find_heights(latencies_ms: Sequence[float | None]) -> list[float | None]:
            return [math.log10(ms) - scales.lowest_power if ms else None for ms in latencies_ms]

        ticks = {float(decade): 10.0 ** (scales.lowest_power + decade) for decade in range(scales.decades + 1)}
        axis = self._add_plot("latency (ms)", scales.decades, ticks)
        first = self._first.operations
        for run in self._others:
            self._add_curve(run, find_heights(run.p50_ms), axis, _OTHER)
        self._add_curve(first, find_heights(first.p99_ms), axis, _P99)
        self._add_curve(first, find_heights(first.p50_ms), axis, _MAIN)

    def _add_throughput(self, scales: _Scales) -> None:
        ticks = {value: value for value in Axis(0, _PLOT_HEIGHT, scales.most_per_s).list_ticks()}
        axis = self._add_plot("calls per second", scales.most_per_s, ticks)
        first = self._first.operations
        for run in self._others:
            self._add_curve(run, [count / run.bin_s for count in run.answered], axis, _OTHER)
        self._add_curve(first, [count / first.bin_s for count in first.answered], axis, _MAIN)
        for counts, style in ((first.failed, _FAILED), (first.unknown, _UNKNOWN)):
            self._add_curve(first, [count / first.bin_s or None for count in counts], axis, style)

    def _add_plot(self, label: str, most: float, ticks: dict[float, float]) -> Axis:
        """Add an empty plot, and return its axis. ``ticks`` has the number that stands at each height."""
        time = self._time
        self.bottom += _GAP + _PLOT_HEIGHT
        axis = Axis(self.bottom, -_PLOT_HEIGHT, most)
        self.parts += self._draw_bands(self._first.faults, axis.end, _PLOT_HEIGHT)
        for height, number in ticks.items():
            y = axis.place(height)
            self.parts.append(draw_line(time.origin - svg.TICK, y, time.end, y, svg.GRID))
            self.parts.append(draw_text(time.origin - 7, y + 4, f"{number:,.7g}", "end"))
        for x in dict.fromkeys(round(time.place(leader.start_s)) for leader in self._first.leaders):
            self.parts.append(draw("path", d=f"M{x} {axis.origin:g}V{axis.end:g}", stroke=svg.RED, stroke_width=0.6))

        position = f"translate({time.origin - 60:g} {axis.place(most / 2):g}) rotate(-90)"
        self.parts.append(draw_line(time.origin, axis.origin, time.origin, axis.end))
        self.parts.append(draw_text(0, 0, label, "middle", transform=position))
        return axis

    def _add_curve(self, run: OperationBins, values: Sequence[float | None], axis: Axis, style: dict[str, str]) -> None:
        """Add a line with a step for each bin. It has a gap where a value is None."""
        edges = self._place_edges(run)
        steps = []
        for number, value in enumerate(values):
            if value is not None:
                is_joined = number > 0 and values[number - 1] is not None
                move = "V" if is_joined else f"M{edges[number]:.1f} "
                steps.append(f"{move}{axis.place(value):.1f}H{edges[number + 1]:.1f}")
        if steps:
            self.parts.append(draw("path", d="".join(steps), fill="none", **style))

    def _place_edges(self, run: OperationBins) -> list[float]:
        return [self._time.place(number * run.bin_s) for number in range(len(run.ok) + 1)]

    def _draw_bands(self, faults: Sequence[PlotMark], top: float, height: float) -> Iterator[str]:
        """Yield a band for each period with faults. Those that touch are joined, which bounds the file's size."""
        bands: list[list[float]] = []
        for fault in sorted(faults):
            left = self._time.place(fault.start_s)
            right = max(self._time.place(fault.stop_s), left + 1)
            if bands and left <= bands[-1][1]:
                bands[-1][1] = max(bands[-1][1], right)
            else:
                bands.append([left, right])
        for left, right in bands:
            yield draw("rect", x=left, y=top, width=right - left, height=height, fill=_FAULT)

    def _draw_elections(self, course: Course, y: float) -> Iterator[str]:
        """Yield at most one sign of each kind for each pixel."""
        place = self._time.place
        for x in dict.fromkeys(round(place(at_s)) for at_s in course.candidacies_s):
            yield _draw_candidacy(x, y)
        for x in dict.fromkeys(round(place(leader.start_s)) for leader in course.leaders):
            yield _draw_leader(x, y)

    def _draw_labels(self, marks: Sequence[PlotMark], y: float, indent: float) -> Iterator[str]:
        """Yield the labels that have room."""
        taken = self._time.origin
        for mark in sorted(marks):
            left, right = self._place_label(mark, indent)
            if mark.label and left >= taken:
                yield draw_text(left, y + 3.5, mark.label, font_size=10)
                taken = right

    def _place_label(self, mark: PlotMark, indent: float) -> tuple[float, float]:
        """Return both edges of a label. One that would leave the panel stands before its mark."""
        width = 5.6 * len(mark.label)
        left = self._time.place(mark.start_s) + indent
        if left + width > self._time.end + _RIGHT:
            left = max(left - width - 2 * indent, self._time.origin)
        return left, left + width


def _draw_leader(x: float, y: float) -> str:
    return draw("circle", cx=x, cy=y, r=3.5, fill=svg.RED)


def _draw_candidacy(x: float, y: float) -> str:
    return draw("path", d=f"M{x:g} {y:g}m-2.5 -2.5l5 5m0 -5l-5 5", stroke=svg.INK)
