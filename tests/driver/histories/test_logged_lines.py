"""Histories in the lines of a log, as programs of several languages print them."""

import pytest

from raftmon.driver.histories.readers.formats import read_history
from raftmon.setup.errors import InputError

LINES = {
    "a time and a level": '10:02:11 INFO {"process": 0, "type": "TYPE", "f": "write", "value": "a b", "time": AT}',
    "in brackets": '[client-0] {"process": 0, "type": "TYPE", "f": "write", "value": "a b", "time": AT}',
    "logfmt": 'level=info process=0 type=TYPE f=write value="a b" time=AT',
    "Go": '{Process:0 Type:TYPE F:write Value:"a b" Time:AT}',
}


def written(path, line, *more):
    lines = [line.replace("TYPE", kind).replace("AT", at) for kind, at in (("invoke", "1"), ("ok", "2"))]
    path.write_text("\n".join([*lines, *more]) + "\n")
    return path


@pytest.mark.parametrize("name", LINES)
def test_a_line_tells_an_event(tmp_path, name):
    history = read_history(written(tmp_path / "h.log", LINES[name], "the end"))
    assert [(one.process, one.f, one.value, one.call_ns, one.return_ns) for one in history] == [
        (0, "write", "a b", 1, 2)
    ]
    assert history.problems == []
    assert "1 lines are not events" in str(history.notes[-1])


def test_what_cannot_be_read_is_told(tmp_path):
    history = read_history(written(tmp_path / "h.log", LINES["in brackets"], "[client-1] {process 1, type"))
    assert "cannot be parsed" in str(history.problems[0])


def test_a_value_with_blanks_is_not_taken_for_its_first_word(tmp_path):
    with pytest.raises(InputError, match="it contains no history events"):
        read_history(written(tmp_path / "h.log", "{Process:0 Type:TYPE F:write Value:a b Time:AT}"))


def test_yaml_is_named(tmp_path):
    (tmp_path / "h.yaml").write_text("history:\n  - process: 0\n    type: invoke\n")
    with pytest.raises(InputError, match=r"looks like YAML.*yq -o json"):
        read_history(tmp_path / "h.yaml")
