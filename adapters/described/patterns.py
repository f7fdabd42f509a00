"""Compares responses, and proposes the line of a TOML file whose pattern tells them apart."""

from __future__ import annotations

import json
import re
from collections.abc import Collection, Iterator, Mapping, Sequence

from raftmon.adapters.file_check import KEY_PREFIX

_TOKEN = re.compile(r"\w+|[^\w\s]")
_OWN_DATA = re.compile(rf"{KEY_PREFIX}\w+|rm[0-9a-f]*x[0-9a-f]+z")
_NODE = re.compile(r"\b\d+(?:\.\d+){3}\b|\bn\d+\b")
_OWN_ID = re.compile(r'(?i)("(?:node|server|member|served|self)?_?(?:id|by|name)?": ?)"?\w+"?')
_PAIR = re.compile(r'(?P<name>"[\w-]+": ?)(?P<value>"[^"]*"|[\w.+-]+|\{\}|\[\])')
_STATUS_NAME = re.compile(r'(?i)(status|code|result|outcome|"ok|success)": ?$')
_WORDS = re.compile(r"[A-Za-z][A-Za-z_ -]*[A-Za-z]|\d+")
_SPECIAL = re.compile(r"[\\.^$*+?()\[\]{}|]")
_LONGEST_PATTERN = 80
VAGUE_FAILURE = re.compile(
    r'(?i:"(?:ok|success)": ?false)|^(?:5\d\d|UNKNOWN|INTERNAL|UNAVAILABLE|EXIT 1|OK -?ERR\w*)\b'
)
"""The parts of a response that say that a request failed, but not why. It may have taken effect all the same."""


def _split(text: str) -> list[str]:
    """Return the tokens of a response, without what names a node, a key or a value."""
    return _TOKEN.findall(_OWN_ID.sub(r"\1_", _NODE.sub("_", _OWN_DATA.sub("_", text))))


def resembles(text: str, samples: Sequence[str]) -> bool:
    """Whether a response equals the samples, except where they differ from each other, as in a log index."""
    tokens = _split(text)
    alike = [sample for sample in map(_split, samples) if len(sample) == len(tokens)]
    columns = (set(column) for column in zip(*alike, strict=True))
    return bool(alike) and all(len(seen) > 1 or token in seen for token, seen in zip(tokens, columns, strict=True))


def _escape(text: str) -> str:
    escaped = _SPECIAL.sub(r"\\\g<0>", text).replace("\n", r"\n").replace("\r", r"\r")
    return escaped + r"\b" if text[-1:].isdigit() else escaped


def _list_parts(text: str) -> Iterator[str]:
    """Yield patterns for parts of a response: fields that look like a status, other fields, words, and the whole."""
    pairs = sorted(_PAIR.finditer(text), key=lambda pair: not _STATUS_NAME.search(pair["name"]))
    yield from (_escape(pair[0]) for pair in pairs if not _NODE.search(pair[0]) and not _OWN_ID.fullmatch(pair[0]))

    status, _, body = text.partition(" ")
    yield f"^{_escape(status)}"
    yield from (_escape(words) for words in _WORDS.findall(_NODE.sub("", _OWN_DATA.sub("", body))))
    yield f"^{_escape(text.strip()[:_LONGEST_PATTERN])}\\s*$"


def _separates(pattern: str, matching: Collection[str], others: Collection[str]) -> bool:
    return all(re.search(pattern, text) for text in matching) and not any(re.search(pattern, text) for text in others)


def find_pattern(matching: Sequence[str], others: Collection[str]) -> str | None:
    """Return a regular expression that is found in all of ``matching`` and in none of ``others``, or None."""
    for pattern in _list_parts(matching[0]):
        if _separates(pattern, matching, others):
            return pattern
    return None


def find_status(texts: Sequence[str]) -> re.Match[str] | None:
    """Return the ``name`` and the ``value`` of a field that looks like a status and is equal in all responses."""
    pairs = (pair for pair in _PAIR.finditer(texts[0]) if _STATUS_NAME.search(pair["name"]))
    return next((pair for pair in pairs if all(re.search(_escape(pair[0]), text) for text in texts)), None)


def format_line(key: str, pattern: str, values: Mapping[str, object]) -> str:
    """Return the advice to set a key. If the file has the key, its pattern stays as an alternative."""
    present = values.get(key)
    pattern = f"{present}|{pattern}" if present else pattern
    literal = json.dumps(pattern) if "'" in pattern or not pattern.isprintable() else f"'{pattern}'"
    return f"{'change the line to' if key in values else 'add'} `{key} = {literal}`"


def propose_failed(refusals: Sequence[str], served: Sequence[str], values: Mapping[str, object], present: str) -> str:
    """Return the advice for refusals that count as successes, but differ from the ``served`` responses.

    ``values`` are the file's. The ``present`` pattern stays even if it is the default, or its errors would acknowledge.
    """
    pattern = find_pattern(refusals, served)
    if pattern is None:
        return "set failed to a pattern that also matches the followers' responses"
    return format_line("failed", pattern if "failed" in values else f"{present}|{pattern}", values)


def find_other_status(refusals: Sequence[str], successes: Sequence[str], overwrites: Sequence[str] = ()) -> str:
    """Return a pattern for all values of a status field except those of ``successes`` and ``overwrites``.

    It is empty unless the refusals have another value in that field, which shows that it states the outcome.
    """
    status = find_status(successes) if successes and refusals else None
    if status is None:
        return ""
    further = [pair for text in overwrites for pair in _PAIR.finditer(text) if pair["name"] == status["name"]]
    values = dict.fromkeys(_escape(pair["value"]) for pair in (status, *further))
    pattern = f"{_escape(status['name'])}(?! |{'|'.join(values)})"
    return pattern if _separates(pattern, refusals, successes) else ""


def propose_missing(absent: Sequence[str], others: Sequence[str], values: Mapping[str, object]) -> str:
    """Return the advice for the responses to reads of missing keys. The pattern must not match a failed read."""
    vague = VAGUE_FAILURE.findall(absent[0])
    pattern = find_pattern(absent, [*others, *vague])
    if pattern is None:
        return "set missing to a pattern that matches only this response"

    status = find_status(absent)
    if status is not None and not pattern.startswith(("^", _escape(status["name"]))):
        found = re.search(pattern, absent[0])
        parts = (_escape(status[0]), pattern)
        pattern = ".*".join(parts if found and found.start() > status.start() else parts[::-1])
    caveat = ", unless a read that fails gets this response too" if vague else ""
    return format_line("missing", pattern, values) + caveat
