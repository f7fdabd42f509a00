"""Small histories in random dialects, as programs log them: each verdict against a brute force that tries every order.

What happened is drawn first, good or bad. Then the names of fields and functions, nesting, units, order, syntax and the
way of answering are drawn. A verdict may be unknown now and then; it is never wrong.
"""

from __future__ import annotations

import csv
import io
import json
import random
from collections import Counter
from typing import Any, NamedTuple

import pytest

from raftmon.driver.checkers.base import combine
from raftmon.driver.checkers.selection import checkers_for
from raftmon.driver.histories.readers.formats import read_history
from raftmon.setup.errors import InputError
from tests.driver.checkers.thoroughness import TIMES

HISTORIES = min(500 * TIMES, 10_000)
DONE, LOST = "done", "lost"


class Deed(NamedTuple):
    """What one client did, and what it was answered: DONE if only that, LOST if nothing."""

    client: int
    f: str
    key: str
    sent: Any
    answer: Any
    call: int
    back: int


def register(state, f, sent):
    """What an operation answers, and the state after it."""
    match f:
        case "get":
            return state, state
        case "put":
            return DONE, sent
        case "delete":
            return DONE, None
        case "exists":
            return state is not None, state
        case "create":
            return (True, sent) if state is None else (False, state)
        case "replace":
            return state, sent
    return (True, sent[1]) if state == sent[0] else (False, state)


def elements(state, f, sent):
    there = sent in state
    if f == "contains":
        return there, state
    return (there, state - {sent}) if f == "remove" else (not there, state | {sent})


def counter(state, f, sent):
    return (state, state) if f == "get" else (state + sent, state + sent)


def queue(state, f, sent):
    if f == "enqueue":
        return DONE, (*state, sent)
    return (state[0], state[1:]) if state else (None, state)


OBJECTS = {
    "register": (register, None, ("put", "get", "get", "cas", "delete"), 2),
    "map": (register, None, ("put", "get", "create", "exists", "delete"), 2),
    "swaps": (register, None, ("put", "get", "replace"), 1),
    "set": (elements, frozenset(), ("add", "contains", "remove"), 1),
    "counter": (counter, 0, ("incr", "incr", "get"), 1),
    "queue": (queue, (), ("enqueue", "dequeue"), 1),
}
SPELLED = {
    "put": "put PUT write set Write",
    "get": "get GET read Read",
    "cas": "cas CAS compareAndSet compare_and_swap",
    "delete": "delete DELETE del",
    "exists": "exists containsKey",
    "create": "putIfAbsent setnx put-if-absent",
    "replace": "getset getAndSet swap",
    "add": "add Add",
    "contains": "contains",
    "remove": "remove",
    "incr": "incr INCR increment",
    "enqueue": "enqueue enq",
    "dequeue": "dequeue deq",
}


def drawn(rng, name):
    """Operations of up to three clients, one after the other in truth, and perhaps one answer that is another."""
    step, first, functions, keys = OBJECTS[name]
    state, free, deeds, fresh = dict.fromkeys("xyz"[:keys], first), {}, [], iter(rng.sample(range(10, 99), 40))
    sent_before = []
    for at in range(rng.randint(3, 7)):
        client, key, moment = rng.randrange(3), rng.choice("xyz"[:keys]), 10 * at + 15
        f = rng.choice(functions) if at else functions[0]
        sent = None
        if f in ("put", "create", "replace", "add", "enqueue"):
            sent = next(fresh) if f != "add" or rng.random() < 0.7 or not sent_before else rng.choice(sent_before)
        elif f in ("contains", "remove"):
            sent = rng.choice(sent_before) if sent_before and rng.random() < 0.8 else next(fresh)
        elif f == "cas":
            held = state[key] if rng.random() < 0.6 else rng.choice(sent_before or [7])
            sent = (7 if held is None else held, next(fresh))
        elif f == "incr":
            sent = rng.randint(1, 3)
        sent_before += [] if sent is None or f in ("cas", "incr") else [sent]
        call = max(free.get(client, 0) + 1, moment - rng.randint(1, 12))
        moment = max(call, moment)
        free[client] = back = moment + rng.randint(1, 12)
        answer, state[key] = step(state[key], f, sent)
        if f in ("put", "enqueue") and rng.random() < 0.06:
            answer = LOST
        deeds.append(Deed(client, f, key, sent, answer, call, back))
    told = [at for at, deed in enumerate(deeds) if deed.answer not in (DONE, LOST)]
    if told and rng.random() < 0.5:
        at = rng.choice(told)
        deeds[at] = deeds[at]._replace(answer=another(rng, deeds[at], sent_before))
    return deeds


def another(rng, deed, sent):
    if isinstance(deed.answer, bool):
        return not deed.answer
    if deed.f == "incr" or (isinstance(deed.answer, int) and deed.f == "get" and not sent):
        return deed.answer + rng.choice((1, 2))  # a 0 may be the number before
    return rng.choice([*sent, None])


def explainable(deeds, step, state):
    """Whether some order of the operations, in which none comes before one that ended earlier, gives the answers."""
    must = [deed for deed in deeds if deed.answer is not LOST]
    if not must:
        return True
    limit = min(deed.back for deed in must)
    for deed in deeds:
        if deed.call > limit:
            continue
        answer, after = step(state, deed.f, deed.sent)
        if (deed.answer is LOST or answer == deed.answer) and explainable(
            [o for o in deeds if o is not deed], step, after
        ):
            return True
    return False


class Dialect:
    """The ways in which one program logs."""

    def __init__(self, rng, name):
        pick = rng.choice
        self.rng, self.object = rng, name
        self.f = {f: pick(words.split()) for f, words in SPELLED.items()}
        self.process = pick(["process", "client", "client_id", "thread", "worker"])
        self.op = pick(["f", "op", "operation", "function", "method"])
        self.key = pick(["key", "k", "register"])
        self.value = pick(["value", "val", "arg", "input", "written"])
        self.answer = pick(["result", "output", "response", "returned"])
        self.call, self.back = pick(("start end", "call return", "invoke complete", "begin finish")).split()
        self.unit, self.factor = pick((("", 1), ("_ns", 1), ("_us", 1000), ("_ms", 10**6)))
        self.pair = pick(("list", "old new", "expected value", "from to"))
        self.ending = pick(("none", "status", "ok", "error"))
        self.texts = name != "counter" and rng.random() < 0.3  # values are texts
        self.nothing = pick((None, None, "not found"))
        self.events = rng.random() < 0.4
        self.nested = rng.random() < 0.25
        self.keyed = OBJECTS[name][3] > 1 or rng.random() < 0.5

    def said(self, value):
        return f"v{value}" if self.texts and type(value) is int else value

    def asked(self, deed):
        fields = {self.op: self.f[deed.f]} | ({self.key: deed.key} if self.keyed else {})
        if deed.f != "cas":
            return fields | ({} if deed.sent is None else {self.value: self.said(deed.sent)})
        old, new = map(self.said, deed.sent)
        if self.pair == "list":
            return fields | {self.value: [old, new]}
        return fields | dict(zip(self.pair.split(), (old, new), strict=True))

    def answered(self, deed):
        if deed.answer is LOST:
            return {}
        answer = self.said(deed.answer)
        if answer is DONE:
            return {self.answer: self.rng.choice(("ok", None))} if self.ending != "none" else {}
        return {self.answer: self.nothing if answer is None else answer}

    def ended(self, deed):
        lost = deed.answer is LOST
        if self.ending == "status":
            return {"status": "timeout" if lost else "ok"}
        if self.ending == "ok":
            return {"ok": not lost}
        return {"error": "connection reset" if lost else None} if self.ending == "error" else {}

    def records(self, deeds):
        """The operations, or the events, each as an object."""
        rows = []
        for deed in deeds:
            client, lost = {self.process: deed.client}, deed.answer is LOST
            asked, told = self.asked(deed), {**self.answered(deed), **self.ended(deed)}
            if self.nested:
                told = {"value" if name == self.answer else name: said for name, said in told.items()}
                asked, told = {"input": asked}, {"output": told}
            begin, end = f"{self.call}{self.unit}", f"{self.back}{self.unit}"
            times = {begin: deed.call * self.factor, end: deed.back * self.factor}
            if not self.events:
                if lost and self.ending == "none":
                    times[end] = None
                rows.append({**client, **asked, **told, **times})
                continue
            rows.append({**client, "type": "invoke", **asked, "time": deed.call})
            if not (lost and self.ending == "none"):
                kind = "info" if lost else "ok"
                rows.append({**client, "type": kind, **({} if self.nested else asked), **told, "time": deed.back})
        if self.events:
            return sorted(rows, key=lambda row: row["time"])
        self.rng.shuffle(rows)
        return rows

    def page(self, deeds):
        """What Porcupine's page holds, with the model's descriptions of the operations."""
        quote, nothing = self.rng.choice(("'%s'", '"%s"', "%s")), self.rng.choice(("nil", "<nil>", "not found"))
        done, lost = self.rng.choice((" -> ok", "")), self.rng.choice(("timeout", "unknown", "error: timeout"))

        def printed(value):
            value = self.said(value)
            if isinstance(value, str):
                return quote % value
            return nothing if value is None else str(value).lower()

        rows = []
        for deed in deeds:
            sent = [] if deed.sent is None else list(deed.sent) if deed.f == "cas" else [deed.sent]
            arguments = [quote % deed.key] * self.keyed + list(map(printed, sent))
            told = done if deed.answer is DONE else f" -> {lost if deed.answer is LOST else printed(deed.answer)}"
            said = f"{self.f[deed.f]}({', '.join(arguments)}){told}"
            rows.append({"ClientId": deed.client, "Start": deed.call, "End": deed.back, "Description": said})
        return json.dumps({"Partitions": [{"History": rows}]})

    def text(self, deeds):
        """The file."""
        if self.rng.random() < 0.15:
            return self.page(deeds)
        rows = self.records(deeds)
        order = list(dict.fromkeys(name for row in rows for name in row))
        self.rng.shuffle(order)
        rows = [{name: row[name] for name in order if name in row} for row in rows]
        form = self.rng.choice(("lines", "lines", "array", "indented", "log", "table"))
        if form == "table" and not self.nested:
            table = io.StringIO()
            writer = csv.writer(table, delimiter=self.rng.choice(",;\t"), lineterminator="\n")
            writer.writerow(order)
            writer.writerows([["" if row.get(n) is None else row.get(n) for n in order] for row in rows])
            return table.getvalue()
        if form in ("array", "indented"):
            return json.dumps(rows, indent=2 if form == "indented" else None)
        prefix = "10:00:00 INFO " if form == "log" else ""
        return "".join(f"{prefix}{json.dumps(row)}\n" for row in rows)


def judged(seed, path):
    """What happened, and the verdict on the file that tells it."""
    rng = random.Random(seed)
    name = rng.choice(list(OBJECTS))
    deeds = drawn(rng, name)
    step, first, *_ = OBJECTS[name]
    keys = {deed.key for deed in deeds}
    right = all(explainable([deed for deed in deeds if deed.key == key], step, first) for key in keys)
    text = Dialect(rng, name).text(deeds)
    path.write_text(text)
    try:
        history = read_history(path)
        history.meta.initial_known = True  # as with --initial null
        results = [one.check(history) for one in checkers_for("", history)]
        return name, right, combine(results).value, " ".join(one.sentence for one in results), text
    except InputError as error:
        return name, right, "refused", str(error), text


@pytest.mark.slow
def test_no_verdict_is_wrong_in_any_dialect(tmp_path):
    verdicts = Counter()
    for seed in range(HISTORIES):
        _, right, verdict, said, text = judged(seed, tmp_path / "history")
        assert verdict in ("valid" if right else "invalid", "unknown"), f"{seed}: {verdict}, {said}\n{text}"
        verdicts[verdict] += 1
    assert verdicts["unknown"] * 20 <= verdicts.total()
