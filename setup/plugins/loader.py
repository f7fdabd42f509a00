"""Loads Python files of users: adapters, codecs, checkers, scenarios and others."""

from __future__ import annotations

import contextlib
import importlib.util
import sys
from collections.abc import Iterator
from importlib.machinery import SourceFileLoader
from pathlib import Path
from types import ModuleType

from raftmon.setup.errors import InputError
from raftmon.setup.plugins.user_code import with_place
from raftmon.setup.util.file_names import has_suffix
from raftmon.setup.util.user_text import read_user_text


def load_failure(error: BaseException) -> str:
    """Return in one line why a user's Python file could not be loaded."""
    return str(error) if isinstance(error, InputError) else with_place(error)


@contextlib.contextmanager
def known_module(module: ModuleType, path: Path) -> Iterator[None]:
    """Register a user's module in ``sys.modules`` during the block. It stays registered unless the block fails.

    Dataclasses and pickle need this. The module can import others from its folder, but installed ones take precedence.
    """
    folder = str(path.resolve().parent)
    if folder not in sys.path:
        sys.path.append(folder)
    before = sys.modules.get(module.__name__)
    sys.modules[module.__name__] = module
    try:
        yield
    except (Exception, SystemExit):
        del sys.modules[module.__name__]
        if before is not None:
            sys.modules[module.__name__] = before
        raise


def load_module(path: Path, noun: str) -> ModuleType:
    """Load a user's Python file, which defines a ``noun``, as a separate module. Raises InputError if that fails."""
    name, file = f"raftmon_{noun}_{path.stem}", path.resolve()
    loader = SourceFileLoader(name, str(file)) if has_suffix(file, ".py") else None  # Python knows no ".PY"
    spec = importlib.util.spec_from_file_location(name, file, loader=loader)
    if spec is None or spec.loader is None:
        raise InputError(f"{path} cannot be loaded as Python")
    module = importlib.util.module_from_spec(spec)
    try:
        read_user_text(path)  # Python's own errors about an encoding do not say what to do
        with known_module(module, path):
            spec.loader.exec_module(module)
    except (Exception, SystemExit) as error:
        raise InputError(f"{path} fails when it is loaded: {load_failure(error)}") from error
    return module
