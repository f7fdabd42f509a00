"""Fills the templates of all pages: the HTML files in the folders ``web`` of ``driver``.

``frame.html`` makes an offline page: one file with its styles, scripts and data, which loads nothing. ``parts.html``
has what pages share.
"""

from __future__ import annotations

import html
import re
from functools import cache
from importlib.resources import files
from typing import TYPE_CHECKING, Any

import orjson
from markupsafe import Markup, escape

from raftmon.driver.escaping import TURNS_DIRECTION, neutral
from raftmon.driver.quantities import counted, format_duration
from raftmon.driver.storage.incidents import SHOWN_INCIDENTS, Incident
from raftmon.driver.storage.index import LIKE

if TYPE_CHECKING:
    from jinja2 import Environment

SIGNS = {"valid": "✓", "invalid": "✗", "unknown": "?", "live": "●", "error": "!", "none": "–"}
"""A sign for each verdict, so that colour is never the only one."""
_FROM_THE_RIGHT = re.compile("[\u0590-\u08ff\ufb1d-\ufdff\ufe70-\ufefc]+")


@cache
def _templates() -> Environment:
    from jinja2 import Environment, PackageLoader, StrictUndefined  # takes 0.1 s, and most commands write no page

    environment = Environment(
        loader=PackageLoader("raftmon.driver", ""),
        autoescape=True,
        undefined=StrictUndefined,
        trim_blocks=True,
        lstrip_blocks=True,
        keep_trailing_newline=True,
        finalize=lambda value: "" if value is None else value,
    )
    environment.filters |= {
        "code": mark_code,
        "counted": counted,
        "drawn": drawn_text,
        "duration": format_duration,
        "incident": Incident.from_json,
        "json": embedded_json,
        "figure": format_figure,
    }
    environment.globals |= {
        "web": read_web_file,
        "SIGNS": SIGNS,
        "LIKE": LIKE,
        "SHOWN_INCIDENTS": SHOWN_INCIDENTS,
    }
    return environment


def render(template: str, **data: Any) -> str:
    """Return the page that a template makes of this data, such as ``report/web/report.html``.

    Texts are escaped, and None is empty. Control characters are spelled as on a terminal.
    Raises KeyError if the template needs data that is missing.
    """
    from jinja2 import UndefinedError

    try:
        page = _templates().get_template(template).render(data)
    except UndefinedError as error:
        raise KeyError(str(error)) from error
    return neutral(page)


def read_web_file(name: str) -> Markup:
    """Return a script or a style sheet of the report, or another one by its path below ``driver``."""
    path = name if "/" in name else f"analysis/report/web/{name}"
    return Markup(files("raftmon.driver").joinpath(path).read_text(encoding="utf-8"))


def format_figure(value: Any) -> str:
    """Return a value for a table: ``1,234``, ``16.5``, ``yes``, or several of them. None is empty."""
    match value:
        case bool():
            return "yes" if value else "no"
        case int() | float():
            return f"{value:,.0f}" if abs(value) >= 100 else f"{value:.3g}"
        case list() | tuple():
            return "; ".join(map(format_figure, value))
        case dict():
            return ", ".join(f"{name}: {format_figure(each)}" for name, each in value.items())
    return "" if value is None else str(value)


def drawn_text(text: str) -> Markup:
    """Return escaped text in which right-to-left words do not change the order of the rest."""
    return Markup(_FROM_THE_RIGHT.sub(r"<bdi>\g<0></bdi>", html.escape(text)))


def mark_code(text: str, beginning: str = "raftmon ") -> Markup:
    """Return escaped text in which the parts in backticks are code, if they have this beginning.

    A sentence that quotes keys or values must keep their backticks. Pass "" for one that quotes none.
    """
    return Markup(re.sub(f"`({beginning}[^`]+)`", r"<code>\1</code>", str(escape(text))))


def embedded_json(value: Any) -> Markup:
    """Return JSON that is safe in a page's script element: nothing in it can end that element."""
    text = orjson.dumps(value, default=str, option=orjson.OPT_NON_STR_KEYS).decode()
    text = TURNS_DIRECTION.sub(lambda match: "\\" + neutral(match.group()), text)
    return Markup(text.replace("<", "\\u003c").replace("\u2028", "\\u2028").replace("\u2029", "\\u2029"))
