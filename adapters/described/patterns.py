"""Compares responses, and finds the regular expressions that tell them apart."""

from __future__ import annotations

import json
import re
from collections import Counter
from collections.abc import Collection, Iterator, Sequence

from raftmon.adapters.clients.leader_search import PROBE_KEY
from raftmon.adapters.file_check import KEY_PREFIX

_TOKEN = re.compile(r"\w+|[^\w\s]")
_OWN_DATA = re.compile(rf"{PROBE_KEY}|{KEY_PREFIX}\w+|rm[0-9a-f]*x[0-9a-f]+z")
_NODE = re.compile(r"\b\d+(?:\.\d+){3}\b|\bn\d+\b")
_OWN_ID = re.compile(r'(?i)("(?:node|server|member|served|self)?_?(?:id|by|name)?": ?)"?\w+"?')
_COUNTER = re.compile(r'(?i)((?:leader|hint|redirect|term|index|commit|rev|time)\w*"?[:= ] ?"?[a-z-]*)\d+')
_PORT = re.compile(r"\0:\d+")
_VARYING = "\0"
_VALUE = r'"[^"]*"|[\w.+-]+|\{\}|\[\]'
_PAIR = re.compile(rf'(?P<name>"[\w-]+": ?)(?P<value>{_VALUE})')
_SUCCESS = re.compile(r'(?i)"(\w+_)?(ok|success(ful)?|succeeded)"')
_STATUS_NAME = re.compile(r'(?i)(status|code|result|outcome|"ok|success)": ?$')
_WITH_DIGIT = re.compile(r"\w*\d\w*")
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


def read_form(text: str) -> tuple[str, ...]:
    """Return what two responses with the same meaning have in common: their status and words, but no other number."""
    status, _, body = text.partition(" ")
    return status, *_split(_WITH_DIGIT.sub("_", _OWN_DATA.sub("_", body)))


def _escape(text: str) -> str:
    escaped = _SPECIAL.sub(r"\\\g<0>", text).replace("\n", r"\n").replace("\r", r"\r")
    return escaped + r"\b" if text[-1:].isdigit() else escaped


def _mask_varying(text: str) -> str:
    """Mark the parts of a response that another key, node, leader or term would change."""
    masked = _NODE.sub(_VARYING, _OWN_DATA.sub(_VARYING, text))
    return _COUNTER.sub(rf"\1{_VARYING}", _PORT.sub(_VARYING, masked))


def _list_parts(text: str) -> Iterator[str]:
    """Yield patterns for parts of a response: fields that look like a status, other fields, and words."""
    masked = _mask_varying(text)
    pairs = sorted(_PAIR.finditer(masked), key=lambda pair: not _STATUS_NAME.search(pair["name"]))
    yield from (_escape(pair[0]) for pair in pairs if _VARYING not in pair[0] and not _OWN_ID.fullmatch(pair[0]))

    status, _, body = masked.partition(" ")
    yield f"^{_escape(status)}"
    yield from (_escape(words) for words in _WORDS.findall(body))


def _match_whole(text: str) -> str:
    parts = _mask_varying(text).strip()[:_LONGEST_PATTERN].split(_VARYING)
    return "^" + r"[\w.:-]+".join(map(_escape, parts)) + r"\s*$"


def _separates(pattern: str, matching: Collection[str], others: Collection[str]) -> bool:
    return all(re.search(pattern, text) for text in matching) and not any(re.search(pattern, text) for text in others)


def find_patterns(matching: Sequence[str], others: Collection[str]) -> Iterator[str]:
    """Yield regular expressions that are found in all of ``matching`` and in none of ``others``, the plainest first."""
    for pattern in (*_list_parts(matching[0]), _match_whole(matching[0])):
        if _separates(pattern, matching, others):
            yield pattern


def find_status(texts: Sequence[str]) -> re.Match[str] | None:
    """Return the ``name`` and the ``value`` of a field that looks like a status and is equal in all responses."""
    pairs = (pair for pair in _PAIR.finditer(texts[0]) if _STATUS_NAME.search(pair["name"]))
    return next((pair for pair in pairs if all(re.search(_escape(pair[0]), text) for text in texts)), None)


def format_line(key: str, pattern: str) -> str:
    """Return the line of a TOML file that sets a key to a pattern, in backticks."""
    literal = json.dumps(pattern) if "'" in pattern or not pattern.isprintable() else f"'{pattern}'"
    return f"`{key} = {literal}`"


def find_status_name(writes: Sequence[str], others: Sequence[str]) -> str:
    """Return the field that states the outcome in the responses to successful ``writes``, or an empty text.

    Its value says so, as "OK" does. Or its name does, and one of the ``others``, which are no successes, differs in it.
    """
    for pair in _PAIR.finditer(writes[0] if writes else ""):
        name = pair["name"]
        values = _list_values(name, writes)
        # An index or a key changes from write to write. A status may have a second value, of a write that failed.
        if len(values) > max(2, len(writes) // 2) or not all(name in text for text in writes):
            continue
        best = find_best_status(name, writes)
        differs = any(read_status(name, text) not in (best, "") for text in others)
        if _SUCCESS.fullmatch(best) or (differs and _STATUS_NAME.search(name)):
            return name
    return ""


def read_status(name: str, text: str) -> str:
    """Return the value of a field in a response, or an empty text. The check's own keys and values all count as one."""
    return _OWN_DATA.sub("_", next(iter(_list_values(name, [text])), ""))


def find_best_status(name: str, texts: Sequence[str]) -> str:
    """Return the value of a field that most likely means success: one such as "OK", or else the most frequent one."""
    counts = Counter(read_status(name, text) for text in texts)
    return max(counts, key=lambda value: (bool(_SUCCESS.fullmatch(value)), counts[value]), default="")


def _list_values(name: str, texts: Sequence[str]) -> list[str]:
    """Return the distinct values of a field in responses."""
    return list(dict.fromkeys(pair["value"] for text in texts for pair in _PAIR.finditer(text) if pair["name"] == name))


def match_other_values(name: str, texts: Sequence[str]) -> str:
    """Return a pattern for a field with any value that it does not have in these responses.

    It is empty if they lack the field, or if that may hold a stored value, such as the one that a write replaced.
    """
    values = "|".join(map(_escape, _list_values(name, texts)))
    return f"{_escape(name)}(?! |{values})" if values and not _OWN_DATA.search(values) else ""


def remove_field(pattern: str, text: str) -> str:
    """Return a response without the field that a result of ``match_other_values`` finds."""
    return re.sub(f"{pattern}(?:{_VALUE})", "", text)


def find_outcome_patterns(matching: Sequence[str], successes: Sequence[str], failures: Sequence[str]) -> Iterator[str]:
    """Yield patterns for the responses that report an outcome, such as a missing key, and for no other response.

    A failure may have all their fields, as in protobuf. The pattern then excludes what that failure has besides.
    """
    vague = VAGUE_FAILURE.findall(matching[0])
    parts = [_add_status(part, matching) for part in find_patterns(matching, [*successes, *vague])]
    for part in parts:
        lookalikes = [text for text in failures if re.search(part, text)]
        if not lookalikes:
            yield part
        elif mark := next(find_patterns(lookalikes, matching), None):
            yield f"^(?!.*{mark}).*{part}"


def _add_status(pattern: str, texts: Sequence[str]) -> str:
    """Return a pattern that also requires the status field of these responses, if they have one."""
    status = find_status(texts)
    if status is None or pattern.startswith(("^", _escape(status["name"]))):
        return pattern
    found = re.search(pattern, texts[0])
    parts = (_escape(status[0]), pattern)
    return ".*".join(parts if found and found.start() > status.start() else parts[::-1])
