"""The common frame of all pictures: a time axis over named rows, as SVG. All text that comes from a run is escaped."""

from __future__ import annotations

import html
import math
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import Any

from raftmon.driver.histories.operation import Operation

WIDTH = 1000
LEFT = 130
RIGHT = 12


@dataclass(frozen=True, slots=True)
class TimeAxis:
    """The time axis of a run. Labels count from ``zero_ns``, by default from ``begin_ns``."""

    begin_ns: int
    end_ns: int
    zero_ns: int | None = None

    def x(self, time_ns: float) -> float:
        """Return the position of a time, in SVG units."""
        span = max(self.end_ns - self.begin_ns, 1)
        share = min(max((time_ns - self.begin_ns) / span, 0.0), 1.0)
        return LEFT + share * (WIDTH - LEFT - RIGHT)

    def ticks(self, height: float) -> str:
        """Return lines and labels at round seconds."""
        seconds = max((self.end_ns - self.begin_ns) / 1e9, 1e-9)
        # The smallest of …, 0.5, 1, 2, 5, 10, … seconds that makes at most ten intervals.
        round_steps = (base * 10.0**power for power in range(-6, 7) for base in (1, 2, 5))
        step = next((step for step in round_steps if step >= seconds / 10), seconds)

        parts = []
        zero_ns = self.begin_ns if self.zero_ns is None else self.zero_ns
        first = math.ceil((self.begin_ns - zero_ns) / (step * 1e9))
        for number in range(first, first + int(seconds / step) + 1):
            time_ns = zero_ns + number * step * 1e9
            if time_ns > self.end_ns:
                break
            x = self.x(time_ns)
            parts.append(
                f'<line x1="{x:.1f}" x2="{x:.1f}" y1="0" y2="{height}" class="grid"/>'
                f'<text x="{x:.1f}" y="{height + 13}" class="tick">{number * step:.9g} s</text>'
            )
        return "".join(parts)


ROW = 24
_PLOT_ROWS = 8
_MARGIN = 0.04
_CHARACTER_WIDTH = 6.5


@dataclass(slots=True)
class Frame:
    """A picture with rows of ``ROW`` units below each other, and times (CLOCK_MONOTONIC, ns) on the horizontal axis."""

    axis: TimeAxis
    parts: list[str] = field(default_factory=list)
    rows: int = 0

    def row(self, name: str, height: int = 1) -> float:
        """Add a row, and return the vertical position of its middle."""
        top = self.rows * ROW
        self.rows += height
        self.parts.append(f'<text x="4" y="{top + 16}" class="name">{label(name, 17)}</text>')
        return top + height * ROW / 2

    def bar(self, y: float, from_ns: float, to_ns: float, kind: str, title: str, text: str = "") -> None:
        """Add a bar to a row. ``text`` is written in it if there is room."""
        left = self.axis.x(from_ns)
        right = self.axis.x(to_ns)
        width = max(right - left, 2)
        self.parts.append(
            f'<rect x="{left:.1f}" width="{width:.1f}" y="{y - 8:.1f}" height="16" class="{kind}">'
            f"<title>{label(title, 300)}</title></rect>"
        )
        if text and width > _CHARACTER_WIDTH * len(text):
            self.parts.append(f'<text x="{left + 4:.1f}" y="{y + 4:.1f}" class="in">{label(text)}</text>')

    def mark(self, y: float, time_ns: float, shape: str, title: str) -> None:
        """Add a sign at a time: ``yes`` (filled), ``no`` (hollow), ``bad`` (a cross), ``at`` (a line)."""
        x = self.axis.x(time_ns)
        tag, geometry = {
            "yes": ("circle", f'cx="{x:.1f}" cy="{y:.1f}" r="4"'),
            "no": ("circle", f'cx="{x:.1f}" cy="{y:.1f}" r="4"'),
            "bad": ("path", f'd="M{x - 5:.1f} {y - 5:.1f}l10 10m0 -10l-10 10"'),
            "at": ("path", f'd="M{x:.1f} {y - 10:.1f}v20"'),
        }[shape]
        self.parts.append(f'<{tag} {geometry} class="{shape}"><title>{label(title, 300)}</title></{tag}>')

    def band(self, from_ns: float, to_ns: float, title: str) -> None:
        """Mark a period in all rows so far."""
        left = self.axis.x(from_ns)
        right = self.axis.x(to_ns)
        self.parts.append(
            f'<rect x="{left:.1f}" width="{max(right - left, 2):.1f}" y="0" height="{self.rows * ROW}" class="fault">'
            f"<title>{label(title, 300)}</title></rect>"
        )

    def plot(self, name: str, least: int, most: int) -> Callable[[float], float]:
        """Add a tall row for values from ``least`` to ``most``. Return a function that maps a value to its y."""
        middle = self.row(name, _PLOT_ROWS)
        bottom = middle + _PLOT_ROWS * ROW / 2 - 8
        top = middle - _PLOT_ROWS * ROW / 2 + 10
        for value, y in ((least, bottom), (most, top)):
            self.parts.append(f'<text x="106" y="{y:.0f}" text-anchor="end" class="tick">{value:,}</text>')
        return lambda value: bottom - (bottom - top) * (value - least) / max(most - least, 1)

    def line(self, points: Iterable[tuple[float, float]], kind: str, title: str) -> None:
        """Add a line through (time, vertical position)."""
        path = "L".join(f"{self.axis.x(time_ns):.1f} {y:.1f}" for time_ns, y in points)
        self.parts.append(f'<path d="M{path}" class="line {kind}"><title>{label(title, 200)}</title></path>')

    def svg(self, title: str, legend: str = "") -> str:
        """Return the picture with its axis and title. Screen readers read the title."""
        height = self.rows * ROW
        legend_html = f" <span>{label(legend, 300)}</span>" if legend else ""
        caption = f"<figcaption>{label(title, 300)}{legend_html}</figcaption>"
        return (
            f'<figure tabindex="0">{caption}'
            f'<svg viewBox="0 0 {WIDTH} {height + 18}" role="img" aria-label="{label(title, 300)}">'
            f"{self.axis.ticks(height)}{''.join(self.parts)}</svg></figure>"
        )


def label(value: Any, most: int = 60) -> str:
    """Return the value as escaped text on one line, cut at ``most`` characters."""
    text = " ".join(str(value).split())
    return html.escape(text if len(text) <= most else f"{text[: most - 1]}…")


def frame_of(operations: Iterable[Operation], zero_ns: int | None) -> Frame | None:
    """Return a frame over the times of these operations, or None if there are none."""
    times: list[int] = []
    for operation in operations:
        times += [operation.call_ns] if operation.return_ns is None else [operation.call_ns, operation.return_ns]
    if not times:
        return None

    first_ns = min(times)
    last_ns = max(times)
    margin_ns = max(int((last_ns - first_ns) * _MARGIN), 1000)
    return Frame(TimeAxis(first_ns - margin_ns, last_ns + margin_ns, zero_ns=first_ns if zero_ns is None else zero_ns))
