"""Objects as Python and JavaScript print them: the quick way gives what the thorough one does, or nothing."""

from __future__ import annotations

import json
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftmon.driver.histories.readers import cells
from raftmon.driver.histories.readers.formats import detect

_TEXTS = st.text("ab,:{}[] None'\"x1\\", max_size=14) | st.sampled_from(
    ["None", "x, None", ", y: 3", ": None", "{a: 1}"]
)
_VALUES = st.recursive(
    st.none() | st.booleans() | st.integers(-5, 10**20) | _TEXTS | st.floats(allow_nan=False, allow_infinity=False),
    lambda inside: st.lists(inside, max_size=3) | st.dictionaries(_TEXTS, inside, max_size=3),
    max_leaves=6,
)


def as_javascript(value: Any) -> str:
    if isinstance(value, str):
        return "'" + value.replace("\\", "\\\\").replace("'", "\\'") + "'"
    if isinstance(value, list):
        return f"[ {', '.join(map(as_javascript, value))} ]"
    if isinstance(value, dict):
        names = {name: name if name.isidentifier() else as_javascript(name) for name in value}
        return f"{{ {', '.join(f'{names[name]}: {as_javascript(one)}' for name, one in value.items())} }}"
    return "undefined" if value is None else json.dumps(value)


def read(text: str) -> str:
    try:
        return repr(cells.mended_json(text))
    except ValueError:
        return "no value"


@pytest.mark.slow
@given(st.dictionaries(st.sampled_from(["a", "type", "x1"]), _VALUES, max_size=4))
def test_the_quick_way_gives_what_the_thorough_one_does(event: dict[str, Any]) -> None:
    for text in (repr(event), as_javascript(event), json.dumps(event)):
        quick = read(text)
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(cells, "quickly_json", lambda _text: None)
            assert quick == read(text), text


def test_most_lines_go_the_quick_way_and_are_no_edn() -> None:
    event = {"index": 0, "process": 3, "f": "read", "key": "k0", "type": "invoke", "value": None, "time_ns": 137}
    assert cells.quickly_json(repr(event)) == event
    assert cells.quickly_json(as_javascript(event)) == event
    assert detect(as_javascript(event)) == "jsonl"
