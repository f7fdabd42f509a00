"""The parts that all figures in SVG files share. They avoid CSS, which converters to PDF may ignore."""

from __future__ import annotations

import html
import math
from collections.abc import Iterable
from typing import NamedTuple

from raftmon.driver.escaping import neutral

INK = "#222"
GRID = "#ddd"
BLUE = "#0072b2"
RED = "#c2410c"
"""Blue and red also differ for colour-blind readers."""
TICK = 4
_MAX_STEPS = 6
_MIN_STEP_PIXELS = 18


class Axis(NamedTuple):
    """Maps the values from 0 to ``most`` to pixels from ``origin`` on. An axis that points up has a negative length."""

    origin: float
    length: float
    most: float

    @property
    def end(self) -> float:
        """The pixel of the largest value."""
        return self.origin + self.length

    def place(self, value: float) -> float:
        """Return the pixel of a value, or of the nearest end."""
        return self.origin + self.length * min(1.0, max(0.0, value / self.most))

    def list_ticks(self) -> list[float]:
        """Return a few round values, with room for their numbers."""
        step = _choose_step(self.most, min(_MAX_STEPS, abs(self.length) / _MIN_STEP_PIXELS))
        return [number * step for number in range(math.floor(round(self.most / step, 6)) + 1)]


def _choose_step(most: float, most_steps: float = _MAX_STEPS) -> float:
    power = 10.0 ** math.floor(math.log10(most / most_steps))
    return next(power * factor for factor in (1, 2, 5, 10, 20) if power * factor * most_steps >= most)


def round_up(value: float) -> float:
    """Return the end of an axis that includes a value."""
    value = max(value, 1.0)
    step = _choose_step(value)
    return step * math.ceil(value / step)


def draw(tag: str, content: str = "", **attributes: str | float) -> str:
    """Return an element. ``content`` is markup, and an underscore in an attribute's name stands for a hyphen."""
    words = [tag]
    for name, value in attributes.items():
        text = html.escape(value) if isinstance(value, str) else f"{round(value, 1):g}"
        words.append(f'{name.replace("_", "-")}="{text}"')
    return f"<{' '.join(words)}>{content}</{tag}>" if content else f"<{' '.join(words)}/>"


def draw_text(x: float, y: float, text: str, anchor: str = "start", **attributes: str | float) -> str:
    """Return a text whose start, middle or end is at ``x``."""
    return draw("text", _escape(text), x=x, y=y, text_anchor=anchor, **attributes)


def _escape(text: str) -> str:
    """Return a user's text as markup. Control characters and two noncharacters would make the file invalid XML."""
    return html.escape(neutral(text).translate({0xFFFE: None, 0xFFFF: None}))


def draw_line(x1: float, y1: float, x2: float, y2: float, colour: str = INK) -> str:
    """Return a thin line."""
    return draw("line", x1=x1, y1=y1, x2=x2, y2=y2, stroke=colour)


def draw_horizontal_axis(axis: Axis, y: float, label: str) -> str:
    """Return an axis with its ticks, numbers and label below it."""
    parts = [draw_line(axis.origin, y, axis.end, y), draw_text(axis.place(axis.most / 2), y + 31, label, "middle")]
    for value in axis.list_ticks():
        x = axis.place(value)
        parts += [draw_line(x, y, x, y + TICK), draw_text(x, y + 16, f"{value:,g}", "middle")]
    return "".join(parts)


def draw_document(title: str, parts: Iterable[str], width: float, height: float) -> str:
    """Return an SVG file with a white background."""
    background = draw("rect", width=width, height=height, fill="#fff")
    content = "\n".join([draw("title", _escape(title)), background, *parts])
    document = draw(
        "svg",
        content,
        xmlns="http://www.w3.org/2000/svg",
        viewBox=f"0 0 {width:g} {height:g}",
        role="img",
        font_family="Helvetica, Arial, sans-serif",
        font_size=12,
        fill=INK,
    )
    return f"{document}\n"
