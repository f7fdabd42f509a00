"""Reads YAML with the line of each value, and the file that etcd's ``--config-file`` takes."""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass, replace
from functools import cached_property

import yaml

from raftmon.adapters.etcd.flags import ENVIRONMENT_PREFIX, Setting, parse_variable
from raftmon.adapters.etcd.settings_text import WANTED, TextBudget, name_unread
from raftmon.setup.errors import InputError

_SECTIONS = {"client-transport-security": "", "peer-transport-security": "peer-", "socket-options": "socket-"}
"""The prefix that turns the keys of a section into flags."""
_FLAG_OF_KEY = {"experimental-snapshot-catch-up-entries": "experimental-snapshot-catchup-entries"}
_IGNORED_KEYS = (*_FLAG_OF_KEY.values(), "config-file", "version")
_DURATION = re.compile(r"(?!heartbeat-interval|election-timeout|proxy-).*-(interval|timeout|time|duration)")
"""The keys whose number means nanoseconds, while their flag needs a unit."""
_QUOTED_NAME = re.compile(r"(?:(?<=alias)|(?<=handle)) '.*")  # it may be a password that begins with * or !
_WHOLE_FLOAT = re.compile(r"\d{1,20}((\.\d+)?[eE]\+?\d\d?|\.0+)")  # as templates write numbers


@dataclass(frozen=True)
class Value:
    """A value in a document, which is false if it is missing. ``origin`` names its file."""

    node: yaml.Node | None
    origin: str
    budget: TextBudget

    def __bool__(self) -> bool:
        return self.node is not None and not self.node.tag.endswith(":null")

    @property
    def line(self) -> int:
        """The number of its first line."""
        return 1 if self.node is None else self.node.start_mark.line + 1

    @property
    def place(self) -> str:
        """Its file and line."""
        return f"{self.origin}, line {self.line}"

    @property
    def is_scalar(self) -> bool:
        """Whether it is neither a list nor a mapping."""
        return not isinstance(self.node, yaml.CollectionNode)

    @cached_property
    def text(self) -> str:
        """The value as a flag takes it. Empty for a list or a mapping."""
        node = self.node
        if not self or not isinstance(node, yaml.ScalarNode):
            return ""
        text = self.budget.spend(str(node.value), self.place)
        if node.tag.endswith(":bool"):
            return "true" if text.lower() in ("true", "yes", "on") else "false"
        if node.style is None and _WHOLE_FLOAT.fullmatch(text):
            return f"{float(text):.0f}"
        return text.replace("_", "") if node.tag.endswith(":int") else text

    @cached_property
    def items(self) -> list[Value]:
        """The items of a list. Any other value counts as a list of one."""
        if isinstance(self.node, yaml.SequenceNode):
            return [self._wrap(node) for node in self.node.value]
        return [self] if self else []

    @cached_property
    def fields(self) -> dict[str, Value]:
        """The entries of a mapping, with those that ``<<`` merges into it. Empty for any other value."""
        if not isinstance(self.node, yaml.MappingNode):
            return {}
        own = {}
        merged: dict[str, Value] = {}
        for key, node in self.node.value:
            if not isinstance(key, yaml.ScalarNode):
                raise InputError(f"{self.place}: this looks like a template: give the file that is made from it")
            if key.tag.endswith(":merge"):
                for source in reversed(self._wrap(node).items):
                    merged.update(source.fields)
            else:
                own[self._wrap(key).text] = self._wrap(node)
        return merged | own

    def find(self, *keys: str) -> Value:
        """Return the value at a path of keys."""
        value = self
        for key in keys:
            value = value.fields.get(key, replace(self, node=None))
        return value

    def _wrap(self, node: yaml.Node) -> Value:
        self.budget.spend("", self.place)
        return Value(node, self.origin, self.budget)


def parse_documents(text: str, origin: str, budget: TextBudget) -> list[Value]:
    """Return the documents of a text. Raises InputError."""
    # etcd takes tabs anywhere in JSON, and in YAML except as indentation. PyYAML takes none.
    tabs = r"\t" if text.lstrip().startswith("{") else r"(?<=\S) *\t[ \t]*"
    text = re.sub(tabs, " ", text)
    try:
        return [Value(node, origin, budget) for node in yaml.compose_all(text, yaml.SafeLoader)]
    except yaml.MarkedYAMLError as error:
        has_unfinished_token = isinstance(error, yaml.scanner.ScannerError) and error.context_mark
        mark = error.context_mark if has_unfinished_token else error.problem_mark
        line = mark.line + 1 if mark else 1
        problem = _QUOTED_NAME.sub("", error.problem or "")
        raise InputError(f"{origin}, line {line}: this is not YAML ({problem}): correct the line") from error
    except yaml.reader.ReaderError as error:
        line = text.count("\n", 0, error.position) + 1
        raise InputError(f"{origin}, line {line}: this is not text: {WANTED}") from error


def parse_configuration(document: Value) -> Iterator[Setting]:
    """Yield the settings of etcd's own file."""
    for name, value in document.fields.items():
        if name not in _SECTIONS:
            yield _parse_entry(name, value)
            continue
        for inner_name, inner_value in value.fields.items():
            yield _parse_entry(_SECTIONS[name] + inner_name.replace("allowed-", "cert-allowed-"), inner_value)


def _parse_entry(name: str, value: Value) -> Setting:
    if not re.fullmatch(r"[A-Za-z][\w.-]*", name):
        return name_unread(f"line {value.line}")
    if name in _IGNORED_KEYS:
        return name_unread(f"{name} (etcd ignores this key in its file)")
    if name.startswith("discovery") and value.fields:
        return Setting(name, None, place=value.place)
    if value.fields or not all(item.is_scalar for item in value.items):
        return name_unread(f"the section {name}")

    text = ",".join(item.text for item in value.items)
    if name.startswith(ENVIRONMENT_PREFIX):
        return parse_variable(f"{name}={text}", value.place)
    if text.isdigit() and _DURATION.fullmatch(name):
        text += "ns"
    return Setting(_FLAG_OF_KEY.get(name, name.lower()), text, place=value.place)
