"""Turns a TOML file into a row of the table of systems."""

from __future__ import annotations

import functools
import os
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from raftmon.adapters.declarations import SystemKind
from raftmon.adapters.described.adapter import DescribedAdapter, FormingAdapter, LocalReadAdapter
from raftmon.adapters.described.description import Description
from raftmon.adapters.described.templates import parse_command
from raftmon.adapters.hooks import LOCAL_READS
from raftmon.adapters.maelstrom.adapter import MaelstromAdapter
from raftmon.monitor.raft.codecs.table import all_codecs, codec_of
from raftmon.setup.errors import InputError
from raftmon.setup.util.user_text import read_user_text


class DescribedMaelstromAdapter(MaelstromAdapter):
    """A Maelstrom node whose program and claims are in a file."""

    description: Description

    def __init__(self, options: Mapping[str, Any] | None = None) -> None:
        only_leader_answers = self.description.values.get("only_leader_answers")
        super().__init__({"only_leader_answers": only_leader_answers, **(options or {})})
        self.has_secrets = self.description.keep_secrets()
        self.locate_node()

    def locate_node(self) -> list[str]:
        template = "$SERVER" if self.server else self.description.values["maelstrom"]
        with self.description.locating("maelstrom"):
            return parse_command(template, self.description.path.parent, self.server)


def load_system(name: str) -> SystemKind:
    """Return the system that a file describes. Raises InputError if the file is missing or wrong."""
    return _make_system(*_read_file(name))


def has_own_codec(name: str) -> bool:
    """Whether a file names a codec that is not built in. Raises InputError if the file is missing or wrong."""
    codec = Description(*_read_file(name)).codec
    return bool(codec) and codec_of(codec) is None


def _read_file(name: str) -> tuple[Path, str]:
    """Return a file's absolute path and its text."""
    path = Path(os.path.abspath(name))
    try:
        return path, read_user_text(path)
    except FileNotFoundError as error:
        raise InputError(f"the system {name!r} cannot be loaded: there is no file {path}") from error
    except OSError as error:
        raise InputError(f"{path} cannot be read ({error.strerror}): give a TOML file") from error


@functools.lru_cache(maxsize=16)
def _make_system(path: Path, text: str) -> SystemKind:
    """Return the system of a TOML file. Its adapter is a new subclass with the description as class attributes."""
    description = Description(path, text)
    if description.codec:
        with description.locating("codec"):
            all_codecs([description.codec])  # raises InputError if it is unknown or cannot be loaded

    base = DescribedMaelstromAdapter if "maelstrom" in description.values else DescribedAdapter
    traits = description.apply_traits(base.raft_traits)

    # Searches read these from the class, before they make an adapter.
    attributes = {
        "name": path.name,
        "description": description,
        "speaks": description.speaks,
        "raft_traits": traits,
        "survives": tuple(description.values.get("survives", base.survives)),
        "clean_exit_codes": tuple(description.values.get("clean_exit_codes", ())),
        "promises": {"register": LOCAL_READS} if traits.reads == "local" else {},
    }
    extensions = _choose_extensions(description.values) if base is DescribedAdapter else []
    adapter = type(base.__name__, (*extensions, base), attributes)
    return SystemKind(adapter, f"described by {path.name}", server_is_command=True)


def _choose_extensions(values: Mapping[str, Any]) -> list[type[DescribedAdapter]]:
    """Return the classes with the capabilities that the file's keys provide."""
    extensions: list[type[DescribedAdapter]] = []
    if "init" in values or "join" in values:
        extensions.append(FormingAdapter)
    if "local_get" in values or values.get("reads") == "local":
        extensions.append(LocalReadAdapter)
    return extensions
