"""Tries other interpretations of a history that seems to be wrong, so that no verdict depends on a misunderstood field.

An unknown field may name the keys, or mean that an operation failed, that a read may be stale, that a value expires, or
that a write has a condition. The value of a write may be missing. Values may also be written in two ways: ``1,234`` and
1234, ``'a'`` and ``a``, 007 and 7, "5" and 5. A checker treats these as two values, and a read then seems to return a
value that was never written. ``other_interpretations`` yields the history for each case. If one of them is correct, the
verdict is unknown, and the message names the cause.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from dataclasses import replace
from decimal import Decimal
from typing import Any, NamedTuple

from raftmon.driver.checkers.base import Counterexample
from raftmon.driver.checkers.formatting import short, value_text
from raftmon.driver.histories.functions import READS, WRITES, functions_with_effect, words
from raftmon.driver.histories.history import History, freeze
from raftmon.driver.histories.operation import FOUND, MAY_HAVE_FOUND, Operation, Outcome
from raftmon.driver.histories.readers.field_names import parse_field_name, role_of
from raftmon.driver.histories.readers.timestamps import plain_digits
from raftmon.setup.util.shell_commands import format_command

_PLAIN = re.compile(r"[A-Za-z][\w.:/-]*", re.ASCII)
_PLAIN_AMONG_TEXTS = re.compile(rf"{_PLAIN.pattern}|0|[1-9]\d*", re.ASCII)  # "5" may be the number 5 elsewhere
_QUOTED = re.compile(r"(['\"`])(.*)\1|“(.*)”|‘(.*)’", re.DOTALL)
_NUMBER = re.compile(r"[$€£]?\s*([-+]?)[$€£]?\s*(\d[\d,.' ’]*)\s*([%$€£]?)")
_SEPARATORS = re.compile(r"[,.' ’]")
_PUNCTUATION = re.compile(r"[\W_]+")
_DROP_ASCII_PUNCTUATION = {code: None for code in range(128) if not chr(code).isalnum()}
_MAX_NUMBER_LENGTH = 30  # characters of a number


def _collect_ambiguous_scalars(history: History) -> dict[Any, Any]:
    """Return all keys and values by their frozen form, or nothing if they are too plain to have two spellings."""
    columns = history.columns
    keys = [columns.keys.objects[code] for code in set(columns.key.tolist())]
    types = {*map(type, columns.value), *map(type, keys)} - {type(None)}
    if types <= {int}:
        return {}
    if types <= {int, str}:  # they are their own frozen form: the fast path
        scalars = {scalar: scalar for scalar in (*columns.value, *keys) if scalar is not None}
    else:
        scalars = {freeze(scalar): scalar for scalar in _scalars((*columns.value, *keys))}
    plain = _PLAIN_AMONG_TEXTS if set(map(type, scalars.values())) == {str} else _PLAIN
    if all(type(scalar) is int or (type(scalar) is str and plain.fullmatch(scalar)) for scalar in scalars.values()):
        return {}
    return scalars


def _find_similar(scalars: dict[Any, Any]) -> dict[Any, Any]:
    """Return the items whose value equals another one's, apart from punctuation and from zeros at both ends."""
    groups: dict[str, list[Any]] = {}
    for frozen, value in scalars.items():
        text = plain_digits(str(value))
        # translate() is much faster than the regular expression.
        bare = text.translate(_DROP_ASCII_PUNCTUATION) if text.isascii() else _PUNCTUATION.sub("", text)
        groups.setdefault(bare.strip("0"), []).append(frozen)

    similar = {}
    for group in groups.values():
        if len(group) > 1:
            similar.update({frozen: scalars[frozen] for frozen in group})
    return similar


def _choose_spellings(scalars: dict[Any, Any]) -> dict[Any, Any]:
    """Map each value that may mean the same as another one to that other one. Numbers are preferred to texts."""
    by_meaning: dict[str, Any] = {}
    canonical: dict[Any, Any] = {}
    numbers_first = sorted(scalars, key=lambda frozen: isinstance(scalars[frozen], str))
    for frozen in numbers_first:
        value = scalars[frozen]
        meanings = list(_possible_meanings(value))
        known = next((by_meaning[meaning] for meaning in meanings if meaning in by_meaning), value)
        if known is not value:
            canonical[frozen] = known
        for meaning in meanings:
            by_meaning.setdefault(meaning, known)
    return canonical


def unify_spellings(history: History) -> tuple[Iterable[Operation], list[tuple[Any, Any]]] | None:
    """Give one spelling to values that may be equal, such as ``1,234`` and 1234.

    Return the changed operations and the pairs (kept spelling, replaced spelling), or None if there are none.
    """
    scalars = _collect_ambiguous_scalars(history)
    canonical = _choose_spellings(_find_similar(scalars))
    if not canonical:
        return None

    def respell(value: Any) -> Any:
        if isinstance(value, list | tuple | set | frozenset):
            return [respell(part) for part in value]
        if isinstance(value, dict):
            return {name: respell(part) for name, part in value.items()}
        return canonical.get(freeze(value), value)

    operations = (
        replace(operation, key=respell(operation.key), value=respell(operation.value), seen=respell(operation.seen))
        for operation in history.operations
    )
    return operations, [(known, scalars[frozen]) for frozen, known in canonical.items()]


def _scalars(values: Iterable[Any]) -> Iterator[Any]:
    """Yield the numbers and texts in these values, including nested ones."""
    for value in values:
        if isinstance(value, list | tuple | set | frozenset | dict):
            yield from _scalars(value.values() if isinstance(value, dict) else value)
        elif value is not None and type(value) is not bool:
            yield value


def _possible_meanings(value: Any) -> Iterator[str]:
    """Yield every possible meaning of a value in a standard form: ``'a'`` gives a, and ``50%`` gives 50 and 0.5."""
    text = " ".join(plain_digits(str(value)).split())
    quoted = _QUOTED.fullmatch(text.removeprefix("="))  # ="007" prevents a spreadsheet from converting it to a number
    if quoted is not None:
        _, *contents = quoted.groups()  # one group per kind of quotes
        text = next(content for content in contents if content is not None).strip()

    number = _NUMBER.fullmatch(text) if len(text) <= _MAX_NUMBER_LENGTH else None
    if number is None:
        yield text
        return

    sign, digits, unit = number.groups()
    for written in _amounts(digits):
        for divisor in (1, 100) if unit == "%" else (1,):
            amount = written / divisor
            yield f"{'-' if sign == '-' and amount else ''}{amount.normalize():f}"


def _amounts(digits: str) -> Iterator[Decimal]:
    """Yield the possible readings of a number with separators: ``1,234`` gives 1.234 and 1234."""
    separators = _SEPARATORS.findall(digits)
    if separators and separators[-1] in ",.":
        whole, _, decimals = digits.rpartition(separators[-1])
        yield Decimal(f"{_SEPARATORS.sub('', whole) or 0}.{decimals or 0}")

    _, *later_groups = _SEPARATORS.split(digits)
    if all(len(group) == 3 for group in later_groups):
        yield Decimal(_SEPARATORS.sub("", digits))


_MAX_FIELDS = 4
"""The number of fields of a kind to try."""
_OUTCOME_NAMES = re.compile(
    r"err|fail|time.?d?.?out|exception|succe|status|state|code|ok$|ack|commit|complet|abort|outcome|reason|problem|lost|"
    r"reject|cancel|crash|result|return|^rc$|exit|done|finish|drop|http|warn|msg|message|note|comment|detail",
    re.IGNORECASE,
)
_WEAK = re.compile(
    r"serializable|(allow|may|is|max|bounded)?stale\w*|.*replica.*|.*follower.*|local(read)?|cached?|dirty|secondary|"
    r"eventual\w*|relaxed|bounded|snapshot|historical|asof\w*"
)
"""Fields that allow a read to be stale if they are true."""
_STRONG = re.compile(r"quorum|lineariz\w+|consistent|strong|strict|leader|sync(ed)?|atomic")
"""Fields that allow it if they are false."""
_MODES = re.compile(r"(read)?(consistency|level|mode|preference|concern|policy|isolation)(level)?")
"""Fields that allow it unless they hold one of these words."""
_STRICT_MODES = words("strong strict linearizable linearized quorum all leader primary majority default atomic")
_EXPIRES = re.compile(r"ttl\w*|p?ex(at)?|expir\w+|expires?(at|in)?|lease(id)?|keepfor|maxage")
_CONDITIONS = re.compile(
    r"nx|xx|if\w+|onlyif\w+|prev(exist|index|value)|(expected)?version|createonly|condition\w*|precondition"
)
_NO_KEYS = frozenset(
    ["revision", "version", "term", "index", "seq", "sequence", "attempt", "retries", "latency", "count", "at", "line"]
)


class Interpretation(NamedTuple):
    """Another interpretation: the doubt, advice, the operations under it, and whether it must be proved valid."""

    doubt: str
    advice: str
    operations: Iterable[Operation]
    needs_proof: bool = True


def other_interpretations(
    history: History, counterexample: Counterexample | None, *, fields: bool
) -> Iterator[Interpretation]:
    """Yield other ways to read an invalid history, in case that its notation was misunderstood.

    With ``fields``, also try what its missing values and unknown fields may mean.
    """
    spelled_once = None if history.meta.is_recorded else unify_spellings(history)
    if spelled_once is not None:
        respelled, spellings = spelled_once
        # Prefer to name a pair that occurs in the counterexample.
        involved = {freeze(operation.value) for operation in (counterexample.operations if counterexample else ())}
        usual, other = min(spellings, key=lambda pair: involved.isdisjoint(map(freeze, pair)))
        doubt = f"{value_text(other)} and {value_text(usual)} may be one value in two spellings, and if they are"
        yield Interpretation(doubt, "spell each value in one way", respelled, needs_proof=False)

    yield from _with_results_as_acknowledgements(history)
    if not fields:
        return
    yield from _with_missing_values(history)
    if not history.columns.rare:
        return  # no operation has further fields

    operations = history.operations
    names = sorted({name for operation in operations for name in operation.extra or ()})
    yield from _with_weaker_promises(operations, names)
    yield from _with_failures(operations, names)
    yield from _with_field_as_key(operations, names)


def _with_weaker_promises(operations: list[Operation], names: list[str]) -> Iterator[Interpretation]:
    """Yield a history for each field whose name suggests stale reads, expiring values or conditional writes."""
    for matches, rewrite, possibility, advice in _SUSPICIOUS_FIELDS:
        matching_names = [name for name in names if matches(parse_field_name(name).unitless)]
        for name in matching_names[:_MAX_FIELDS]:
            word = parse_field_name(name).unitless
            rewritten: list[Operation] = []
            has_changed = False
            for operation in operations:
                replacements = rewrite(operation, (operation.extra or {}).get(name), word)
                has_changed |= len(replacements) != 1 or replacements[0] is not operation
                rewritten += replacements

            if has_changed:
                advised = advice.format(ignore=_read_option("ignore", name))
                yield Interpretation(f"the field {name!r} {possibility}, and if it does", advised, rewritten)


def _without_field(operation: Operation, unwanted: str) -> Operation:
    extra = {name: value for name, value in (operation.extra or {}).items() if name != unwanted}
    return replace(operation, extra=extra)


def _with_results_as_acknowledgements(history: History) -> Iterator[Interpretation]:
    """Yield the history without the reader's guess that a result of true says whether the element was present.

    The reader marks this guess with the field MAY_HAVE_FOUND if all results are true. They may only mean "done".
    """
    rows = [row for row, fields in history.columns.rare.items() if MAY_HAVE_FOUND in (fields.get("extra") or ())]
    if rows:
        changed = (_without_field(operation, MAY_HAVE_FOUND) for operation in history.operations)
        names = " and every ".join(sorted({history.columns.operation(row).f for row in rows}))
        doubt = f"every {names} answers yes, and if that only says that it was done"
        yield Interpretation(doubt, f"if it says what was there, write that into a field {FOUND}", changed)


def _with_missing_values(history: History) -> Iterator[Interpretation]:
    """Yield histories in which a write without a value wrote one that was read and is unexplained."""
    columns = history.columns
    writing = [name in WRITES for name in columns.f_names]
    valueless_writes = [row for row, f in enumerate(columns.f.tolist()) if writing[f] and columns.value[row] is None]
    if not valueless_writes or len(valueless_writes) > _MAX_FIELDS:
        return

    operations = history.operations
    sent = {freeze(operation.value) for operation in operations if operation.f not in READS}
    read = {
        freeze(operation.value): operation.value for operation in operations if operation.f in READS and operation.ok
    }
    if sent == {None}:
        return  # no write has a value

    unexplained = [value for frozen, value in read.items() if frozen not in sent]
    for value in unexplained[:_MAX_FIELDS]:
        for row in valueless_writes:
            changed = list(operations)
            changed[row] = replace(operations[row], value=value)
            write = f"{short(operations[row])} of process {operations[row].process}"
            doubt = f"{write} does not say what it wrote, and if that was {value_text(value)}"
            yield Interpretation(doubt, "write down what it wrote", changed)


def _read_option(role: str, name: str) -> str:
    return format_command("--read", f"{role}={name}")


def _as_indefinite(operation: Operation) -> Operation:
    return replace(operation, outcome=Outcome.INFO, return_ns=None)


def _allow_stale_read(operation: Operation, value: Any, name: str) -> list[Operation]:
    """Make a read indefinite, so that it proves nothing, if its field ``name`` allows it to be stale.

    Examples are ``consistency=eventual`` (a mode), ``quorum=false`` (a strong flag) and ``stale=true``.
    """
    if operation.f not in READS or value is None:
        return [operation]
    if _MODES.fullmatch(name):
        return [operation if str(value).lower() in _STRICT_MODES else _as_indefinite(operation)]

    is_false = str(value).lower() in ("false", "0", "no", "")
    may_be_stale = is_false if _STRONG.fullmatch(name) else not is_false
    return [_as_indefinite(operation) if may_be_stale else operation]


def _allow_expiry(operation: Operation, time_to_live: Any, _: str) -> list[Operation]:
    """Return the operation, and an indefinite one that represents the expiry of its value or lock."""
    if not time_to_live or operation.failed:
        return [operation]

    expiry = replace(_as_indefinite(operation), call_ns=operation.last_ns, extra=None)
    if operation.f in functions_with_effect("write", "swap"):
        is_cas = operation.f in functions_with_effect("swap") and isinstance(operation.value, list)
        written = operation.value[1] if is_cas else operation.value
        return [operation, replace(expiry, f="cas", value=[written, None])]
    if operation.f in functions_with_effect("lock"):
        return [operation, replace(expiry, f="release")]
    return [operation]


_SUSPICIOUS_FIELDS: tuple[
    tuple[Callable[[str], Any], Callable[[Operation, Any, str], list[Operation]], str, str], ...
] = (
    (
        lambda name: _WEAK.fullmatch(name) or _STRONG.fullmatch(name) or _MODES.fullmatch(name),
        _allow_stale_read,
        "may allow stale reads",
        "leave those reads out; if it allows none, add {ignore}",
    ),
    (_EXPIRES.fullmatch, _allow_expiry, "may let values expire", "if nothing expired meanwhile, add {ignore}"),
    (
        _CONDITIONS.fullmatch,
        lambda write, condition, _: (
            [_as_indefinite(write)] if condition not in (None, False, "", 0) and write.f in WRITES else [write]
        ),
        "may be a condition of the write",
        "write it as a cas, or as a put-if-absent; if it is none, add {ignore}",
    ),
)
"""Which fields matter by their names, how they change an operation, what they may say, and what to do about it."""


def _with_failures(operations: list[Operation], names: list[str]) -> Iterator[Interpretation]:
    """Yield a history for each unknown field that may be a status, such as ``code``.

    Its majority value is taken for success. Operations with any other value get an unknown outcome.
    """
    for name in list(filter(_OUTCOME_NAMES.search, names))[:_MAX_FIELDS]:
        rows = [(operation, freeze((operation.extra or {}).get(name))) for operation in operations]
        usual, count = Counter(value for _, value in rows).most_common(1)[0]
        holds_results = any(value != usual and value == freeze(operation.value) for operation, value in rows)
        is_majority_with_exceptions = len(rows) // 2 < count < len(rows)
        if is_majority_with_exceptions and not holds_results:
            changed = [operation if value == usual else _as_indefinite(operation) for operation, value in rows]
            doubt = f"the field {name!r} may say that some operations did not succeed, and if it does"
            advice = f"if it does, add {_read_option('outcome', name)}; if not, {_read_option('ignore', name)}"
            yield Interpretation(doubt, advice, changed)


def _with_field_as_key(operations: list[Operation], names: list[str]) -> Iterator[Interpretation]:
    """Yield histories in which a field that every operation has names the keys, alone or with the known ones."""
    candidates = []
    for name in names:
        keys = [(operation.extra or {}).get(name) for operation in operations]
        may_be_key = (
            role_of(name) in ("", "space") and name.lower() not in _NO_KEYS and set(map(type, keys)) <= {int, str}
        )
        # Keys vary, but also repeat, unlike the identifier of an operation.
        if may_be_key and 1 < len(set(map(freeze, keys))) <= len(keys) // 2:
            candidates.append((name, keys))

    for name, keys in candidates[:_MAX_FIELDS]:
        rows = zip(operations, keys, strict=True)
        changed = [
            replace(operation, key=key if operation.key is None else [key, operation.key]) for operation, key in rows
        ]
        key = name if all(operation.key is None for operation in operations) else f"{name}+key"
        advice = f"if it does, add {_read_option('key', key)}; if not, {_read_option('ignore', name)}"
        yield Interpretation(f"the field {name!r} may name the keys, and if it does", advice, changed)
