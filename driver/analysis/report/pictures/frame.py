"""The common frame of all pictures: a time axis over named rows, as SVG. All text that comes from a run is escaped."""

from __future__ import annotations

import html
import math
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import Any

from raftmon.driver.histories.operation import Operation

WIDTH, LEFT, RIGHT = 1000, 130, 12


@dataclass(frozen=True, slots=True)
class Axis:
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
        step = next(
            (base * 10.0**power for power in range(-6, 7) for base in (1, 2, 5) if base * 10.0**power >= seconds / 10),
            seconds,
        )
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


ROW, _TALL = 24, 8
_MARGIN = 0.04


@dataclass(slots=True)
class Frame:
    """A picture with rows of ``ROW`` units below each other, and times (CLOCK_MONOTONIC, ns) on the horizontal axis."""

    axis: Axis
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
        left, right = self.axis.x(from_ns), self.axis.x(to_ns)
        wide = max(right - left, 2)
        self.parts.append(
            f'<rect x="{left:.1f}" width="{wide:.1f}" y="{y - 8:.1f}" height="16" class="{kind}">'
            f"<title>{label(title, 300)}</title></rect>"
        )
        if text and wide > 6.5 * len(text):
            self.parts.append(f'<text x="{left + 4:.1f}" y="{y + 4:.1f}" class="in">{label(text)}</text>')

    def mark(self, y: float, time_ns: float, shape: str, title: str) -> None:
        """Add a sign at a time: ``yes`` (filled), ``no`` (hollow), ``bad`` (a cross), ``at`` (a line)."""
        x = self.axis.x(time_ns)
        tag, drawn = {
            "yes": ("circle", f'cx="{x:.1f}" cy="{y:.1f}" r="4"'),
            "no": ("circle", f'cx="{x:.1f}" cy="{y:.1f}" r="4"'),
            "bad": ("path", f'd="M{x - 5:.1f} {y - 5:.1f}l10 10m0 -10l-10 10"'),
            "at": ("path", f'd="M{x:.1f} {y - 10:.1f}v20"'),
        }[shape]
        self.parts.append(f'<{tag} {drawn} class="{shape}"><title>{label(title, 300)}</title></{tag}>')

    def band(self, from_ns: float, to_ns: float, title: str) -> None:
        """Mark a period in all rows so far."""
        left, right = self.axis.x(from_ns), self.axis.x(to_ns)
        self.parts.append(
            f'<rect x="{left:.1f}" width="{max(right - left, 2):.1f}" y="0" height="{self.rows * ROW}" class="fault">'
            f"<title>{label(title, 300)}</title></rect>"
        )

    def plot(self, name: str, least: int, most: int) -> Callable[[float], float]:
        """Add a high row for values from ``least`` to ``most``. Return the vertical position of a value."""
        middle = self.row(name, _TALL)
        low, high = middle + _TALL * ROW / 2 - 8, middle - _TALL * ROW / 2 + 10
        for value, y in ((least, low), (most, high)):
            self.parts.append(f'<text x="106" y="{y:.0f}" text-anchor="end" class="tick">{value:,}</text>')
        return lambda value: low - (low - high) * (value - least) / max(most - least, 1)

    def line(self, points: Iterable[tuple[float, float]], kind: str, title: str) -> None:
        """Add a line through (time, vertical position)."""
        path = "L".join(f"{self.axis.x(time_ns):.1f} {y:.1f}" for time_ns, y in points)
        self.parts.append(f'<path d="M{path}" class="line {kind}"><title>{label(title, 200)}</title></path>')

    def svg(self, title: str, legend: str = "") -> str:
        """Return the picture with its axis and title. Screen readers read the title."""
        height = self.rows * ROW
        caption = (
            f"<figcaption>{label(title, 300)}{f' <span>{label(legend, 300)}</span>' if legend else ''}</figcaption>"
        )
        return (
            f'<figure>{caption}<svg viewBox="0 0 {WIDTH} {height + 18}" role="img" aria-label="{label(title, 300)}">'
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
    margin = max(int((max(times) - min(times)) * _MARGIN), 1000)
    return Frame(Axis(min(times) - margin, max(times) + margin, min(times) if zero_ns is None else zero_ns))
