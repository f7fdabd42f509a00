"""Writes a history as our program in Go reads it (``porcupine_go/main.go``), and lets Porcupine judge it."""

from __future__ import annotations

import json
import os
import resource
import shutil
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from raftmon.driver.checkers.zones.observations import is_mismatch
from raftmon.driver.histories.history import History, freeze
from raftmon.driver.histories.operation import Operation, Outcome

SOURCE = Path(__file__).with_name("porcupine_go")
_LATER = 1 << 62
Codes = Callable[[Any], int]
Row = dict[str, Any]


def built(folder: Path) -> tuple[Path | None, str]:
    """The program, built with the machine's Go into ``folder``, or None and why not."""
    go = shutil.which("go")
    if go is None:
        return None, "no Go on this machine (apt install golang-go), so Porcupine is left out"
    program = folder / "porcupine"
    done = subprocess.run([go, "build", "-o", str(program), "."], cwd=SOURCE, capture_output=True, text=True)
    if done.returncode:
        return None, f"Porcupine could not be built, so it is left out: {done.stderr.strip()[-300:]}"
    return program, ""


def porcupine_files() -> list[Path]:
    """Porcupine's own test data: its histories of a key-value store, and Jepsen's of etcd."""
    listed = ["go", "list", "-m", "-f", "{{.Dir}}", "github.com/anishathalye/porcupine"]
    done = subprocess.run(listed, cwd=SOURCE, capture_output=True, text=True)
    folder = Path(done.stdout.strip() or "missing") / "test_data"
    return sorted((folder / "kv").glob("*.txt")) + sorted((folder / "jepsen").glob("*.log"))


def judged_by_porcupine(program: Path, path: Path, limit_s: float, memory_mb: int = 3000) -> dict[str, Any]:
    """``valid`` (a word), ``cpu_s``; *out of memory* where it needed more than ``memory_mb``."""

    def bounded() -> None:
        resource.setrlimit(resource.RLIMIT_DATA, (memory_mb << 20, memory_mb << 20))

    environment = {**os.environ, "GOMEMLIMIT": f"{memory_mb * 8 // 10}MiB"}
    began = resource.getrusage(resource.RUSAGE_CHILDREN)
    command = [str(program), str(limit_s), str(path)]
    done = subprocess.run(command, capture_output=True, text=True, preexec_fn=bounded, env=environment)
    ended = resource.getrusage(resource.RUSAGE_CHILDREN)
    if done.returncode:
        cpu_s = ended.ru_utime + ended.ru_stime - began.ru_utime - began.ru_stime
        return {"valid": "out of memory" if "out of memory" in done.stderr else "failed", "cpu_s": cpu_s}
    found: dict[str, Any] = json.loads(done.stdout)
    return found


def write_for_porcupine(history: History, model: str, path: Path) -> None:
    """The operations that say something, values as numbers in order of first sight (0 is nothing)."""
    numbers: dict[Any, int] = {freeze(None): 0}
    keys: dict[Any, int] = {}

    def code(value: Any) -> int:
        return numbers.setdefault(freeze(value), len(numbers))

    rows = []
    for one in history.operations:
        for f, values, text in _ENCODERS[model](one, code):
            row = {"f": f, "k": keys.setdefault(freeze(one.key), len(keys)), "v": values, "t": text}
            unknown = one.outcome is Outcome.INFO or one.return_ns is None
            rows.append(row | {"c": one.call_ns, "r": _LATER if unknown else one.return_ns, "u": unknown})
    path.write_text(json.dumps({"model": model, "operations": rows}))


Encoded = Iterator[tuple[str, list[int], str]]


def _register(one: Operation, code: Codes) -> Encoded:
    failed, known = one.outcome is Outcome.FAIL, one.outcome is Outcome.OK
    if one.f == "cas" and failed:
        if one.has_seen:
            yield "read", [code(one.seen)], ""
        elif is_mismatch(one):
            yield "mismatch", [code(one.value[0])], ""
    elif one.f == "cas":
        yield "cas", [code(one.value[0]), code(one.value[1])], ""
    elif (one.f == "write" and not failed) or (one.f == "read" and known):
        yield one.f, [code(one.value)], ""


def _key_value(one: Operation, code: Codes) -> Encoded:
    if one.outcome is Outcome.OK or (one.outcome is Outcome.INFO and one.f != "get"):
        yield one.f, [], one.value or ""


def _container(one: Operation, code: Codes) -> Encoded:
    puts = one.f in ("enqueue", "push", "insert")
    if puts and one.outcome is not Outcome.FAIL:
        yield "put", [one.value], ""
    elif not puts and one.outcome is Outcome.INFO:
        yield "take", [0], ""
    elif one.outcome is Outcome.OK:
        yield ("empty", [], "") if one.value is None else ("take", [one.value], "")


def _set(one: Operation, code: Codes) -> Encoded:
    if one.f == "read" and one.outcome is Outcome.OK:
        yield "read", sorted(one.value), ""
    elif one.f != "read" and one.outcome is not Outcome.FAIL:
        yield one.f, [one.value], ""


def _counter(one: Operation, code: Codes) -> Encoded:
    if one.outcome is Outcome.OK or (one.outcome is Outcome.INFO and one.f != "read"):
        yield one.f, [one.value], ""


def _lock(one: Operation, code: Codes) -> Encoded:
    if one.outcome is not Outcome.FAIL:
        yield one.f, [one.process], ""
    elif is_mismatch(one):
        yield "held", [], ""


def _transactions(one: Operation, code: Codes) -> Encoded:
    known = one.outcome is Outcome.OK
    parts = [[int(f == "r"), key, code(value)] for f, key, value in one.value if f == "w" or known]
    if parts and one.outcome is not Outcome.FAIL:
        yield "txn", [number for part in parts for number in part], ""


_ENCODERS: dict[str, Callable[[Operation, Codes], Encoded]] = {
    "register": _register,
    "cas-register": _register,
    "key-value": _key_value,
    "fifo-queue": _container,
    "stack": _container,
    "priority-queue": _container,
    "set": _set,
    "counter": _counter,
    "lock": _lock,
    "multi-register": _transactions,
}
