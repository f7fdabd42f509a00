"""Reads and checks the TOML file that describes a system."""

from __future__ import annotations

import contextlib
import dataclasses
import re
from collections.abc import Collection, Iterator
from pathlib import Path
from typing import Any

from raftmon.adapters.described import templates
from raftmon.adapters.hooks import SURVIVES
from raftmon.adapters.raft_traits import READS, RaftTraits
from raftmon.setup.errors import InputError, suggestion
from raftmon.setup.plugins.raft_wire import INFER, NAME, raft_by_names
from raftmon.setup.plugins.registry import is_file
from raftmon.setup.util.notices import notify_once
from raftmon.setup.util.pasted_text import SPACE, describe_character
from raftmon.setup.util.proto_files import compile_proto
from raftmon.setup.util.secret_variables import keep_secrets
from raftmon.setup.util.toml_files import parse_toml

KEYS: dict[str, tuple[type | tuple[type, ...], str]] = {
    "node": (str, '"./server --id {i} --peers {others}"'),
    "peer": (str, '"{host}:7000"'),
    "separator": (str, '","'),
    "files": (dict, '{"cluster.conf" = "{all}"}'),
    "init": ((str, list), '"--bootstrap"'),
    "join": ((str, list), '"--join {leader}:8000"'),
    "put": (str, '"PUT http://{host}:8000/kv/{key} {value}"'),
    "get": (str, '"GET http://{host}:8000/kv/{key}"'),
    "local_get": (str, '"GET http://{host}:8000/kv/{key}?stale"'),
    "cas": (str, '"PUT http://{host}:8000/kv/{key}?if={expected} {value}"'),
    "headers": (dict, '{Accept = "text/plain"}'),
    "not_leader": (str, '"^503"'),
    "missing": (str, '"^404"'),
    "mismatch": (str, '"^409"'),
    "failed": (str, '"timeout"'),
    "maelstrom": (str, '"./node"'),
    "only_leader_answers": (bool, "true"),
    "answers_before_commit": (bool, "true"),
    "reads": (str, '"local"'),
    "survives": (list, '["crash"]'),
    "clean_exit_codes": (list, "[1]"),
    "election_timeout_ms": (list, "[150, 300]"),
    "traits": (dict, "{check_quorum = true}"),
    "codec": (str, '"hashicorp-raft"'),
    "peers_speak": (str, '"http"'),
    "proto": ((str, list), '"raft.proto"'),
    "descriptor": (str, '"raft.binpb"'),
    "fields": (dict, '{prevIdx = "prevLogIndex"}'),
    "messages": (dict, '{Replicate = "AppendEntries"}'),
    "outcomes": (dict, '{Stored = "success"}'),
    "first_index": (int, "1"),
    "group": (str, '"port"'),
}
"""The type of each key, and an example."""

_DEFAULT_PATTERNS = {
    "not_leader": r'(?i)(not|wrong)[ _-]?(the |a )?leader\b(?!": ?(false|null))',
    "missing": r"(?i)^(404|(OK |EXIT \d+ )?NOT_FOUND)\b|key[ _]?not[ _]?found|no[ _]?(such[ _])?key",
    "mismatch": r"^(409|412)\b",
    "failed": r'(?i)"(ok|success)": ?false|"err(or)?": ?"(?!ok"|")|^OK -?ERR',
}
_NEVER = "(?!)"
_MAX_EXIT_CODE = 255
_REQUIRED = ("node", "put", "get")
REQUESTS = ("put", "get", "local_get", "cas")
_OF_NODES = ("node", "init", "join", "peer", "separator", "files")
_OF_COMMAND = ("node", "maelstrom", "init", "join")
_NOT_WITH_MAELSTROM = (*_OF_NODES, *REQUESTS, *_DEFAULT_PATTERNS, "headers", "answers_before_commit")
_USED_AS_WRITTEN = (*REQUESTS, "peer", "separator", *_DEFAULT_PATTERNS)
"""Keys in which a pasted space gets a warning. In a command, it is refused when the command is split."""
_CORRECTIONS = ("fields", "messages", "outcomes", "first_index")
_TRANSPORTS = ("grpc", "net/rpc", "http", "lines")
_PLACEHOLDERS = {
    "node": ((*templates.NODE_WORDS, "flags"), ()),
    "init": (templates.NODE_WORDS, ()),
    "join": (templates.JOIN_WORDS, ()),
    "maelstrom": (("here",), ()),
    "peer": (templates.MEMBER_WORDS, ()),
    "get": (templates.GET_WORDS, ("key",)),
    "local_get": (templates.GET_WORDS, ("key",)),
    "put": (templates.PUT_WORDS, ("key", "value")),
    "cas": (templates.CAS_WORDS, ("key", "expected", "value")),
}
"""The known and the required placeholders of each template."""
_TRAIT_TYPES: dict[str, type] = {
    **{field.name: bool for field in dataclasses.fields(RaftTraits) if isinstance(field.default, bool)},
    **dict.fromkeys(("append_entries", "append_bytes", "snapshot_writes", "window_appends"), int),
    "weakest_disk": str,
}


def _check_choice(value: object, choices: Collection[str]) -> None:
    if not isinstance(value, str) or value not in choices:
        raise InputError(f"{value!r} is unknown; {suggestion(str(value), choices)}(available: {', '.join(choices)})")


class Description:
    """A checked file. Raises InputError with the line of the first mistake.

    ``values`` are the keys as written, ``patterns`` classify responses, and ``speaks`` configures the codec.
    """

    def __init__(self, path: Path, text: str) -> None:
        self.path = path
        self._lines = text.split("\n")
        try:
            self.values: dict[str, Any] = parse_toml(text)
        except InputError as error:
            raise InputError(f"{path}: {error}") from error

        for key, value in self.values.items():
            with self.locating(key):
                self._check_type(key, value)
                self._check_value(key, value)
            if key in _USED_AS_WRITTEN and (space := SPACE.search(value)):
                notify_once(
                    f"{self._locate(key)}: this has the character {describe_character(space[0])}, which is used as it "
                    "is: replace it with a plain space, unless you mean it"
                )

        for key in _REQUIRED:
            if key not in self.values and "maelstrom" not in self.values:
                raise InputError(f"{path} lacks {key}: add a line such as {key} = {KEYS[key][1]}")

        self.patterns = {key: self._compile_pattern(key) for key in _DEFAULT_PATTERNS}
        self.descriptor = self._read_descriptor()
        self.codec = self._find_codec()
        corrections: dict[str, Any] = {key: self.values.get(key) for key in _CORRECTIONS}
        corrections["group"] = self.values.get("group", INFER)
        self.speaks = raft_by_names(descriptor=self.descriptor, codec=self.codec, **corrections)

    @contextlib.contextmanager
    def locating(self, key: str) -> Iterator[None]:
        """Add the file, the line and the key to an InputError of the block."""
        try:
            yield
        except InputError as error:
            raise InputError(f"{self._locate(key)}: {error}") from error

    def _locate(self, key: str) -> str:
        """Return the file, the line that defines a key, and the key."""
        # TOML defines a key as ``key = …``, ``key.sub = …`` or ``[key]``, with or without quotes.
        definition = re.compile(rf"""\s*\[*["']?{re.escape(key)}["']?\s*[=.\]]""")
        number = next((number for number, line in enumerate(self._lines, 1) if definition.match(line)), 1)
        return f"{self.path}, line {number}, {key}"

    def keep_secrets(self) -> bool:
        """Keep the secrets in the file's variables, nodes' commands and headers. Return whether there are any."""
        secrets = []
        for key in (*_OF_COMMAND, *REQUESTS):
            value = self.values.get(key, ())
            for template in [value] if isinstance(value, str) else value:
                secrets += templates.list_template_secrets(template, only_variables=key in REQUESTS)
        for name, template in self.values.get("headers", {}).items():
            secrets += templates.list_template_secrets(template, name=name)
        keep_secrets(secrets)
        return bool(secrets)

    def apply_traits(self, defaults: RaftTraits) -> RaftTraits:
        """Return ``defaults`` with the traits that the file declares."""
        traits = {**self.values.get("traits", {}), "reads": self.values.get("reads", defaults.reads)}
        if timeouts_ms := self.values.get("election_timeout_ms"):
            traits["election_timeout_s"] = tuple(timeout_ms / 1000 for timeout_ms in timeouts_ms)
        with self.locating("traits"):
            return dataclasses.replace(defaults, **traits)

    def _check_type(self, key: str, value: Any) -> None:
        """Raise InputError if a key of the file is unknown, or its value has the wrong type."""
        if key not in KEYS:
            raise InputError(f"unknown key; {suggestion(key, KEYS)}(available: {', '.join(KEYS)})")
        if key in _NOT_WITH_MAELSTROM and "maelstrom" in self.values:
            raise InputError("this key has no meaning for a Maelstrom node: remove it")

        expected, example = KEYS[key]
        is_right = isinstance(value, expected)
        if is_right and key in ("files", "headers"):
            is_right = all(isinstance(text, str) for text in value.values())
        elif is_right and key in ("proto", "init", "join"):
            is_right = bool(value) and all(isinstance(text, str) for text in value)
        elif is_right and key == "clean_exit_codes":
            is_right = all(type(code) is int and 0 <= code <= _MAX_EXIT_CODE for code in value)
        elif is_right and key == "election_timeout_ms":
            is_right = [type(number) for number in value] == [int, int] and 0 < value[0] <= value[1]
        if not is_right:
            raise InputError(f"{value!r} has the wrong form: write it like {key} = {example}")

    def _check_value(self, key: str, value: Any) -> None:
        """Raise InputError if a key's value, which has the right type, is invalid."""
        if key in _PLACEHOLDERS:
            templates.check_placeholders(value if isinstance(value, str) else " ".join(value), *_PLACEHOLDERS[key])
        elif key in (*_CORRECTIONS, "group"):
            raft_by_names(**{key: value})  # the codec checks its own options
        elif key == "reads":
            _check_choice(value, READS)
        elif key == "peers_speak":
            _check_choice(value, _TRANSPORTS)
            if value == "grpc" and not self.values.keys() & {"proto", "descriptor"}:
                raise InputError('gRPC sends no names of fields: add proto = "FILE.proto"')
        elif key == "survives":
            for fault in value:
                _check_choice(fault, SURVIVES)
        elif isinstance(value, dict):
            self._check_table(key, value)

    def _check_table(self, key: str, value: dict[str, Any]) -> None:
        """Raise InputError for an invalid entry in the table ``traits``, ``headers`` or ``files``."""
        if key == "traits":
            for name, setting in value.items():
                _check_choice(name, _TRAIT_TYPES)
                if type(setting) is not _TRAIT_TYPES[name]:
                    raise InputError(f"{name} is {setting!r}: give a value of the type {_TRAIT_TYPES[name].__name__}")
        elif key == "headers":
            for template in value.values():
                templates.check_placeholders(template, templates.GET_WORDS)
        elif key == "files":
            for name, template in value.items():
                if Path(name).is_absolute() or ".." in Path(name).parts or not Path(name).name:
                    raise InputError(f"{name!r} is not inside the node's data folder: give a relative name")
                templates.check_placeholders(f"{name} {template}", templates.NODE_WORDS)

    def _compile_pattern(self, key: str) -> re.Pattern[str]:
        with self.locating(key):
            try:
                return re.compile(self.values.get(key, _DEFAULT_PATTERNS[key]) or _NEVER, re.DOTALL)
            except re.error as error:
                raise InputError(f"this is not a regular expression ({error}): escape special characters") from error
            except (RecursionError, OverflowError, ValueError) as error:
                raise InputError(f"this regular expression cannot be compiled ({error}): simplify it") from error

    def _resolve(self, name: str) -> Path:
        if "\0" in name:
            raise InputError(f"{name!r} is not the name of a file: remove the null character")
        here = self.path.parent
        return here / templates.fill(templates.expand_variables(name), {"here": here})

    def _find_codec(self) -> str:
        """Return the name or the absolute path that the key ``codec`` gives. Empty without the key."""
        codec: str = self.values.get("codec", "")
        if not codec:
            return ""

        with self.locating("codec"):
            if is_file(codec):
                codec = str(self._resolve(codec))
            unused = [key for key in _CORRECTIONS if key in self.values]
            if unused and codec != NAME:
                raise InputError(f"{unused[0]} has no effect on this codec: remove one of the two keys")
        return codec

    def _read_descriptor(self) -> bytes:
        """Return the protobuf descriptor set that the key ``proto`` or ``descriptor`` names. Empty without either."""
        if names := self.values.get("proto"):
            with self.locating("proto"):
                if "descriptor" in self.values:
                    raise InputError("descriptor is given too: remove one of them")
                proto_files = [names] if isinstance(names, str) else names
                return compile_proto(*map(self._resolve, proto_files))
        if "descriptor" not in self.values:
            return b""

        from raftmon.adapters.described.grpc_request import list_methods  # importing gRPC is slow

        with self.locating("descriptor"):
            path = self._resolve(self.values["descriptor"])
            if path.suffix == ".proto":
                return compile_proto(path)
            try:
                descriptor = path.read_bytes()
            except OSError as error:
                raise InputError(f"{path} cannot be read ({error.strerror}): check the path") from error
            list_methods(descriptor)  # raises InputError if it is invalid
            return descriptor
