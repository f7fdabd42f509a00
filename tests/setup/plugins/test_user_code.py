"""An exception is blamed on the file of the user's that had a part in it, and on none where none had."""

import json
import sysconfig
from importlib.metadata import EntryPoint
from pathlib import Path

import pytest

from raftmon.adapters.clients.line_client import LineClient
from raftmon.setup.plugins import user_code
from raftmon.setup.plugins.user_code import place_in_user_code, with_place


def raised(call):
    with pytest.raises(Exception) as caught:
        call()
    error = caught.value
    error.__traceback__ = error.__traceback__.tb_next  # as whoever calls the user's code sees it: without this function
    return error


def compiled(path, text):
    names = {}
    exec(compile(text, str(path), "exec"), names)
    return names


@pytest.mark.parametrize(
    ("body", "line"),
    [
        ("return 1 / 0", 2),
        ("import json; return json.loads('{')", 2),  # Python's own library raised
        ("from raftmon.systems import LineClient; return LineClient(None, 1.0).read('x')", 2),  # raftmon's did, misused
    ],
)
def test_the_innermost_line_of_a_users_file_is_named(tmp_path, body, line):
    path = tmp_path / "mine.py"
    error = raised(compiled(path, f"def ready():\n    {body}\n")["ready"])
    assert place_in_user_code(error) == f"{path}, line {line}, in ready"
    assert with_place(error).startswith(f"{type(error).__name__}: ")
    assert with_place(error).endswith(f"({path}, line {line}, in ready)")


def test_without_a_users_file_nobody_is_blamed():
    for call in (lambda: json.loads("{"), lambda: LineClient(("127.0.0.1", None), 1.0).read("x")):
        error = raised(call)
        error.__traceback__ = error.__traceback__.tb_next  # without this test's own line
        assert place_in_user_code(error) is None
        assert with_place(error) == f"{type(error).__name__}: {error}"


@pytest.mark.parametrize("installed", [True, False])
def test_a_package_in_pythons_folder_is_a_users_where_it_extends_raftmon(monkeypatch, installed):
    points = [EntryPoint("mine", "userpkg.adapter:Mine", "raftmon.systems")] if installed else []
    monkeypatch.setattr(user_code, "added", lambda group: points if group == "raftmon.systems" else [])
    path = Path(sysconfig.get_path("purelib")) / "userpkg" / "adapter.py"
    error = raised(compiled(path, "def command():\n    return [][1]\n")["command"])
    assert (place_in_user_code(error) is not None) is installed


def test_an_exception_without_words_is_called_by_its_kind():
    assert with_place(KeyError()) == "KeyError"
