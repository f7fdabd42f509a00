"""Determines the roles of a record's fields, and the units of times, by the names of the fields."""

from __future__ import annotations

import functools
import re
import unicodedata
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Any, NamedTuple

from raftmon.driver.histories.functions import VOCABULARY, function_named
from raftmon.driver.histories.readers.timestamps import UNITS

NAMES = {
    "process": "process client clientid thread threadid worker processid session pid proc procid prozess",
    "f": "f op function operation fn action command method operationtype optype funktion",
    "type": "type event eventtype kind phase",
    "key": "key k register object path resource account variable keyname schlüssel",
    "value": "value val input argument arguments arg args written new newvalue wert to",
    "expected": "expected expectedvalue old oldvalue from",
    "answer": "answer output response returned read readvalue returnvalue out res resp reply ret retval rv got result "
    "antwort ergebnis returnedvalue observed actual actualvalue valueread readval answervalue outputval outputvalue "
    "gotval gotvalue outvalue responsevalue resultvalue",
    "call": "call start begin invoke invoked invocation callns startns calltime starttime begintime invoketime "
    "invocationtime started began at calledat startedat invokedat beganat callat startat invokeat invocationat beginat "
    "requestat reqat beginn anfang",
    "return": "return end finish complete completed completion returnns endns returntime endtime finishtime "
    "completetime ended returnedat endedat completedat finishedat returnat endat finishat completeat completionat "
    "responseat respat replyat retat ende",
    "latency": "latency duration elapsed took",
    "time": "timens time timestamp ts when moment zeit zeitstempel",
    "outcome": "outcome status ok success succeeded acked httpstatus statuscode",
    "changed": "swapped exchanged applied cas casapplied casok casresult casswapped changed replaced matched acquired "
    "granted obtained",
    "found": "found exists present",
    "index": "index",
    "node": "node server endpoint",
    "host": "host clienthost",
    "error": "error err errors errormessage message exception timedout indeterminate uncertain unknown ambiguous",
    "parts": "ops operations mops microops steps",
    "space": "bucket table tablename namespace ns db database collection schema tenant partition topic shard keyspace "
    "hash subject stream queue run runid field column",
}
"""Roles and their names, as one word in lower case, the most usual first.

The ``parts`` are those of a transaction. A ``space`` names a key together with the field ``key``: the same key in two
buckets is two keys.
"""
_WEAK_NAMES = {
    "process": "clientname threadname workerid sessionid goroutine p",
    "f": "cmd verb operationname opname",
    "key": "keyid objectkey recordkey rowkey id",
    "value": "v newval writtenvalue valuewritten writevalue writeval writtenval inputvalue inputval wval casnew newv "
    "body payload data content",
    "expected": "oldval oldv casold casexpected expectedval expectedold previousvalue expect compare "
    "comparevalue cmp prev previous",
    "answer": "body payload data content",
    "call": "sentat sendat requestedat submittedat submitat issuedat issueat requesttime",
    "return": "finished receivedat receiveat recvat doneat oktime okat respondedat answeredat acknowledgedat "
    "ackedat ackat",
    "time": "t",
}
"""Names that have a role only if no other field has it: a logger's ``v`` is its version, ``finished`` may be a yes."""
LISTED = frozenset(("args", "arguments"))
"""Fields that may hold a function's arguments as a list."""
RESPONSES = frozenset(("response", "resp", "res", "reply", "ret", "responsetime", "resptime"))
"""Fields that may hold the time of a response, if none names the end."""
TIMES = ("call", "return", "latency", "time")
_RANKED = frozenset(("process", "f", "type", "call", "return", "time"))
"""Roles of which the most usual name counts, and not the first field."""
_TIME_SUFFIXES = frozenset(("ts", "timestamp", "tstamp", "stamp"))
"""Words for a time at the end of a name: ``invoke_ts``. (``response_time`` is usually a latency.)"""
_TIME_PREFIXES = frozenset(("t", "ts"))
"""Words for a time at the beginning of a name: ``t_invoke``."""


class FieldName(NamedTuple):
    """A field's name: the original, one word in lower case with and without its unit, and the unit in ns or None."""

    name: str
    word: str
    unitless: str
    unit: int | None


@functools.lru_cache(4096)  # the names of fields come again with every object
def parse_field_name(name: str) -> FieldName:
    """Parse the name of a field: ``Call (ms)`` is ``call``, in milliseconds."""
    plain = unicodedata.normalize("NFKC", name).strip().strip("\"'“”").strip()
    spaced = re.sub(r"(?<=[a-z])(?=[A-Z])", " ", plain)  # splits camelCase
    words = [word for word in re.split(r"[^\w%]+|_", spaced.lower()) if word]
    unit = UNITS.get(words[-1]) if len(words) > 1 else None
    bare = words[:-1] if unit else words

    if len(bare) > 1:
        # t_invoke and invoke_ts both become invoke_at.
        if bare[0] in _TIME_PREFIXES:
            bare = [*bare[1:], "at"]
        elif bare[-1] in _TIME_SUFFIXES:
            bare = [*bare[:-1], "at"]
        words = [*bare, words[-1]] if unit else bare
    return FieldName(plain, word="".join(words), unitless="".join(bare), unit=unit)


def _index_by_name(names: dict[str, str]) -> dict[str, dict[str, int]]:
    """Map each name of a field to its roles, with its rank among the names of that role."""
    ranks: dict[str, dict[str, int]] = {}
    for role, spellings in names.items():
        for rank, name in enumerate(spellings.split()):
            ranks.setdefault(name, {})[role] = rank
    return ranks


_USUAL = _index_by_name(NAMES)
_WEAK = _index_by_name(_WEAK_NAMES)


@functools.lru_cache(4096)
def _ranks(name: str, *, weak: bool) -> dict[str, int]:
    """Return the roles that a field's name suggests, with its rank for each (0 is the most usual name).

    ``weak`` selects the table of ambiguous names, such as ``v``.
    """
    table = _WEAK if weak else _USUAL
    parsed = parse_field_name(name)
    return table.get(parsed.word) or table.get(parsed.unitless, {})


def _best_ranks(name: str) -> dict[str, int]:
    return _ranks(name, weak=False) or _ranks(name, weak=True)


def role_of(name: str) -> str:
    """Return the most likely role of a field with this name, or "" if it has none."""
    return next(iter(_best_ranks(name)), "")


def by_role(names: Iterable[str]) -> dict[str, list[str]]:
    """Return the fields that may have each role, the most likely first.

    For example, ``["client", "op"]`` gives ``{"process": ["client"], "f": ["op"]}``.
    """
    fields = list(names)
    if any(parse_field_name(name).word == "amount" for name in fields):  # from and to are accounts then
        fields = [name for name in fields if parse_field_name(name).word not in ("from", "to")]

    roles: dict[str, list[str]] = {}
    other_fields = []
    for name in fields:
        usual_roles = _ranks(name, weak=False)
        for role in usual_roles:
            roles.setdefault(role, []).append(name)
        if not usual_roles:
            other_fields.append(name)

    # Ambiguous ("weak") names, such as v, get only the roles that no usual name has taken.
    taken_roles = set(roles)
    for name in other_fields:
        for role in _ranks(name, weak=True):
            if role not in taken_roles:
                roles.setdefault(role, []).append(name)

    for role in _RANKED & roles.keys():
        roles[role].sort(key=lambda name: _best_ranks(name)[role])
    return roles


def are_operation_fields(names: Sequence[str]) -> bool:
    """Whether records with these fields are events or operations."""
    roles = by_role(names)
    # A field such as "type" holds the function if it is not needed to distinguish invocations from completions.
    type_is_function = len(roles.get("type", ())) > 1 or {"type", "call"} <= roles.keys()
    is_transaction = "parts" in roles
    has_function = "f" in roles or is_transaction or type_is_function

    is_operation = "call" in roles or {"return", "latency"} <= roles.keys()
    is_event = {"type", "process"} <= roles.keys()
    return has_function and (is_operation or is_event)


def explain_missing_fields(row: Mapping[str, Any]) -> str:
    """Return what records such as this one lack to be a history, and what to do. Empty if that is unclear."""
    roles = by_role(row)
    if {"f", "time", "latency"} <= roles.keys():
        time = roles["time"][0].strip()
        return f"{time} may be the time of the call or of the response: add --read 'begin={time}', or 'end={time}'"

    guessed = _guess_roles(row, roles.keys())
    recognized_fields = {candidates[0] for candidates in roles.values()}
    looks_like_history = len(recognized_fields) > 1 or "function" in guessed
    if not looks_like_history or are_operation_fields(list(row)):
        return ""

    needed = {"f": "function", "call": "begin"}  # each role with the word that users know it by
    if "return" not in roles:
        needed["latency"] = "end"
    missing = [word for role, word in needed.items() if role not in roles]
    if not missing:
        return ""

    names = ", ".join(name.strip() for name in row if name.strip())
    time_field = roles["time"][0].strip() if "time" in roles else None
    advice = _advise_on_missing_roles(missing, guessed, time_field)
    return f"none of its fields ({names}) is known as {', '.join(missing)}: {advice}"


def _advise_on_missing_roles(missing: list[str], guessed: dict[str, str], time_field: str | None) -> str:
    """Return advice: name the ``guessed`` fields (by role) with ``--read``, and add fields for the other roles."""
    unguessed = [word for word in missing if word not in guessed]
    advice = []
    condition = ""
    if time_field is not None and unguessed == ["begin", "end"]:
        guessed = guessed | {"begin": time_field, "end": time_field}
        unguessed = []
        condition = " (only if each operation had ended before the next one began; otherwise add the second time)"
    if guessed:
        assignments = ", ".join(f"{role}={field}" for role, field in guessed.items())
        advice.append(f"say which is which, as in --read '{assignments}'{condition}")
    if {"begin", "end"}.intersection(unguessed):
        advice.append(f"add {' and '.join(unguessed)} (without a clock, count the steps: 1, 2, 3)")
    elif unguessed:
        advice.append("add function (read, write)")
    return "; ".join(advice)


def _guess_roles(row: Mapping[str, Any], known: Collection[str]) -> dict[str, str]:
    """Guess from one record's values what its unrecognized fields are, such as ``{"client": "who", "begin": "a"}``.

    A text that begins with a function's name is the function, and another text is the client. Numbers are the times,
    and a surplus number is the client. The ``known`` roles are not guessed.
    """
    unknown = [name for name in row if name.strip() and not role_of(name)]
    numbers = [name for name in unknown if str(row[name])[:1].isdigit()]
    texts = [name for name in unknown if name not in numbers]
    functions = [name for name in texts if function_named(str(row[name]).partition(" ")[0]) in VOCABULARY]
    clients = [name for name in texts if name not in functions[:1]]
    missing_times = [word for role, word in (("call", "begin"), ("return", "end")) if role not in known]

    guesses = {}
    if "process" not in known and (clients or len(numbers) > len(missing_times)):
        guesses["client"] = clients[0] if clients else numbers.pop(0)
    if "f" not in known and functions:
        guesses["function"] = functions[0]
    if len(missing_times) == len(numbers):
        guesses.update(zip(missing_times, numbers, strict=True))
    return guesses
