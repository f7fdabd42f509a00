"""A deferred import takes place at the first use of its name, and leaves all other imports alone."""

import builtins
import importlib
import pickle
import sys
import threading

import pytest

from raftmon.setup.util.deferred_imports import deferred_imports

USER = """
from raftmon.setup.util.deferred_imports import deferred_imports

with deferred_imports():
    import toy_library
    from toy_library import double, missing
"""


@pytest.fixture
def user(tmp_path, monkeypatch):
    (tmp_path / "toy_library.py").write_text("LIMIT = 7\ndef double(number): return 2 * number\n")
    (tmp_path / "toy_user.py").write_text(USER)
    monkeypatch.syspath_prepend(tmp_path)
    yield importlib.import_module("toy_user")
    for name in ("toy_user", "toy_library"):
        sys.modules.pop(name, None)


def test_a_function_is_imported_when_it_is_called(user):
    assert not hasattr(user.double, "_pytestfixturefunction")
    assert "toy_library" not in sys.modules
    assert user.double(number=4) == 8
    assert "toy_library" in sys.modules


def test_a_module_is_imported_when_its_attribute_is_read(user):
    assert "toy_library" not in sys.modules
    assert user.toy_library.LIMIT == 7


def test_a_function_can_be_sent_to_another_process(user):
    assert user.double(1) == 2
    assert pickle.loads(pickle.dumps(user.double))(2) == 4


def test_a_missing_name_fails_at_its_use(user):
    with pytest.raises(AttributeError, match="missing"):
        user.missing()


def test_functions_and_other_threads_import_as_usual_during_a_block():
    usual_import = builtins.__import__
    of_thread = {}
    with deferred_imports():
        from pickle import dumps

        thread = threading.Thread(target=exec, args=("from pickle import dumps", of_thread))
        thread.start()
        thread.join()

    assert dumps is of_thread["dumps"] is pickle.dumps
    assert builtins.__import__ is usual_import
