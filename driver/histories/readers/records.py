"""Converts records to the events of a history. A record has named fields, in any kind of text.

Records are rows of a table, JSON objects, or the fields in a line of a log. ``fields`` determines the role of each
field, and ``Answers`` the outcomes of operations. If several fields may contain the results of reads, the one whose
results were written by clients is used. ``answers`` then interprets the results, in the same way for every format.
"""

from __future__ import annotations

import functools
import re
from collections import Counter, defaultdict
from typing import Any

from raftmon.driver.histories.functions import COUNTING, FILLED_IN, READING, SWAPPING, TAKING, VOCABULARY, doing
from raftmon.driver.histories.history import NEVER, READABLE, freeze
from raftmon.driver.histories.operation import FOUND
from raftmon.driver.histories.readers.cells import BLANK, Memo
from raftmon.driver.histories.readers.events import FAIL, INFO, INVOKE, MISSING, OK, TYPES, Events, items_of
from raftmon.driver.histories.readers.field_names import role_of, spelled
from raftmon.driver.histories.readers.field_overrides import correction
from raftmon.driver.histories.readers.fields import Fields, Records
from raftmon.driver.histories.readers.outcome_fields import find_doubtful_write, find_unreported_functions
from raftmon.driver.histories.readers.porcupine_labels import says_error, says_nothing
from raftmon.driver.histories.readers.timestamps import MOST, Fraction, Moments, moment_of, plain_digits, span_of

_WORDS = {
    OK: "ok success succeeded successful true yes 1 done completed acknowledged ack acked committed found applied "
    "stored swapped acquired",
    FAIL: "fail failed failure rejected aborted rolledback",
    INFO: "info unknown indefinite timeout timedout error false no 0 crashed lost ambiguous pending maybe notleader "
    "retry",
}
_ENDING = {word: kind for kind, words in _WORDS.items() for word in words.split()}
_LETTERS = {"t": OK, "y": OK, "f": INFO, "n": INFO}  # of a field of outcomes alone: a register may hold them
_REFUSED = re.compile(
    r"(409|412)\b.*|(cas)?[_ -]?(mismatch|conflict|precondition).*|(not|un)[_ -]?(swapped|acquired|applied)"
)
_STATUS = re.compile(r"([245])\d\d\b.*")  # of HTTP
_FAILURE = re.compile(
    r"leader|fail|abort|reject|denied|exceed|eof|pipe|route|reach|invalid|cannot|could not|unable|\bnot?\b|exception|"
    r"panic|retr|conflict|lost|broken|dropp|overload|busy|full|stale|expired|unknown",
    re.IGNORECASE,
)
_TRUTHS = {"true": True, "yes": True, "1": True, "false": False, "no": False, "0": False}
_LOOKING = doing("delete", "remove", "add", "exists", "contains")
_REMOVING = doing("delete", "remove")
_FINDING = doing("replace", "take-out")
REFUSED = -1
"""Outcome of an operation that certainly had no effect, because it found another value than the expected one."""
_CERTAINTY = (REFUSED, FAIL, INFO, OK, None)

_UNREPORTED = object()
"""Replaces the cell of an outcome in a field that does not apply to the function."""

_LOOKED_AT = 2000
"""Number of reads that are examined to find the field with their results."""
Ended = tuple[int | None, Any, dict[str, Any]]
"""The outcome of an operation (None if no field has it), its result, and further fields."""


@functools.lru_cache(4096)
def _ending(text: str) -> int | None:
    if text[:1] in tuple("[({-"):
        return None  # a list with a 1 in it is no yes, nor is -1
    return _ENDING.get(re.sub(r"[\W_]+", "", plain_digits(text).lower()))


def ending(value: Any) -> int | None:
    """Return the outcome that a value names (OK, FAIL or INFO), or None."""
    return None if value is None or isinstance(value, list | dict) else _ending(str(value).strip())


def truth(value: Any) -> bool | None:
    """Return a value as a boolean, or None if it is not one."""
    return None if isinstance(value, list | dict) else _TRUTHS.get(str(value).strip().lower())


class Answers:
    """Determines outcomes and results by the fields ``named`` and ``errors``. If ``silent``, there are neither."""

    def __init__(self, fields: Fields) -> None:
        self._fields, roles = fields, fields.roles
        sent = [part for f, one in zip(fields.f, fields.sent, strict=True) if f not in TAKING for part in items_of(one)]
        self._written, self._texts = set(map(freeze, sent)), set(map(str, sent))
        outcomes = list(roles.get("outcome", ()))
        self.named = fields.use(name for name in roles.get("answer", ()) if name not in roles.get("return", ()))
        self._read = (*fields.given("answer"), None)[0] or self._field_of_reads([*self.named, *outcomes])
        if self._read in outcomes:
            outcomes.remove(self._read)
            self.named += fields.use([self._read])
        columns = [fields.columns[name] for name in fields.use(outcomes)]
        if "parts" in roles:  # only a transaction is said to be committed, or else was rolled back
            names = fields.use(name for name in fields.columns if spelled(name).words[1] == "committed")
            columns += [["fail" if truth(one) is False else one for one in fields.columns[name]] for name in names]
        self.errors = self._errors()
        columns = self._blank_unreported(columns)
        self._outcomes = [(column, any(ending(value) == OK for value in column)) for column in columns]
        self._known: dict[tuple[int, str, bool], int | None] = {}
        self._changed = self._changes() if "changed" in roles else None
        self._found = fields.column("found") if "found" in roles else None
        self._before = fields.column("expected") if "expected" in roles else None
        self._said: defaultdict[str | None, set[str]] = defaultdict(set)
        for row, f in enumerate(fields.f) if self.named else ():
            if f not in TAKING and (value := self._answer(row)) is not None:
                self._said[f].add(str(value).lower())
        self._plain = not (self.named or self._changed or self._found or self._before)
        self.silent = self._plain and not (columns or self.errors)

    def _answer(self, row: int) -> Any:
        return next((one for name in self.named if (one := self._fields.columns[name][row]) is not None), None)

    # Which field has the answers of reads.

    def _field_of_reads(self, names: list[str]) -> str | None:
        """Return the field with the results of reads. Return None if these are in the field with the values."""
        fields = self._fields
        rows = [
            row for row, f in enumerate(fields.f) if f in TAKING and (fields.kinds is None or fields.kinds[row] == OK)
        ]
        rows = rows[:_LOOKED_AT]
        counts = not set(COUNTING).isdisjoint(fields.f)
        best, chosen = self._fit([fields.sent[row] for row in rows], counts=counts), None
        for name in names if rows else ():
            fit = self._fit([fields.columns[name][row] for row in rows], counts=counts)
            if not fit[0] and name not in self.named:
                continue  # a status
            if fit > best or (fit == best > (0, 0, 0) and chosen is None and name in self.named):
                best, chosen = fit, name
        return chosen

    def _fit(self, values: list[Any], *, counts: bool) -> tuple[int, int, int]:
        """Return how many results a client wrote, how many are no acknowledgement, and whether they differ."""
        values = [one for one in values if one is not None]
        known = sum(
            (counts and type(one) is int)
            or all(freeze(part) in self._written or str(part) in self._texts for part in items_of(one))
            for one in values
        )
        informative = sum(map(self._tells, values))
        return known, informative, min(2, len(set(map(repr, values)))) if known or informative else 0

    @staticmethod
    def _tells(value: Any) -> bool:
        """Whether a result is more than the name of an outcome."""
        if not isinstance(value, str):
            return not isinstance(value, bool)
        return value.isdecimal() or not (ending(value) or says_nothing(value) or says_error(value))

    # What the other fields say.

    def _blank_unreported(self, columns: list[list[Any]]) -> list[list[Any]]:
        """Return the fields of outcomes with _UNREPORTED for the functions to which they do not apply."""
        fields = self._fields
        results = [fields.columns[name] for name in self.named]
        has_gaps = any(None in column or False in column for column in columns)
        if not has_gaps and not any(cell is False for column in results for cell in column):
            return columns

        observed = self._find_observed_functions()
        blanked = []
        for column in columns:
            unreported = find_unreported_functions(fields.f, column, lambda cell: ending(cell) == OK, observed)
            blanked.append([_UNREPORTED if f in unreported else cell for f, cell in zip(fields.f, column, strict=True)])

        for column in (*blanked, *results):
            function = find_doubtful_write(fields.f, column, observed)
            if function and not any(self.errors or ()) and freeze(False) not in self._written:
                problem = (
                    f"every {function} returned false, yet such a value was read: give each a status (ok, fail, info)"
                )
                fields.events.complain(None, problem, READABLE)
                break
        return blanked

    def _find_observed_functions(self) -> set[str | None]:
        """Return the functions that read a written value, and those that wrote a value which was read."""
        fields = self._fields
        results = fields.sent if self._read is None else fields.columns[self._read]
        writers: defaultdict[Any, set[str | None]] = defaultdict(set)
        for function, argument in zip(fields.f, fields.sent, strict=True):
            if function not in TAKING and argument not in (None, ""):
                writers[freeze(argument)].add(function)

        observed: set[str | None] = set()
        for function, result in zip(fields.f, results, strict=True):
            if function in TAKING and result not in (None, "") and freeze(result) in self._written:
                observed |= {function, *writers[freeze(result)]}
        return observed

    def _errors(self) -> list[Any] | None:
        """Return the errors. A ``message`` is an error unless successful operations have it, too."""
        names = self._fields.use(self._fields.roles.get("error", ()))
        columns = [
            self._remarks(name) if spelled(name).words[1] == "message" else self._fields.columns[name] for name in names
        ]
        return [next(filter(None, row), None) for row in zip(*columns, strict=True)] if columns else None

    def _remarks(self, name: str) -> list[Any]:
        """Return the messages without the most frequent one of each function, if every completion has a message."""
        fields, column = self._fields, self._fields.columns[name]
        kinds = fields.kinds or [None] * len(column)
        words = ["" if one is None else re.sub(r"\d+", "0", str(one).strip()) for one in column]
        if any(not text and kind != INVOKE for text, kind in zip(words, kinds, strict=True)):
            return column
        about = list(zip(fields.f, kinds, strict=True))
        text: defaultdict[Any, Counter[str]] = defaultdict(Counter)
        for one, word in zip(about, words, strict=True):
            text[one][word] += 1
        usual = {
            one: word
            for one, count in text.items()
            if (word := count.most_common(1)[0][0]) and not says_error(word) and not _FAILURE.search(word)
        }
        if usual:
            note = f"the message {min(usual.values())!r:.60} is taken for no error"
            fields.events.note(None, note)
        return [
            None if usual.get(one) == word else whole for one, word, whole in zip(about, words, column, strict=True)
        ]

    def _changes(self) -> list[Any]:
        """Return whether operations report a change, {} if that is unknown. Go omits fields that are false."""
        values = [
            one if one in (None, {}) else ending(one) == OK if truth(one) is None else truth(one)
            for one in self._fields.column("changed")
        ]
        if {one for one in values if isinstance(one, bool)} != {True}:
            return values
        asked = [f in VOCABULARY and VOCABULARY[f].answers == "changed" for f in self._fields.f]
        return [False if may and one in (None, {}) else one for may, one in zip(asked, values, strict=True)]

    def _ended(self, row: int, f: str | None) -> int | None:
        """Return the most certain outcome in the fields of outcomes, or None."""
        kind: int | None = None
        for number, (column, all_say) in enumerate(self._outcomes):
            if column[row] is _UNREPORTED:
                continue
            handle = number, str(column[row]), f in FILLED_IN
            if handle not in self._known:
                self._known[handle] = self._outcome(column[row], row, f, all_say=all_say)
            kind = min(kind, self._known[handle], key=_CERTAINTY.index)
        error = self.errors[row] if kind is None and self.errors is not None else None
        return kind if not error or error == "-" else INFO if error is True else ending(error) or INFO

    def _outcome(self, value: Any, row: int, f: str | None, *, all_say: bool) -> int | None:
        """Return the outcome in one field. If it is empty and others are marked ok, the outcome is unknown."""
        text = str(value).strip().lower()
        if value is None or text == "-":
            return INFO if all_say else None
        if _REFUSED.fullmatch(text):
            return REFUSED
        kind = ending(value) or _LETTERS.get(text)
        if kind is not None or (text[0] == "-" and text[1:].isdecimal()):
            return kind or INFO  # -1 is how a function of C says that it failed
        code = _STATUS.fullmatch(text)
        if code is not None and text[:3] == "404":
            return INFO if f in FILLED_IN else OK  # nothing was there to read or to delete
        if says_nothing(text) or (code is not None and code[1] == "2"):
            return OK
        if code is None and not says_error(text):
            what = f"an outcome {value!r:.40} (available: ok, fail, info)"
            self._fields.events.complain(self._fields.lines[row], what, READABLE)
        return INFO

    # An operation.

    def of(self, row: int) -> Ended:
        """Return the outcome, the result and further fields of the operation in a record."""
        f = self._fields.f[row]
        kind = self._ended(row, f)
        if self._plain and kind != REFUSED:
            return kind, self._fields.sent[row] if f in TAKING else None, {}
        said = self._answer(row)
        there = None if self._found is None else self._found[row]
        if f in TAKING:
            value = self._fields.sent[row] if self._read is None else self._fields.columns[self._read][row]
            if kind is None and self._read is None and isinstance(said, str):
                kind = ending(said)
            if value is False and kind == OK and self._written.isdisjoint(map(freeze, (False, True, 0))):
                return INFO, None, {}  # Go's {"Ok": false}: the read failed, or found nothing
            return (FAIL if kind == REFUSED else kind), None if there is False else value, {}
        kind, answer, more = self._change(row, str(f), kind, said)
        return kind, answer, {FOUND: there, **more} if f in _LOOKING and isinstance(there, bool) else more

    def _change(self, row: int, f: str, kind: int | None, value: Any) -> Ended:
        """Return the outcome and the result of an operation that may change data. ``value`` is its result, or None."""
        answers = VOCABULARY[f].answers if f in VOCABULARY else ""
        changed = None if self._changed is None or kind not in (None, OK) else self._changed[row]
        if answers == "changed" and (kind == REFUSED or changed is False):
            return OK, False, {}
        if answers == "changed" and changed == {}:
            what = f"a {f} returned {{}}, which does not say whether it changed anything: write swapped"
            self._fields.events.complain(self._fields.lines[row], what, READABLE)
        if kind == REFUSED or (changed is False and answers != "found"):
            return FAIL, None, {}
        if changed is False and f in _REMOVING and self._fields.sent[row] is not None and value is None:
            return FAIL, None, {}
        if value is None and answers == "previous" and self._before is not None:
            return kind, self._before[row], {}  # a write names what was there, whether it found or expected that
        if value is None:
            return kind, None, {}
        if f in SWAPPING and kind in (FAIL, INFO) and freeze(value) in self._written:
            return FAIL, None, {"seen": value}
        if answers == "changed" and isinstance(value, str) and _REFUSED.fullmatch(value.strip().lower()):
            return OK, False, {}
        if f in _FINDING and not isinstance(value, str):
            return kind, value, {}
        if answers in ("changed", "found") and truth(value) is not None:
            return kind, value if type(value) is int else truth(value), {}
        number = type(value) is int and (answers == "number" or not self._said[f] <= _TRUTHS.keys())
        word = None if number else ending(value)
        if word is None and isinstance(value, str) and freeze(value) not in self._written and says_error(value):
            word = INFO
        if kind == OK and word in (FAIL, INFO) and type(value) is not int and freeze(value) not in self._written:
            kind = INFO  # the status says only that a response came
        return (kind, value, {}) if word is None else (kind or word, None, {})


__all__ = ["Records", "read_events_again", "read_records"]

_NEVER = frozenset([*map(str, (2**31 - 1, 2**32 - 1, 2**53 - 1, 2**53, 2**62)), "inf", "infinity", "never", "∞"])
"""Texts that programs write as the end of operations that never returned. Larger numbers are not times."""
_SINCE_THE_BEGINNING = 10**15
"""Times below this are counted from the beginning of a run."""
_TELLING = frozenset(("value", "answer", "expected", "outcome", "changed", "found", "parts", "space"))
"""Roles of fields that change the meaning of an event."""
_NAMES = list(TYPES)
Times = list[int | None]


def read_records(records: Records, events: Events) -> Events:
    """Add the events or operations in ``records``, and return ``events``. Invalid records become problems."""
    if not records.lines:
        return events
    if (correct := correction()) is not None:
        columns, given = correct.applied(records.columns, texts=records.texts)
        records = Records(records.lines, columns, records.texts, given)
    fields = Fields(records, events)
    answers = Answers(fields)
    events.by_roles, events.answered, events.read_as = True, bool(answers.named), fields.read_as(answers.named)
    if correct is not None and correct.source != "--read":
        events.read_as += f" ({correct.source} says so)"
    if fields.kinds is None:
        _add_operations(fields, answers)
    else:
        _add_events(fields, answers, fields.kinds)
    known = {events.f_names.objects[code] for code in set(events.f)}
    nowhere = not fields.roles.keys() & {"value", "answer", "expected", "parts"}
    if known & (FILLED_IN | READING) and not any(events.shape) and (nowhere or known & FILLED_IN):
        events.complain(None, "no column holds what was written and read (value), or it is empty", READABLE)
    return events


def read_events_again(events: Events) -> Events:
    """Return the events, read as records if further fields may contain what they wrote, read or found."""
    names = {name for fields in events.rare.values() for name in fields}
    roles = {role_of(name) for name in names}
    keyless = "key" in roles and not any(events.key)
    timeless = "time" in roles and all(time == MISSING for time in events.time)
    if not (roles & _TELLING or keyless or timeless or correction()):
        return events
    rows = []
    for row, line in enumerate(events.line):
        node, host = events.places.objects[events.place[row]]
        time, index = events.fractions.get(row, events.time[row]), events.index[row]
        known = {
            "type": _NAMES[events.type[row]],
            "process": events.client(row),
            "f": events.f_names.objects[events.f[row]],
            "key": events.keys.objects[events.key[row]],
            "value": events.value[row],
            "time_ns": None if time == MISSING else time,
            "index": None if index == MISSING else index,
            "node": node,
            "host": host,
        }
        rows.append((line, events.rare.get(row, {}) | {name: one for name, one in known.items() if one is not None}))
    again = Events(problems=events.problems, notes=events.notes, lines=events.lines, others=events.others)
    again.marks = events.marks
    return read_records(Records.of(rows), again)


def _add_events(fields: Fields, answers: Answers, kinds: list[int | None]) -> None:
    """Add an event for each record. One with neither a client nor a function marks a phase of the run."""
    events, open_calls = fields.events, dict[str, int]()
    times = _times(fields, "time") or _times(fields, "call") or [None] * len(kinds)
    known = {"time_ns": times, "error": answers.errors or [None] * len(kinds)}
    known |= {name: fields.column(name) for name in ("index", "node", "host")}
    columns = fields.rest() | known
    types = fields.column("event")
    for row, line in enumerate(fields.lines):
        f, process, value, kind = fields.f[row], fields.process[row], fields.sent[row], types[row]
        strange = f is None or (kinds[row] == INFO and f not in VOCABULARY)
        if strange and process is None and value is None and fields.keys[row] is None:
            events.marks.append(line)
            continue
        more = {name: column[row] for name, column in columns.items() if column[row] is not None}
        if kinds[row] == OK:
            ended, answer, found = answers.of(row)
            kind = kind if ended in (None, OK) else _NAMES[ended]
            call, tells = open_calls.get(str(process)), f in VOCABULARY and (f in TAKING or bool(answers.named))
            if tells and call is not None and f in FILLED_IN and events.value[call] is None:
                events.put(call, value)  # the completion has the argument and the result
            value, more = answer if tells or answer is not None else value, more | found
        size = len(events)
        events.add(line, {"type": kind, "process": process, "f": f, "key": fields.keys[row], "value": value} | more)
        if kinds[row] == INVOKE and len(events) > size:
            open_calls[str(process)] = size


def _add_operations(fields: Fields, answers: Answers) -> None:
    events, size = fields.events, len(fields.lines)
    call, back, took = (_times(fields, role) for role in ("call", "return", "latency"))
    if back is None and took is None:
        what = "no column says when operations returned (return_ns, end, …), so all may still go on"
        events.complain(None, what, READABLE)
    call, back = call or [None] * size, back or [None] * size
    for row, span in enumerate(took or ()):
        if span is not None and call[row] is None and (end := back[row]) is not None:
            call[row] = _moved(end, span, -1)
        elif span is not None and back[row] is None and (begin := call[row]) is not None:
            back[row] = _moved(begin, span, 1)
    _fill_in_zeros(fields, call)
    nodes, hosts, rest = fields.column("node"), fields.column("host"), fields.rest()
    process, names, key_codes = Memo(events.process_code), Memo(events.f_names.code), events.keys.code
    made, rare = list[tuple[Any, ...]](), dict[int, dict[str, Any]]()
    for row, line in enumerate(fields.lines):
        f, begin, end, sent = fields.f[row], call[row], back[row], fields.sent[row]
        if f is None or begin is None:
            what = "an operation without a function" if f is None else "an operation without the time of its call"
            events.complain(line, what, READABLE)
            continue
        kind, answer, more = (None, sent if f in TAKING else None, {}) if answers.silent else answers.of(row)
        if rest or more or answers.errors:
            error = {"error": answers.errors[row]} if answers.errors and answers.errors[row] else {}
            more = {name: column[row] for name, column in rest.items() if column[row] is not None} | error | more
            rare |= {len(made): more} if more else {}
        if end is None and kind == OK:
            events.complain(line, f"{f} was answered, and no time says when", READABLE)
        if end is not None and (end == NEVER or (end < begin and end <= 0)):
            end = None  # it never returned
        kind = (kind or OK) if end is not None else INFO if kind in (None, OK) else kind
        client, place = fields.process[row], 0
        if nodes[row] is not None or hosts[row] is not None:
            place = events.places.code(tuple(None if one is None else str(one) for one in (nodes[row], hosts[row])))
        code = process[f"of line {line}" if client is None else client]
        asked = None if f in READING else sent
        made.append((line, code, names[f], key_codes(fields.keys[row]), asked, answer, begin, end, kind, place))
    events.add_operations(made, rare)


def _fill_in_zeros(fields: Fields, call: Times) -> None:
    """Set missing times of the first calls to 0, which Go omits, if the others count from the beginning."""
    first = next((row for row, time in enumerate(call) if time is not None), len(call))
    later, clients = [time for time in call if time is not None], fields.process[:first]
    if fields.texts or not first or None in call[first:] or not later or len(set(map(str, clients))) < first:
        return
    if 0 < min(later) <= max(later) < _SINCE_THE_BEGINNING and fields.roles.get("call"):
        call[:first] = [0] * first
        note = "the time of a call is missing, and all others are later than 0: taken for 0, which some programs omit"
        fields.events.note(fields.lines[0], note)


def _times(fields: Fields, role: str) -> Times | None:
    """Return the times with this role in ns, or None if no field has it. NEVER: the operation did not return."""
    name = next(iter(fields.roles.get(role, ())), None)
    if name is None:
        return None
    fields.use([name])
    unit, cells = spelled(name).unit, fields.raw.get(name, fields.columns[name])
    if fields.texts and all(map(str.isdecimal, cells)) and max(map(len, cells)) < 10:
        return [int(cell) * (unit or 1) for cell in cells]
    clock = Moments.of(
        cell for cell in cells if isinstance(cell, str) and not cell.isdecimal() and span_of(cell) is None
    )
    found: Times = []
    for row, cell in enumerate(cells):
        moment = _time(cell, clock, unit)
        if role == "return" and (_says_never(str(cell)) or str(moment).endswith("too large")):
            moment = NEVER
        if isinstance(moment, str):
            fields.events.complain(
                fields.lines[row], f"the time {str(cell)!r:.60} in {name.strip()} {moment}", READABLE
            )
            moment = None
        found.append(moment)
    return found


def _says_never(cell: str) -> bool:
    """Whether a cell says that the operation never returned. Most cells are plain numbers."""
    return (cell if cell.isdecimal() else cell.strip().lower().removeprefix("+")) in _NEVER


def _time(cell: Any, clock: Moments, unit: int | None) -> int | str | None:
    """Return a time in ns, a Fraction if its unit is unknown, the reason if it is invalid, or None if it is missing."""
    if cell is None or (isinstance(cell, str) and cell.strip().lower() in BLANK):
        return None
    if isinstance(cell, str) and (span := span_of(cell)) is not None:
        return span
    found = clock.of_cell(cell) if isinstance(cell, str) else moment_of(cell)
    if isinstance(found, str):
        return found
    if not isinstance(found, Fraction):
        found *= unit or 1
    elif unit is not None:
        found = found * unit // 10**9
    return found if abs(found) < MOST else "is not a time: it is too large"


def _moved(moment: int, took: int, way: int) -> int:
    """Return ``moment`` plus ``took``, or minus if ``way`` is -1. If one is a Fraction, the other is in seconds."""
    if isinstance(moment, Fraction) is isinstance(took, Fraction):
        return type(moment)(moment + way * took)
    if isinstance(moment, Fraction):
        return Fraction(moment + way * took * 10**9)
    return Fraction(moment * 10**9 + way * took)
