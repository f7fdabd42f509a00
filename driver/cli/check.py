"""Check a recorded run (default: the newest), a history, captures of clients' traffic, or every history in a
folder. Exit status: 0 valid, 1 invalid, 2 unknown, 64 wrong arguments or no history, 70 raftmon's own failure.

raftmon check store/latest
raftmon check history.edn --checker queue:order=any
raftmon check jepsen.edn --initial 0 --level sequential
cat history.json | raftmon check -
raftmon check --format jepsen-log ./logs --json
raftmon check clients.pcap --closed
"""

from __future__ import annotations

import argparse
import contextlib
import os
import shlex
import sys
import tempfile
import time
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any

import orjson

from raftmon.driver.analysis.applications.verdict import check_applications
from raftmon.driver.analysis.exports.archive import is_packed_run, unpack
from raftmon.driver.analysis.results.attached import is_attached_recording, judge_recording
from raftmon.driver.analysis.results.recovery import kept_last_reads, kept_of_nodes, read_kept_results
from raftmon.driver.analysis.results.rule_outcomes import EXPERIMENT, describe_interventions
from raftmon.driver.analysis.results.verdict import stores_result
from raftmon.driver.analysis.results.wire import wire_results
from raftmon.driver.checkers.assumptions import Assumptions
from raftmon.driver.checkers.base import Result, Valid, combine, what_to_do
from raftmon.driver.checkers.linearizability.models import MODELS
from raftmon.driver.checkers.registry import checker
from raftmon.driver.checkers.runner import MEMORY_MB, TIMEOUT_S, check_safely
from raftmon.driver.checkers.selection import checkers_for, chosen_checkers
from raftmon.driver.checkers.supported_operations import PerKey, explaining
from raftmon.driver.cli.arguments import CommandParser, command
from raftmon.driver.cli.check_options import find_ignored_on_capture, find_ignored_on_history, report_ignored
from raftmon.driver.cli.listing import checker_lines
from raftmon.driver.cli.standard_input import is_stream, name_of_input, progress, spooled_input
from raftmon.driver.histories.history import History
from raftmon.driver.histories.readers.field_overrides import BESIDE
from raftmon.driver.histories.readers.formats import FORMATS, Reading, histories_below, is_history_folder, read_history
from raftmon.driver.storage.atomic_write import refuse_foreign, refuse_source
from raftmon.driver.storage.run_folder import RunFolder, find_run
from raftmon.monitor.packets.capture_reader import is_capture
from raftmon.setup.errors import EXIT_USAGE, InputError

_SHOWN_PROBLEMS = 20


@command(__doc__)
def parser(made: CommandParser) -> None:
    made.add(
        "what",
        "default: the newest run in the store; - is standard input; several captures are one history",
        nargs="*",
        metavar="RUN|FILE|DIR|-",
    )
    made.add("--format NAME", f"auto, {', '.join(FORMATS)} (default: auto)", default="auto")
    made.share("read")
    made.add(
        "--checker NAME",
        "instead of what the history asks for; repeat for several; options behind a colon (queue:order=any); --list "
        "has them all; or FILE.py:Name, a checker or a model of your own",
        action="append",
    )
    made.add(
        "--model NAME",
        "is the history linearizable as this model? fifo-queue, stack, counter, … or FILE.py:Name",
        action="append",
    )
    made.add("--per-key", "judge every key on its own; values [key, value] are taken apart")
    made.add("--list", "list every checker and the functions it understands")
    made.add(
        "--initial VALUE",
        "what registers hold before they are written, as JSON: one value for all, or {key: value} (default: null)",
    )
    made.add(
        "--level NAME",
        "isolation level of transactions (default: strict-serializable) or consistency level of other models "
        "(default: linearizable; sequential, causal, pram, monotonic, monotonic-reads, read-your-writes, …)",
    )
    made.add("--explain", "take as long as --timeout allows, not 2 s, to make a counterexample small")
    made.add("--timeout S", "for each checker (default: 60 s)", float, default=TIMEOUT_S)
    made.add(
        "--memory MB",
        "for reading the history, and for each checker (default: 4000 for each checker; for reading what is free)",
        float,
    )
    made.add("--closed", "of a capture: it has every client that writes (docs/captures.md)")
    made.add("--strict", "of a capture: also check reads that may be late as documented")
    made.add(
        "--skew-ms MS",
        "of several captures: how much their clocks may differ (default: found from packets that are in both)",
        float,
    )
    made.add("--tls-keys FILE", "of a capture: decrypt TLS with this key log (SSLKEYLOGFILE)", Path)
    made.add("--html FILE", "draw the history and the verdict as one offline page", Path)
    made.share("json")
    made.add_trust("of a run: ")
    made.add_store()


def main(arguments: argparse.Namespace) -> int:
    """Judge, print, and return the verdict's exit status."""
    if arguments.timeout <= 0 or (arguments.memory is not None and arguments.memory <= 0):
        raise InputError("--timeout and --memory must be more than 0")
    if arguments.list:
        print("\n".join(checker_lines()))
        return 0
    models = arguments.model or []
    if strange := [name for name in models if ".py:" not in name and name not in MODELS]:
        raise InputError(f"there is no model {strange[0]!r} (available: {', '.join(MODELS)}, or FILE.py:Name)")
    arguments.checker = [
        *(arguments.checker or ()),
        *(f"linearizable-{name}" if name in MODELS else name for name in models),
    ]
    for name in arguments.checker:
        checker(name)  # a name that is none is told before anything is read
    files, arguments.what = arguments.what, next(iter(arguments.what), None)
    if len(files) > 1:
        return _check_captures([*map(Path, files)], arguments, ", ".join(files))
    if is_stream(arguments.what):
        with spooled_input(arguments.what) as path:
            return _check_file(path, arguments, name_of_input(arguments.what))
    path = _path(arguments)
    if is_packed_run(path):
        with tempfile.TemporaryDirectory(prefix="raftmon-") as folder:
            return _check_file(unpack(path, Path(folder)).path, arguments, str(path))
    if is_attached_recording(path) and not any(path.glob("history.*")):
        return _check_recording(path, arguments)
    if path.is_dir() and not is_history_folder(path):
        if arguments.html is not None:
            raise InputError(f"--html draws one history, and {path} is a folder of them: name a file")
        return _check_folder(path, arguments)
    return _check_file(path, arguments)


def _check_recording(path: Path, arguments: argparse.Namespace) -> int:
    """Check the folder of an attached monitor, which has messages and no history."""
    if arguments.checker or arguments.html is not None:
        raise InputError(f"{path} has Raft messages and no history of clients: leave out --checker, --model and --html")

    results = judge_recording(RunFolder(path))
    if arguments.json:
        print(_json({"file": str(path), **results.to_json()}))
    else:
        print(f"{path}: a recording of raftmon monitor")
        warnings = [f"warning: {warning}" for warning in results.warnings]
        print("\n".join([*results.interventions, *results.sentences, *warnings]))
        print(f"verdict: {results.valid.value}")
    return results.valid.exit_status


def _read(path: Path, arguments: argparse.Namespace) -> History:
    reading = Reading()
    with progress(f"reading {path.name}", reading.share):
        history = read_history(path, arguments.format, reading, arguments.memory, arguments.read)
    if arguments.initial is not None:
        history.meta.initial, history.meta.initial_known = arguments.initial, True
        with contextlib.suppress(orjson.JSONDecodeError):  # a text
            history.meta.initial = orjson.loads(arguments.initial)
    return history


def _check_captures(paths: Sequence[Path], arguments: argparse.Namespace, name: str) -> int:
    if arguments.read is not None:
        raise InputError(f"--read names the fields of a history, and {name} is a capture: leave it out")
    from raftmon.driver.analysis.captures.verdict import (
        check_captures,  # most files are histories, which need none of it
    )

    for path in paths:
        if not is_capture(path):
            raise InputError(f"{path} is not a capture (pcap or pcapng): check several other files one by one")
    if arguments.tls_keys is not None and not arguments.tls_keys.is_file():
        raise InputError(f"there is no file {arguments.tls_keys}: --tls-keys is what a client wrote to SSLKEYLOGFILE")
    start = time.perf_counter()
    with progress(f"reading {name}"):
        history, results = check_captures(
            paths,
            lambda one, operations: check_safely(one, operations, arguments.timeout, arguments.memory or MEMORY_MB),
            closed=arguments.closed,
            strict=arguments.strict,
            skew_ms=arguments.skew_ms,
            memory_mb=arguments.memory,
            tls_keys=arguments.tls_keys,
        )
    report_ignored(find_ignored_on_capture(arguments), combine(results))
    return _report_of(history, results, time.perf_counter() - start, arguments, name)


def _check_file(path: Path, arguments: argparse.Namespace, name: str | None = None) -> int:
    name = str(path) if name is None else name
    if is_capture(path):
        return _check_captures([path], arguments, name)
    history = _read(path, arguments)
    start = time.perf_counter()
    results = _judge(history, arguments)
    return _report_of(history, results, time.perf_counter() - start, arguments, name)


def _report_of(
    history: History, results: list[Result], seconds: float, arguments: argparse.Namespace, name: str
) -> int:
    if arguments.html is not None:
        refuse_source(arguments.html, history.meta.source)
        refuse_foreign(arguments.html, b"<!doctype html>", "page")
        from raftmon.driver.analysis.report.linearization import (
            write_page,  # with what it draws, only where it is asked for
        )

        write_page(history, results, arguments.html)
    if not arguments.json:
        _print(name, history, results, seconds)
        return combine(results).exit_status
    found: dict[str, Any] = {"file": name.encode(errors="backslashreplace").decode(), "valid": combine(results).value}
    found |= {"seconds": round(seconds, 6), "operations": len(history)}
    found |= {"format": history.meta.format, "read_as": history.meta.read_as}
    for title, notes in (("problems", history.problems), ("notes", history.notes)):
        found[title] = [{"line": note.line, "sentence": note.sentence} for note in notes]
    print(_json({**found, "checkers": {result.checker: result.as_json() for result in results}}))
    return combine(results).exit_status


def _path(arguments: argparse.Namespace) -> Path:
    if arguments.what is not None and (there := Path(arguments.what)).exists():
        if there.is_dir() and not os.access(there, os.R_OK | os.X_OK):
            find_run(arguments.what, arguments.store)  # which says that it is another user's
        return there
    if arguments.what is not None and ("/" in arguments.what or "." in arguments.what):
        raise InputError(f"there is no file or folder {arguments.what}")
    return find_run(arguments.what, arguments.store).path


def _judge(history: History, arguments: argparse.Namespace) -> list[Result]:
    config = history.meta.config.get("config", history.meta.config)
    workload = config.get("workload", "") if isinstance(config, dict) else ""
    chosen = arguments.checker
    if chosen:
        checkers = [Assumptions(), *chosen_checkers(chosen, history, level=arguments.level)]
    else:
        checkers = checkers_for(str(workload), history, level=arguments.level, trusted=arguments.trust)
    ignored = find_ignored_on_history(arguments, checkers)
    if arguments.per_key:
        checkers = [one if isinstance(one, Assumptions) else PerKey(one) for one in checkers]
    if arguments.explain:
        checkers = [explaining(one, arguments.timeout) for one in checkers]
    results = []
    for one in checkers:
        with progress(f"checking ({one.name})", limit_s=arguments.timeout):
            results.append(check_safely(one, history, arguments.timeout, arguments.memory or MEMORY_MB))
    report_ignored(ignored, combine(results))
    if history.meta.folder is None:
        return results
    folder = RunFolder(history.meta.folder)
    results += [*kept_last_reads(folder, history), *kept_of_nodes(folder), *read_kept_results(folder, [EXPERIMENT])]
    results += check_applications(folder.path)
    if not chosen:
        results += wire_results(folder, history, str(workload))
        results += stores_result(folder, list(history.meta.config.get("nodes") or ()))
    return results


def _check_folder(folder: Path, arguments: argparse.Namespace) -> int:
    """Check every history in a folder, or if there is none, those in the folders below (a store's tests)."""
    files = sorted(path for path in folder.iterdir() if path.is_file())
    histories = [path for path in files if path.suffix != BESIDE or path.with_suffix("") not in files]
    verdicts = _judged_each(histories, folder, arguments) or _judged_each(histories_below(folder), folder, arguments)
    if not verdicts:
        print(f"raftmon check: there is no history in {folder} (read as {arguments.format})", file=sys.stderr)
        return EXIT_USAGE
    if arguments.json:
        print(_json(verdicts))
    return combine([Result(verdict, name, "") for name, verdict in verdicts.items()]).exit_status


def _judged_each(paths: Iterable[Path], folder: Path, arguments: argparse.Namespace) -> dict[str, Valid]:
    verdicts: dict[str, Valid] = {}
    for path in paths:
        name = str(path.relative_to(folder))
        try:
            history = _read(path, arguments)
            if not len(history) and history.meta.lines:
                raise InputError(f"{path} holds no history (read as {history.meta.format})")
        except InputError as error:
            print(f"raftmon check: passed over: {error}", file=sys.stderr)
            continue
        judged = _judge(history, arguments)
        verdict = verdicts[name] = combine(judged)
        if not arguments.json:
            decisive = [result for result in judged if result.valid is verdict] or judged
            print(f"{name}: {decisive[-1 if verdict is Valid.YES else 0].sentence}")
    return verdicts


def _json(value: Any) -> str:
    options = orjson.OPT_INDENT_2 | orjson.OPT_NON_STR_KEYS | orjson.OPT_SERIALIZE_NUMPY
    return orjson.dumps(value, default=repr, option=options).decode()


def _print(name: str, history: History, results: Sequence[Result], seconds: float) -> None:
    processes = len(set(history.columns.process.tolist()))
    print(f"{name}: {len(history)} operations of {processes} processes, read as {history.meta.format}")
    if history.meta.folder is not None:
        for sentence in describe_interventions(RunFolder(history.meta.folder).read("monitor.json")):
            print(sentence)
    if history.meta.read_as:
        print(f"read as: {history.meta.read_as}")
    for title, found in (("problems", history.problems), ("notes", history.notes)):
        if found:
            print(f"{title}:")
            print("\n".join(f"  {problem}" for problem in found[:_SHOWN_PROBLEMS]))
            if len(found) > _SHOWN_PROBLEMS:
                print(f"  and {len(found) - _SHOWN_PROBLEMS} more (--json gives them all)")
    width = max(len(result.checker) for result in results)
    for result in results:
        print(f"{result.checker:<{width}}  {result.sentence}  [{result.seconds:.2f} s]")
        if result.counterexample is not None and result.counterexample.timeline:
            print("\n".join(f"    {line}" for line in result.counterexample.timeline.splitlines()))
    verdict = combine(results)
    print(f"verdict: {verdict.value} ({seconds:.2f} s)")
    unsure = [result.sentence for result in results if result.valid is Valid.UNKNOWN]
    if verdict is Valid.UNKNOWN and (advice := what_to_do(unsure, shlex.quote(name))):
        print(f"what to do: {advice}")
