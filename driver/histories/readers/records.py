"""Converts records to the events of a history. A record has named fields, in any kind of text.

Records are rows of a table, JSON objects, or the fields in a line of a log. ``fields`` determines the role of each
field, and ``ResultReader`` the outcomes of operations. If several fields may hold the results of reads, the one whose
results were written by clients is used. ``answers`` then interprets the results, in the same way for every format.
"""

from __future__ import annotations

import functools
import re
from collections import Counter, defaultdict
from typing import Any

from raftmon.driver.histories.functions import (
    COUNTING,
    FILLED_IN,
    READING,
    SWAPPING,
    TAKING,
    VOCABULARY,
    functions_with_effect,
)
from raftmon.driver.histories.history import NEVER, READABLE, freeze
from raftmon.driver.histories.operation import FOUND
from raftmon.driver.histories.readers.cells import BLANK, Memo
from raftmon.driver.histories.readers.events import FAIL, INFO, INVOKE, MISSING, OK, TYPES, Events, items_of
from raftmon.driver.histories.readers.field_names import parse_field_name, role_of
from raftmon.driver.histories.readers.field_overrides import current_overrides
from raftmon.driver.histories.readers.fields import Fields, Records
from raftmon.driver.histories.readers.outcome_fields import find_doubtful_write, find_unreported_functions
from raftmon.driver.histories.readers.porcupine_labels import means_absent, means_error
from raftmon.driver.histories.readers.timestamps import (
    INTEGER_LIMIT,
    TOO_LARGE,
    Fraction,
    TimeNotation,
    parse_duration,
    parse_time,
    plain_digits,
)

_WORDS = {
    OK: "ok success succeeded successful true yes 1 done completed acknowledged ack acked committed found applied "
    "stored swapped acquired",
    FAIL: "fail failed failure rejected aborted rolledback",
    INFO: "info unknown indefinite timeout timedout error false no 0 crashed lost ambiguous pending maybe notleader "
    "retry",
}
_OUTCOME_BY_WORD = {word: kind for kind, words in _WORDS.items() for word in words.split()}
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
_REPORTING_PRESENCE = functions_with_effect("delete", "remove", "add", "exists", "contains")
_REMOVING = functions_with_effect("delete", "remove")
_RETURNING_PREVIOUS = functions_with_effect("replace", "take-out")
REFUSED = -1
"""Outcome of an operation that certainly had no effect, because it found another value than the expected one."""
_CERTAINTY = (REFUSED, FAIL, INFO, OK, None)

_UNREPORTED = object()
"""Replaces the cell of an outcome in a field that does not apply to the function."""

_SAMPLED_READS = 2000
"""Number of reads that are examined to find the field with their results."""
OperationResult = tuple[int | None, Any, dict[str, Any]]
"""The outcome of an operation (None if no field has it), its result, and further fields."""


@functools.lru_cache(4096)
def _outcome_in_text(text: str) -> int | None:
    if text[:1] in tuple("[({-"):
        return None  # a list with a 1 in it is no yes, nor is -1
    return _OUTCOME_BY_WORD.get(re.sub(r"[\W_]+", "", plain_digits(text).lower()))


def parse_outcome(value: Any) -> int | None:
    """Return the outcome that a value names (OK, FAIL or INFO), or None."""
    return None if value is None or isinstance(value, list | dict) else _outcome_in_text(str(value).strip())


def parse_boolean(value: Any) -> bool | None:
    """Return a value as a boolean, or None if it is not one."""
    return None if isinstance(value, list | dict) else _TRUTHS.get(str(value).strip().lower())


class ResultReader:
    """Determines outcomes and results by the fields ``named`` and ``errors``. If ``silent``, there are neither."""

    def __init__(self, fields: Fields) -> None:
        self._fields = fields
        roles = fields.roles
        sent = [
            part for f, cell in zip(fields.f, fields.sent, strict=True) if f not in TAKING for part in items_of(cell)
        ]
        self._written = set(map(freeze, sent))
        self._written_texts = set(map(str, sent))

        outcome_fields = list(roles.get("outcome", ()))
        self.named = fields.use(name for name in roles.get("answer", ()) if name not in roles.get("return", ()))
        self._read_field = next(iter(fields.given("answer")), None) or self._field_of_reads(
            [*self.named, *outcome_fields]
        )
        if self._read_field in outcome_fields:
            outcome_fields.remove(self._read_field)
            self.named += fields.use([self._read_field])

        columns = [fields.columns[name] for name in fields.use(outcome_fields)]
        if "parts" in roles:  # only a transaction is said to be committed, or else was rolled back
            names = fields.use(name for name in fields.columns if parse_field_name(name).words[1] == "committed")
            columns += [
                ["fail" if parse_boolean(cell) is False else cell for cell in fields.columns[name]] for name in names
            ]
        self.errors = self._errors()
        columns = self._blank_unreported(columns)
        self._outcomes = [(column, any(parse_outcome(value) == OK for value in column)) for column in columns]
        self._outcome_cache: dict[tuple[int, str, bool], int | None] = {}

        self._changed = self._changes() if "changed" in roles else None
        self._presence = fields.column("found") if "found" in roles else None
        self._expected = fields.column("expected") if "expected" in roles else None
        self._results_by_function: defaultdict[str | None, set[str]] = defaultdict(set)
        for row, f in enumerate(fields.f) if self.named else ():
            if f not in TAKING and (value := self._answer(row)) is not None:
                self._results_by_function[f].add(str(value).lower())

        self._has_no_results = not (self.named or self._changed or self._presence or self._expected)
        self.silent = self._has_no_results and not (columns or self.errors)

    def _answer(self, row: int) -> Any:
        return next((cell for name in self.named if (cell := self._fields.columns[name][row]) is not None), None)

    # Which field has the answers of reads.

    def _field_of_reads(self, names: list[str]) -> str | None:
        """Return the field with the results of reads. Return None if these are in the field with the values."""
        fields = self._fields
        rows = [
            row for row, f in enumerate(fields.f) if f in TAKING and (fields.kinds is None or fields.kinds[row] == OK)
        ]
        rows = rows[:_SAMPLED_READS]

        is_counter = not set(COUNTING).isdisjoint(fields.f)
        best_score = self._score_results([fields.sent[row] for row in rows], counts=is_counter)
        chosen = None
        for name in names if rows else ():
            score = self._score_results([fields.columns[name][row] for row in rows], counts=is_counter)
            if not score[0] and name not in self.named:
                continue  # a status
            if score > best_score or (score == best_score > (0, 0, 0) and chosen is None and name in self.named):
                best_score = score
                chosen = name
        return chosen

    def _score_results(self, values: list[Any], *, counts: bool) -> tuple[int, int, int]:
        """Return how many results a client wrote, how many are no acknowledgement, and whether they differ."""
        values = [value for value in values if value is not None]
        written = sum(
            (counts and type(value) is int)
            or all(freeze(part) in self._written or str(part) in self._written_texts for part in items_of(value))
            for value in values
        )
        informative = sum(map(self._is_informative, values))
        return written, informative, min(2, len(set(map(repr, values)))) if written or informative else 0

    @staticmethod
    def _is_informative(value: Any) -> bool:
        """Whether a result is more than the name of an outcome."""
        if not isinstance(value, str):
            return not isinstance(value, bool)
        return value.isdecimal() or not (parse_outcome(value) or means_absent(value) or means_error(value))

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
            unreported = find_unreported_functions(fields.f, column, lambda cell: parse_outcome(cell) == OK, observed)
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
        results = fields.sent if self._read_field is None else fields.columns[self._read_field]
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
            self._unusual_messages(name) if parse_field_name(name).words[1] == "message" else self._fields.columns[name]
            for name in names
        ]
        return [next(filter(None, row), None) for row in zip(*columns, strict=True)] if columns else None

    def _unusual_messages(self, name: str) -> list[Any]:
        """Return the messages without the most frequent one of each function, if every completion has a message."""
        fields = self._fields
        column = self._fields.columns[name]
        kinds = fields.kinds or [None] * len(column)
        patterns = ["" if message is None else re.sub(r"\d+", "0", str(message).strip()) for message in column]
        if any(not text and kind != INVOKE for text, kind in zip(patterns, kinds, strict=True)):
            return column

        groups = list(zip(fields.f, kinds, strict=True))
        by_group: defaultdict[Any, Counter[str]] = defaultdict(Counter)
        for group, pattern in zip(groups, patterns, strict=True):
            by_group[group][pattern] += 1
        usual = {
            group: pattern
            for group, frequencies in by_group.items()
            if (pattern := frequencies.most_common(1)[0][0])
            and not means_error(pattern)
            and not _FAILURE.search(pattern)
        }
        if usual:
            note = f"the message {min(usual.values())!r:.60} is taken for no error"
            fields.events.note(None, note)
        return [
            None if usual.get(group) == pattern else message
            for group, pattern, message in zip(groups, patterns, column, strict=True)
        ]

    def _changes(self) -> list[Any]:
        """Return whether operations report a change, {} if that is unknown. Go omits fields that are false."""
        values = []
        for cell in self._fields.column("changed"):
            if cell in (None, {}):
                values.append(cell)
            elif parse_boolean(cell) is None:
                values.append(parse_outcome(cell) == OK)
            else:
                values.append(parse_boolean(cell))
        if {value for value in values if isinstance(value, bool)} != {True}:
            return values

        conditional = [f in VOCABULARY and VOCABULARY[f].answers == "changed" for f in self._fields.f]
        return [
            False if is_conditional and value in (None, {}) else value
            for is_conditional, value in zip(conditional, values, strict=True)
        ]

    def _most_certain_outcome(self, row: int, f: str | None) -> int | None:
        """Return the most certain outcome in the fields of outcomes, or None."""
        outcome: int | None = None
        for number, (column, all_say) in enumerate(self._outcomes):
            if column[row] is _UNREPORTED:
                continue
            cache_key = number, str(column[row]), f in FILLED_IN
            if cache_key not in self._outcome_cache:
                self._outcome_cache[cache_key] = self._outcome(column[row], row, f, all_say=all_say)
            outcome = min(outcome, self._outcome_cache[cache_key], key=_CERTAINTY.index)

        error = self.errors[row] if outcome is None and self.errors is not None else None
        if not error or error == "-":
            return outcome
        return INFO if error is True else parse_outcome(error) or INFO

    def _outcome(self, value: Any, row: int, f: str | None, *, all_say: bool) -> int | None:
        """Return the outcome in one field. If it is empty and others are marked ok, the outcome is unknown."""
        text = str(value).strip().lower()
        if value is None or text == "-":
            return INFO if all_say else None
        if _REFUSED.fullmatch(text):
            return REFUSED

        outcome = parse_outcome(value) or _LETTERS.get(text)
        if outcome is not None or (text[0] == "-" and text[1:].isdecimal()):
            return outcome or INFO  # -1 is how a function of C says that it failed

        http_status = _STATUS.fullmatch(text)
        if http_status is not None and text[:3] == "404":
            return INFO if f in FILLED_IN else OK  # nothing was there to read or to delete
        if means_absent(text) or (http_status is not None and http_status[1] == "2"):
            return OK
        if http_status is None and not means_error(text):
            problem = f"an outcome {value!r:.40} (available: ok, fail, info)"
            self._fields.events.complain(self._fields.lines[row], problem, READABLE)
        return INFO

    # An operation.

    def of(self, row: int) -> OperationResult:
        """Return the outcome, the result and further fields of the operation in a record."""
        f = self._fields.f[row]
        outcome = self._most_certain_outcome(row, f)
        if self._has_no_results and outcome != REFUSED:
            return outcome, self._fields.sent[row] if f in TAKING else None, {}

        result = self._answer(row)
        was_present = None if self._presence is None else self._presence[row]
        if f in TAKING:
            value = self._fields.sent[row] if self._read_field is None else self._fields.columns[self._read_field][row]
            if outcome is None and self._read_field is None and isinstance(result, str):
                outcome = parse_outcome(result)
            if value is False and outcome == OK and self._written.isdisjoint(map(freeze, (False, True, 0))):
                return INFO, None, {}  # Go's {"Ok": false}: the read failed, or found nothing
            return (FAIL if outcome == REFUSED else outcome), None if was_present is False else value, {}

        outcome, answer, extra = self._interpret_change(row, str(f), outcome, result)
        return (
            outcome,
            answer,
            {FOUND: was_present, **extra} if f in _REPORTING_PRESENCE and isinstance(was_present, bool) else extra,
        )

    def _interpret_change(self, row: int, f: str, outcome: int | None, value: Any) -> OperationResult:
        """Return the outcome and the result of an operation that may change data. ``value`` is its result, or None."""
        meaning = VOCABULARY[f].answers if f in VOCABULARY else ""
        changed = None if self._changed is None or outcome not in (None, OK) else self._changed[row]
        if meaning == "changed" and (outcome == REFUSED or changed is False):
            return OK, False, {}
        if meaning == "changed" and changed == {}:
            problem = f"a {f} returned {{}}, which does not say whether it changed anything: write swapped"
            self._fields.events.complain(self._fields.lines[row], problem, READABLE)
        if outcome == REFUSED or (changed is False and meaning != "found"):
            return FAIL, None, {}
        if changed is False and f in _REMOVING and self._fields.sent[row] is not None and value is None:
            return FAIL, None, {}

        if value is None and meaning == "previous" and self._expected is not None:
            return outcome, self._expected[row], {}  # a write names what was there, whether it found or expected that
        if value is None:
            return outcome, None, {}
        if f in SWAPPING and outcome in (FAIL, INFO) and freeze(value) in self._written:
            return FAIL, None, {"seen": value}
        if meaning == "changed" and isinstance(value, str) and _REFUSED.fullmatch(value.strip().lower()):
            return OK, False, {}
        if f in _RETURNING_PREVIOUS and not isinstance(value, str):
            return outcome, value, {}
        if meaning in ("changed", "found") and parse_boolean(value) is not None:
            return outcome, value if type(value) is int else parse_boolean(value), {}

        is_number = type(value) is int and (meaning == "number" or not self._results_by_function[f] <= _TRUTHS.keys())
        named_outcome = None if is_number else parse_outcome(value)
        if (
            named_outcome is None
            and isinstance(value, str)
            and freeze(value) not in self._written
            and means_error(value)
        ):
            named_outcome = INFO
        if (
            outcome == OK
            and named_outcome in (FAIL, INFO)
            and type(value) is not int
            and freeze(value) not in self._written
        ):
            outcome = INFO  # the status says only that a response came
        return (outcome, value, {}) if named_outcome is None else (outcome or named_outcome, None, {})


__all__ = ["Records", "read_events_again", "read_records"]

_NEVER = frozenset([*map(str, (2**31 - 1, 2**32 - 1, 2**53 - 1, 2**53, 2**62)), "inf", "infinity", "never", "∞"])
"""Texts that programs write as the end of operations that never returned. Larger numbers are not times."""
_SINCE_THE_BEGINNING = 10**15
"""Times below this are counted from the beginning of a run."""
_SIGNIFICANT_ROLES = frozenset(("value", "answer", "expected", "outcome", "changed", "found", "parts", "space"))
"""Roles of fields that change the meaning of an event."""
_TYPE_NAMES = list(TYPES)
Times = list[int | None]


def read_records(records: Records, events: Events) -> Events:
    """Add the events or operations in ``records``, and return ``events``. Invalid records become problems."""
    if not records.lines:
        return events
    if (overrides := current_overrides()) is not None:
        columns, given = overrides.applied(records.columns, texts=records.texts)
        records = Records(records.lines, columns, records.texts, given)

    fields = Fields(records, events)
    answers = ResultReader(fields)
    events.by_roles = True
    events.answered = bool(answers.named)
    events.read_as = fields.read_as(answers.named)
    if overrides is not None and overrides.source != "--read":
        events.read_as += f" ({overrides.source} says so)"

    if fields.kinds is None:
        _add_operations(fields, answers)
    else:
        _add_events(fields, answers, fields.kinds)

    functions = {events.f_names.objects[code] for code in set(events.f)}
    has_no_value_field = not fields.roles.keys() & {"value", "answer", "expected", "parts"}
    if functions & (FILLED_IN | READING) and not any(events.shape) and (has_no_value_field or functions & FILLED_IN):
        events.complain(None, "no column holds what was written and read (value), or it is empty", READABLE)
    return events


def read_events_again(events: Events) -> Events:
    """Return the events, read as records if further fields may contain what they wrote, read or found."""
    names = {name for fields in events.rare.values() for name in fields}
    roles = {role_of(name) for name in names}
    keyless = "key" in roles and not any(events.key)
    timeless = "time" in roles and all(time == MISSING for time in events.time)
    if not (roles & _SIGNIFICANT_ROLES or keyless or timeless or current_overrides()):
        return events

    rows = []
    for row, line in enumerate(events.line):
        node, host = events.places.objects[events.place[row]]
        time = events.fractions.get(row, events.time[row])
        index = events.index[row]
        standard = {
            "type": _TYPE_NAMES[events.type[row]],
            "process": events.client(row),
            "f": events.f_names.objects[events.f[row]],
            "key": events.keys.objects[events.key[row]],
            "value": events.value[row],
            "time_ns": None if time == MISSING else time,
            "index": None if index == MISSING else index,
            "node": node,
            "host": host,
        }
        rows.append(
            (line, events.rare.get(row, {}) | {name: value for name, value in standard.items() if value is not None})
        )

    reread = Events(problems=events.problems, notes=events.notes, lines=events.lines, others=events.others)
    reread.marks = events.marks
    return read_records(Records.of(rows), reread)


def _add_events(fields: Fields, answers: ResultReader, kinds: list[int | None]) -> None:
    """Add an event for each record. One with neither a client nor a function marks a phase of the run."""
    events = fields.events
    open_calls = dict[str, int]()
    times = _read_times(fields, "time") or _read_times(fields, "call") or [None] * len(kinds)
    standard = {"time_ns": times, "error": answers.errors or [None] * len(kinds)}
    standard |= {name: fields.column(name) for name in ("index", "node", "host")}
    columns = fields.rest() | standard
    types = fields.column("event")

    for row, line in enumerate(fields.lines):
        f = fields.f[row]
        process = fields.process[row]
        value = fields.sent[row]
        kind = types[row]
        has_no_function = f is None or (kinds[row] == INFO and f not in VOCABULARY)
        if has_no_function and process is None and value is None and fields.keys[row] is None:
            events.marks.append(line)
            continue

        extra = {name: column[row] for name, column in columns.items() if column[row] is not None}
        if kinds[row] == OK:
            outcome, answer, result_fields = answers.of(row)
            kind = kind if outcome in (None, OK) else _TYPE_NAMES[outcome]
            call = open_calls.get(str(process))
            has_result = f in VOCABULARY and (f in TAKING or bool(answers.named))
            if has_result and call is not None and f in FILLED_IN and events.value[call] is None:
                events.put(call, value)  # the completion has the argument and the result
            value = answer if has_result or answer is not None else value
            extra = extra | result_fields

        event_row = len(events)
        events.add(line, {"type": kind, "process": process, "f": f, "key": fields.keys[row], "value": value} | extra)
        if kinds[row] == INVOKE and len(events) > event_row:
            open_calls[str(process)] = event_row


def _add_operations(fields: Fields, answers: ResultReader) -> None:
    """Add a complete operation for each record."""
    events = fields.events
    size = len(fields.lines)
    calls, returns, latencies = (_read_times(fields, role) for role in ("call", "return", "latency"))
    if returns is None and latencies is None:
        problem = "no column says when operations returned (return_ns, end, …), so all may still go on"
        events.complain(None, problem, READABLE)

    calls = calls or [None] * size
    returns = returns or [None] * size
    for row, latency in enumerate(latencies or ()):
        if latency is not None and calls[row] is None and (end := returns[row]) is not None:
            calls[row] = _shift_time(end, latency, -1)
        elif latency is not None and returns[row] is None and (begin := calls[row]) is not None:
            returns[row] = _shift_time(begin, latency, 1)
    _fill_in_zeros(fields, calls)

    nodes = fields.column("node")
    hosts = fields.column("host")
    other_fields = fields.rest()
    process_codes = Memo(events.process_code)
    function_codes = Memo(events.f_names.code)
    key_codes = events.keys.code
    operations = list[tuple[Any, ...]]()
    rare = dict[int, dict[str, Any]]()
    for row, line in enumerate(fields.lines):
        f = fields.f[row]
        begin = calls[row]
        end = returns[row]
        sent = fields.sent[row]
        if f is None or begin is None:
            problem = "an operation without a function" if f is None else "an operation without the time of its call"
            events.complain(line, problem, READABLE)
            continue

        extra: dict[str, Any] = {}
        if answers.silent:
            outcome = None
            answer = sent if f in TAKING else None
        else:
            outcome, answer, extra = answers.of(row)
        if other_fields or extra or answers.errors:
            error = {"error": answers.errors[row]} if answers.errors and answers.errors[row] else {}
            extra = (
                {name: column[row] for name, column in other_fields.items() if column[row] is not None} | error | extra
            )
            rare |= {len(operations): extra} if extra else {}

        if end is None and outcome == OK:
            events.complain(line, f"{f} was answered, and no time says when", READABLE)
        if end is not None and (end == NEVER or (end < begin and end <= 0)):
            end = None  # it never returned
        if outcome in (None, OK):
            outcome = INFO if end is None else OK

        client = fields.process[row]
        place = 0
        if nodes[row] is not None or hosts[row] is not None:
            place = events.places.code(tuple(None if name is None else str(name) for name in (nodes[row], hosts[row])))
        code = process_codes[f"of line {line}" if client is None else client]
        argument = None if f in READING else sent
        operations.append(
            (line, code, function_codes[f], key_codes(fields.keys[row]), argument, answer, begin, end, outcome, place)
        )
    events.add_operations(operations, rare)


def _fill_in_zeros(fields: Fields, calls: Times) -> None:
    """Set missing times of the first calls to 0, which Go omits, if the others count from the beginning."""
    first_timed = next((row for row, time in enumerate(calls) if time is not None), len(calls))
    known_times = [time for time in calls if time is not None]
    clients = fields.process[:first_timed]
    if (
        fields.texts
        or not first_timed
        or None in calls[first_timed:]
        or not known_times
        or len(set(map(str, clients))) < first_timed
    ):
        return

    if 0 < min(known_times) <= max(known_times) < _SINCE_THE_BEGINNING and fields.roles.get("call"):
        calls[:first_timed] = [0] * first_timed
        note = "the time of a call is missing, and all others are later than 0: taken for 0, which some programs omit"
        fields.events.note(fields.lines[0], note)


def _read_times(fields: Fields, role: str) -> Times | None:
    """Return the times with this role in ns, or None if no field has it. NEVER: the operation did not return."""
    name = next(iter(fields.roles.get(role, ())), None)
    if name is None:
        return None

    fields.use([name])
    unit = parse_field_name(name).unit
    cells = fields.raw.get(name, fields.columns[name])
    if fields.texts and all(map(str.isdecimal, cells)) and max(map(len, cells)) < 10:
        return [int(cell) * (unit or 1) for cell in cells]

    clock = TimeNotation.of(
        cell for cell in cells if isinstance(cell, str) and not cell.isdecimal() and parse_duration(cell) is None
    )
    times: Times = []
    for row, cell in enumerate(cells):
        moment = _parse_time(cell, clock, unit)
        if role == "return" and (_says_never(str(cell)) or moment == TOO_LARGE):
            moment = NEVER
        if isinstance(moment, str):
            fields.events.complain(
                fields.lines[row], f"the time {str(cell)!r:.60} in {name.strip()} {moment}", READABLE
            )
            moment = None
        times.append(moment)
    return times


def _says_never(cell: str) -> bool:
    """Whether a cell says that the operation never returned. Most cells are plain numbers."""
    return (cell if cell.isdecimal() else cell.strip().lower().removeprefix("+")) in _NEVER


def _parse_time(cell: Any, clock: TimeNotation, unit: int | None) -> int | str | None:
    """Return a time in ns, a Fraction if its unit is unknown, the reason if it is invalid, or None if it is missing."""
    if cell is None or (isinstance(cell, str) and cell.strip().lower() in BLANK):
        return None
    if isinstance(cell, str) and (span := parse_duration(cell)) is not None:
        return span

    time = clock.of_cell(cell) if isinstance(cell, str) else parse_time(cell)
    if isinstance(time, str):
        return time
    if not isinstance(time, Fraction):
        time *= unit or 1
    elif unit is not None:
        time = time * unit // 10**9
    return time if abs(time) < INTEGER_LIMIT else TOO_LARGE


def _shift_time(moment: int, duration: int, sign: int) -> int:
    """Return ``moment + sign * duration``. If only one of the two is a Fraction, the other is in seconds."""
    if isinstance(moment, Fraction) is isinstance(duration, Fraction):
        return type(moment)(moment + sign * duration)
    if isinstance(moment, Fraction):
        return Fraction(moment + sign * duration * 10**9)
    return Fraction(moment * 10**9 + sign * duration)
