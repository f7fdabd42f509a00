"""Imports that stand at the top of a module, and take place when their names are first used.

A small command spends most of its time on imports, and most of them serve options or inputs that it was not given.
An import inside a function avoids that, but hides what a module depends on. So write it after the other imports:

    with deferred_imports():
        from raftmon.driver.analysis.report.report import render_report

Type checkers, editors and the contracts of ``setup.cfg`` see an ordinary import. At run time the name is a stand-in,
which can be called and has the public attributes of the real object, but is not that object. So it cannot be a base
class, or stand in ``isinstance``, ``except`` or an operator. For these and for constants, import the module, and write
``module.NAME``. ``tests/conventions/test_deferred_imports.py`` checks each use.
"""

from __future__ import annotations

import builtins
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from types import ModuleType, SimpleNamespace
from typing import Any

_REPLACING = threading.Lock()


class _StandIn:
    """A module, or a name in it. The name is looked up at each use, so it follows the patches of tests."""

    __slots__ = ("_module", "_module_name", "_name")

    def __init__(self, module_name: str, name: str | None) -> None:
        self._module_name = module_name
        self._name = name
        self._module: ModuleType | None = None

    def __call__(self, /, *arguments: Any, **named: Any) -> Any:
        return self._find()(*arguments, **named)

    def __getattr__(self, attribute: str) -> Any:
        if attribute.startswith("_"):  # pytest and inspect probe every global of a module
            raise AttributeError(attribute)
        return getattr(self._find(), attribute)

    def __reduce__(self) -> tuple[Any, ...]:
        return _StandIn, (self._module_name, self._name)

    def _find(self) -> Any:
        if self._module is None:
            self._module = __import__(self._module_name, fromlist=[self._name] if self._name else [])
        return getattr(self._module, self._name) if self._name else self._module


@contextmanager
def deferred_imports() -> Iterator[None]:
    """Defer the imports of a block at the top of a module. Other threads import as usual meanwhile."""
    thread = threading.get_ident()

    def defer(module: str, globals: Any = None, locals: Any = None, fromlist: Any = (), level: int = 0) -> Any:
        # A finalizer or a signal's handler may import in this thread, but not from the top of a module.
        if threading.get_ident() != thread or globals is None or locals is not globals or fromlist == []:
            return usual_import(module, globals, locals, fromlist, level)
        if fromlist is None:
            return _StandIn(module, None)
        return SimpleNamespace(**{name: _StandIn(module, name) for name in fromlist})

    with _REPLACING:
        usual_import = builtins.__import__
        builtins.__import__ = defer  # type: ignore[assignment]
        try:
            yield
        finally:
            builtins.__import__ = usual_import
