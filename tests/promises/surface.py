"""What raftmon offers to programs, files and command lines, as plain values that can be written down and compared."""

from __future__ import annotations

import argparse
import dataclasses
import enum
import importlib
import inspect
import re
import shlex
import types
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any
from unittest.mock import MagicMock

from tests.support.manual_pages import list_written_pages

_PLACES = re.compile(r" at 0x[0-9a-f]+|/(?:home|root|tmp|work)/\S*")
_PATH = re.compile(r"\b((?:adapters|driver|monitor|setup)(?:/\w+)+)\.py\b")


def _text(value: Any) -> str:
    """A default as text, without what differs from machine to machine."""
    text = _PLACES.sub("", repr(value))
    return text if "<function" not in text else type(value).__name__


def command(parser: argparse.ArgumentParser) -> dict[str, dict[str, Any]]:
    """The arguments of a command: by name, or by place as ``<0>``."""
    found: dict[str, dict[str, Any]] = {}
    for action in parser._actions:
        if isinstance(action, argparse._HelpAction):
            continue
        if isinstance(action, argparse._SubParsersAction):
            for name, below in action.choices.items():
                found |= {f"{name} {argument}": one for argument, one in command(below).items()}
            continue
        described: dict[str, Any] = {"takes": 0 if action.nargs == 0 else action.nargs or 1}
        if action.default not in (None, False, argparse.SUPPRESS):
            described["default"] = _text(action.default)
        if action.choices:
            described["choices"] = sorted(map(str, action.choices))
        for name in action.option_strings or (f"<{sum(one[0] == '<' for one in found)}>",):
            found[name] = described
    return found


_GIVEN = ("Output", "Target")
"""Protocols whose instances raftmon gives to users' classes: those may have more."""
_KINDS = {
    inspect.Parameter.POSITIONAL_ONLY: "/",
    inspect.Parameter.POSITIONAL_OR_KEYWORD: "",
    inspect.Parameter.VAR_POSITIONAL: "*",
    inspect.Parameter.KEYWORD_ONLY: ":",
    inspect.Parameter.VAR_KEYWORD: "**",
}


def _signature(thing: Any) -> list[str]:
    """``name``, ``:name`` for one by keyword only, ``=`` and the default behind it."""
    try:
        parameters = inspect.signature(thing).parameters.values()
    except (TypeError, ValueError):
        return ["*arguments", "**named"]
    return [
        _KINDS[one.kind] + one.name + ("" if one.default is one.empty else f"={_text(one.default)}")
        for one in parameters
        if one.name != "self"
    ]


def _class(thing: type) -> dict[str, Any]:
    found: dict[str, Any] = {"()": _signature(thing)}
    if issubclass(thing, enum.Enum):  # its signature is Python's, and differs between versions
        found = {"()": ["*arguments", "**named"]}
    if getattr(thing, "_is_protocol", False) and thing.__name__ not in _GIVEN:
        found = {"implemented by users": True}
    own = [one for one in thing.__mro__ if one.__module__ not in ("builtins", "typing", "enum")]
    names = {name for one in own for name in (*vars(one), *getattr(one, "__annotations__", {})) if name[0] != "_"}
    names |= (
        {one.name for one in dataclasses.fields(thing) if one.name[0] != "_"}
        if dataclasses.is_dataclass(thing)
        else set()
    )
    for name in sorted(names):
        member = inspect.getattr_static(thing, name, None)
        member = getattr(member, "__func__", member)
        if isinstance(member, enum.Enum):
            found[name] = _text(member.value)
        else:
            is_compiled = inspect.ismethoddescriptor(member) and callable(member)
            found[name] = _signature(member) if inspect.isfunction(member) or is_compiled else "attribute"
    return found


def _member(thing: Any) -> Any:
    if inspect.isclass(thing):
        return _class(thing)
    if isinstance(thing, types.GenericAlias):  # such as tuple[str, int], whose signature differs between Pythons
        return ["*arguments", "**named"]
    if callable(thing):
        return _signature(thing)
    return {str(name): "entry" for name in thing} if isinstance(thing, Mapping) else type(thing).__name__


def module(name: str, names: Iterable[str] | None = None) -> dict[str, Any]:
    """The public names of a module, or what it has of ``names``."""
    found = importlib.import_module(name)
    if names is None:
        names = getattr(found, "__all__", None) or [
            one for one, thing in vars(found).items() if one[0] != "_" and getattr(thing, "__module__", None) == name
        ]
    return {one: _member(getattr(found, one)) for one in sorted(names) if hasattr(found, one)}


def pages(root: Path, without: str = "") -> list[str]:
    """The texts that make promises: README, docs and examples, except the file with the name ``without``."""
    files = [root / "README.md", *list_written_pages(root / "docs"), *sorted((root / "examples").rglob("*.py"))]
    return [file.read_text() for file in files if file.name != without]


def documented_modules(texts: Iterable[str], tops: str = "raftmon") -> list[str]:
    """The modules under these top-level names that the texts import, or name with one of their members."""
    found = set()
    for text in texts:
        named = re.findall(rf"^\s*(?:from|import) ((?:{tops})\b[\w.]*)", text, re.MULTILINE)
        for name in (*named, *re.findall(rf"`((?:{tops})(?:\.\w+)+)", text)):
            parts = name.split(".")
            while parts:
                try:
                    importlib.import_module(".".join(parts))
                    found.add(".".join(parts))
                    break
                except ImportError:
                    parts.pop()
    return sorted(found)


def modules_named_by_path(texts: Iterable[str], root: Path, package: str = "raftmon.") -> list[str]:
    """The modules whose files the texts name or link to, such as ``driver/workloads/base.py``."""
    paths = {path for text in texts for path in _PATH.findall(text) if (root / f"{path}.py").is_file()}
    return sorted(package + path.removesuffix("/__init__").replace("/", ".") for path in paths)


def rule_lines(texts: Iterable[str]) -> dict[str, str]:
    """The lines of the blocks marked ``rules``."""
    blocks = (block for text in texts for block in re.findall(r"```rules\n(.*?)```", text, re.DOTALL))
    return {line.strip(): "rule" for block in blocks for line in block.splitlines() if line.strip()}


def command_lines(texts: Iterable[str], parsers: Mapping[str, argparse.ArgumentParser]) -> dict[str, str]:
    """The lines that call ``raftmon`` and are understood; those with a placeholder may not be."""
    lines = {
        line.strip() for text in texts for line in re.findall(r"^(?:    |\$ )*(raftmon [a-z].*)", text, re.MULTILINE)
    }
    return {line: "command" for line in lines if is_understood(line, parsers)}


def is_understood(line: str, parsers: Mapping[str, argparse.ArgumentParser]) -> bool:
    """Whether the line's arguments are those of its command."""
    try:
        words = shlex.split(re.sub(r"\s{2,}.*|\s+[|>&#].*", "", line))
        parser = parsers[words[1]]
        (parser.parse_intermixed_args if getattr(parser, "intermixed", False) else parser.parse_args)(words[2:])
    except (SystemExit, ValueError, KeyError, IndexError):
        return False
    return True


def fixtures(plugin: Any) -> dict[str, list[str]]:
    """The fixtures and options of the pytest plugin."""
    from raftmon.driver.testing.options import SHORT_NAMES

    class Options(list[str]):
        def getgroup(self, *_: Any) -> Options:
            return self

        def addoption(self, *names: str, **_: Any) -> None:
            self.extend(names)

    options = Options()
    plugin.pytest_addoption(options)
    options += [f"--{name}" for name in SHORT_NAMES]  # the plugin expands these, and does not register them
    names = [
        name
        for name, thing in vars(plugin).items()
        if "Fixture" in type(thing).__name__ or hasattr(thing, "_pytestfixturefunction")
    ]
    return {"fixtures": sorted(names), "options": sorted(options)}


def words() -> dict[str, Any]:
    """What can be named on the command line, with the options of each and their defaults."""
    from raftmon.adapters.registry import SYSTEMS
    from raftmon.driver.checkers.registry import CHECKERS
    from raftmon.driver.run.faults.registry import catalogue
    from raftmon.driver.run.topologies.registry import TOPOLOGIES
    from raftmon.driver.workloads.registry import WORKLOADS
    from raftmon.monitor.raft.codecs.table import BUILT_IN

    return {
        "systems": {name: {} for name in SYSTEMS},
        "checkers": {name: dict.fromkeys(kind.options, "option") for name, kind in CHECKERS.items()},
        "faults": {
            name: {option: _text(known.default) for option, known in kind.options.items()}
            for name, kind in catalogue().items()
        },
        "workloads": {
            name: {option: _text(known.default) for option, known in kind.parameters().items()}
            for name, kind in WORKLOADS.items()
        },
        "topologies": {name: {} for name in TOPOLOGIES},
        "codecs": {codec.name: {} for codec in BUILT_IN},
        "control": control_operations(),
    }


def control_operations() -> dict[str, Any]:
    """What the control socket can be asked; a monitor that is none says so of one that there is not."""
    from raftmon.monitor.control.operations import Control
    from raftmon.setup.errors import InputError

    try:
        Control(MagicMock(), MagicMock(), MagicMock()).answer({"op": "nothing of the kind"})
    except InputError as error:
        refused = str(error)
    else:
        raise AssertionError("an operation that there is not was answered")
    return {name: {} for name in re.split(r"\W+", refused.partition("available: ")[2]) if name}


def calls() -> dict[str, Any]:
    """What each workload asks with its defaults: its parameters, and the digest of its first calls."""
    from raftmon.driver.run.plan import calls_digest
    from raftmon.driver.workloads.registry import WORKLOADS, workload

    made = {name: workload(name) for name in WORKLOADS}
    return {name: {"parameters": one.parameters(), "sha256": calls_digest(one, "1", 5)} for name, one in made.items()}


def parsers() -> dict[str, argparse.ArgumentParser]:
    """Every command's parser."""
    from raftmon.driver.cli.commands import COMMANDS, command_module

    return {name: importlib.import_module(command_module(name)).parser() for name in COMMANDS}


def surface(root: Path) -> dict[str, Any]:
    """All of it, as this checkout has it."""
    from raftmon.driver.testing import plugin

    texts, commands = pages(root), parsers()
    public = [f"raftmon.{file.stem}" for file in (root / "raftmon").glob("*.py") if file.stem != "__init__"]
    # The architecture page is a tour of the internals. Only the names of its modules are kept (programs/*/modules.txt).
    by_path = modules_named_by_path(pages(root, without="architecture.md"), root)
    modules = sorted({*documented_modules(texts), *by_path, *public})
    return {
        "commands": {name: command(parser) for name, parser in commands.items()},
        "modules": {name: module(name) for name in modules},
        "pytest": fixtures(plugin),
        "words": words(),
        "calls": calls(),
        "rules": rule_lines(texts),
        "command lines": command_lines(texts, commands),
    }
