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
import sys
import tempfile
import time
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any

import msgspec
import orjson

from raftmon.driver.analysis.exports.archive import is_packed_run, unpack
from raftmon.driver.analysis.verdict.history_check import CheckConfig, check_history, check_run_problems, conclude_again
from raftmon.driver.checkers.advice import what_to_do
from raftmon.driver.checkers.base import Checker, Result, Valid, combine
from raftmon.driver.checkers.linearizability.models import MODELS
from raftmon.driver.checkers.registry import checker
from raftmon.driver.checkers.runner import MEMORY_MB, TIMEOUT_S, check_safely
from raftmon.driver.checkers.supported_operations import Understanding
from raftmon.driver.cli.arguments import CommandParser, command, duration_in
from raftmon.driver.cli.list_entries import checker_lines, print_entries
from raftmon.driver.cli.pager import paged
from raftmon.driver.cli.standard_input import is_stream, name_of_input, progress, spooled_input
from raftmon.driver.histories.exact_json import encode_json
from raftmon.driver.histories.history import History
from raftmon.driver.histories.readers.field_overrides import BESIDE
from raftmon.driver.histories.readers.formats import FORMATS, Reading, histories_below, is_history_folder, read_history
from raftmon.driver.storage.output_kinds import PAGE, refuse_source
from raftmon.driver.storage.quotes import LEFT_OUT
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.results_writer import format_results
from raftmon.driver.storage.run_folder import CONFIG, RunFolder, find_run
from raftmon.driver.wrapping import print_diagram
from raftmon.monitor.packets.capture_reader import is_capture
from raftmon.setup.errors import EXIT_USAGE, InputError
from raftmon.setup.util.notices import notify_once
from raftmon.setup.util.private_files import creating_private_files
from raftmon.setup.util.user_text import read_user_text

_SHOWN_PROBLEMS = 20

_EXEMPTING_OPTIONS = ("--skew-ms", "--level", "--initial")
_CHOOSING_OPTIONS = "--checker or --model"
_DEFAULT_LEVELS = (None, "linearizable", "strict-serializable")


@command(__doc__)
def parser(options: CommandParser) -> None:
    options.add_run_argument(
        "what",
        "default: the newest run in the store; - is standard input; several captures are one history",
        nargs="*",
        metavar="RUN|FILE|DIR|-",
    )
    options.add("--format NAME", f"auto, {', '.join(FORMATS)} (default: auto)", default="auto")
    options.share("read")
    options.add(
        "--checker NAME",
        "use this checker instead of choosing automatically: a name from --list, with options after a colon "
        "(queue:order=any), or your own checker or model as FILE.py:Name; repeatable",
        action="append",
    )
    options.add(
        "--model NAME",
        "is the history linearizable as this model? fifo-queue, stack, counter, … or FILE.py:Name",
        action="append",
    )
    options.add("--per-key", "check each key separately, and split values of the form [key, value]")
    options.add("--list", "list every checker and the functions it understands")
    options.add(
        "--initial VALUE",
        "what registers hold before they are written, as JSON: one value for all, or {key: value} (default: null)",
    )
    options.add(
        "--level NAME",
        "isolation level of transactions (default: strict-serializable) or consistency level of other models "
        "(default: linearizable; sequential, causal, pram, monotonic, monotonic-reads, read-your-writes, …)",
    )
    options.add("--explain", "take as long as --timeout allows, not 2 s, to minimize a counterexample")
    options.add("--timeout S", "time limit for each checker (default: 60 s)", duration_in("s"), default=TIMEOUT_S)
    options.add(
        "--memory MB",
        "memory limit for reading the history (default: all free memory) and for each checker (default: 4000)",
        float,
    )
    options.add("--closed", "for a capture: assume that it includes every client that writes (docs/histories.md)")
    options.add("--all-reads", "for a capture: also check reads that are documented as possibly stale")
    options.add(
        "--skew-ms MS",
        "for several captures: how much their clocks may differ (default: found from packets that are in both)",
        duration_in("ms"),
    )
    options.add("--tls-keys FILE", "for a capture: decrypt TLS with this key log (SSLKEYLOGFILE)", Path)
    options.add("--html FILE", "draw the history and the verdict as one offline page", PAGE)
    options.add("--private-data", "with --html: include what may hold a secret, and your own data")
    options.add("-v --verbose", "for a run: print each checker's full result and its time instead of the summary")
    options.share("json")
    options.add_trust("of a run: ")
    options.add_store()


def _select_checkers(arguments: argparse.Namespace) -> list[str]:
    """Return the checkers that ``--checker`` and ``--model`` name. Raises InputError for an unknown one."""
    names = list(arguments.checker or ())
    for model in arguments.model or ():
        if model in MODELS:
            names.append(f"linearizable-{model}")
        elif ".py:" in model:
            names.append(model)
        else:
            raise InputError(f"there is no model {model!r} (available: {', '.join(MODELS)}, or FILE.py:Name)")

    for name in names:
        checker(name)  # refuses an unknown name before anything is read
    return names


def main(arguments: argparse.Namespace) -> int:
    """Detect the kind of input, check it, print the verdict, and return its exit status."""
    if arguments.timeout <= 0 or (arguments.memory is not None and arguments.memory <= 0):
        raise InputError("--timeout and --memory must be more than 0")
    if arguments.list:
        print_entries(checker_lines())
        return 0

    arguments.checker = _select_checkers(arguments)
    files = arguments.what
    arguments.what = files[0] if files else None
    if len(files) > 1:
        return _check_captures([*map(Path, files)], arguments, ", ".join(files))
    if is_stream(arguments.what):
        with spooled_input(arguments.what) as path:
            return _check_file(path, arguments, name_of_input(arguments.what))

    path = _find_input(arguments)
    _free_space(RunFolder(path.resolve()))
    if is_packed_run(path):
        with tempfile.TemporaryDirectory(prefix="raftmon-") as folder:
            return _check_file(unpack(path, Path(folder)).path, arguments, str(path))
    if path.is_dir() and not any(path.glob("history.*")):
        recording = Recording.open(path)
        if recording.is_attached:
            return _check_attached(recording, arguments)
        if problems := check_run_problems(recording):
            return _report_unstarted_run(recording, problems, arguments)
    if path.is_dir() and not is_history_folder(path):
        if arguments.html is not None:
            raise InputError(f"--html draws one history, and {path} is a folder of them: name a file")
        return _check_folder(path, arguments)
    return _check_file(path, arguments)


def _report_unstarted_run(recording: Recording, problems: list[Result], arguments: argparse.Namespace) -> int:
    """Print why a run ended before its clients began, and return the exit status of an unknown verdict."""
    from raftmon.driver.analysis.results.verdict_lines import format_conclusions

    path = recording.folder.path
    if arguments.json:
        return _report(Recording(), problems, 0.0, arguments, str(path))
    print(f"{path}: no operations")
    print("\n".join(format_conclusions(conclude_again(recording, problems))))
    print(f"verdict: {Valid.UNKNOWN.value}")
    return Valid.UNKNOWN.exit_status


def _check_attached(recording: Recording, arguments: argparse.Namespace) -> int:
    """Check the folder of an attached monitor, which has messages and no history."""
    from raftmon.driver.analysis.results.conclusions import list_conclusions
    from raftmon.driver.analysis.results.verdict_lines import format_conclusions
    from raftmon.driver.analysis.verdict.judge import judge

    path = recording.folder.path
    if arguments.checker or arguments.html is not None:
        raise InputError(f"{path} has Raft messages and no history of clients: leave out --checker, --model and --html")

    results = judge(recording)
    if arguments.json:
        print(_format_json({"file": str(path), **format_results(results)}))
    else:
        print(f"{path}: a recording of raftmon monitor")
        warnings = [f"warning: {warning}" for warning in results.warnings]
        conclusions = format_conclusions(list_conclusions(results))
        print(
            "\n".join([*results.interventions, *(results.sentences if arguments.verbose else conclusions), *warnings])
        )
        print(f"verdict: {results.valid.value}")
    return results.valid.exit_status


def _free_space(folder: RunFolder) -> None:
    """Free the space that the nodes of a killed run have preallocated. All files read as before."""
    if folder.is_run and not (folder.is_held or folder.is_live or (folder.path / "nodes").is_symlink()):
        from raftmon.driver.storage.node_data import tidy

        tidy(folder, valid=False, keep=True)


def _finish_judging(folder: RunFolder, arguments: argparse.Namespace) -> None:
    """Give a run its verdict and its report, if it ended before it had them."""
    if not folder.awaits_verdict or folder.is_held or folder.outward_link is not None:
        return

    from raftmon.driver.run.finish import conclude_later

    try:
        with progress("finishing the run's judging"):
            conclude_later(folder, trusted=arguments.trust)
    except (InputError, OSError) as error:  # what the history alone shows is still worth knowing
        print(f"raftmon check: the run's judging cannot be finished: {error}", file=sys.stderr)
    else:
        print("raftmon check: the run had no verdict yet; it has its results and its report now", file=sys.stderr)


def _read_history(path: Path, arguments: argparse.Namespace) -> History:
    """Read a history while showing the progress, and give it the initial value of ``--initial``."""
    _finish_judging(RunFolder(path.resolve()), arguments)
    if path.is_dir():
        Recording.open(path).check_history_was_shared()
    reading = Reading()
    with progress(f"reading {path.name}", reading.share):
        history = read_history(path, arguments.format, reading, arguments.memory, arguments.read)
    if arguments.initial is not None:
        history.meta.initial = arguments.initial
        history.meta.initial_known = True
        with contextlib.suppress(msgspec.DecodeError, ValueError, RecursionError):  # what is not JSON is a string
            history.meta.initial = msgspec.json.decode(arguments.initial)
    return history


def _check_captures(paths: Sequence[Path], arguments: argparse.Namespace, name: str) -> int:
    """Check the clients' operations in packet captures, print the verdict, and return the exit status."""
    from raftmon.driver.tools.captures.verdict import check_captures

    if arguments.read is not None:
        raise InputError(f"--read names the fields of a history, and {name} is a capture: leave it out")
    for path in paths:
        if not is_capture(path):
            raise InputError(f"{path} is not a capture (pcap or pcapng): check several other files one by one")
    if arguments.tls_keys is not None and not arguments.tls_keys.is_file():
        raise InputError(f"there is no file {arguments.tls_keys}: --tls-keys is what a client wrote to SSLKEYLOGFILE")
    if arguments.tls_keys is not None:
        read_user_text(arguments.tls_keys)  # in another encoding, its keys would only seem to be missing

    start = time.perf_counter()
    with progress(f"reading {name}"):
        history, results = check_captures(
            paths,
            lambda capture_checker, operations: check_safely(
                capture_checker, operations, arguments.timeout, arguments.memory or MEMORY_MB
            ),
            closed=arguments.closed,
            strict=arguments.all_reads,
            skew_ms=arguments.skew_ms,
            memory_mb=arguments.memory,
            tls_keys=arguments.tls_keys,
        )
    _report_ignored(_find_ignored_on_capture(arguments), combine(results))
    return _report(
        Recording.of_history(history), results, time.perf_counter() - start, arguments, name, hides_values=True
    )


def _check_file(path: Path, arguments: argparse.Namespace, name: str | None = None) -> int:
    """Check one capture or history, and return the exit status. ``name`` replaces its path in the output."""
    name = str(path) if name is None else name
    if is_capture(path):
        return _check_captures([path], arguments, name)

    recording = Recording.of_history(_read_history(path, arguments))
    start = time.perf_counter()
    results = _check_history(recording, arguments)
    hides_values = False
    if arguments.html is not None:
        from raftmon.driver.storage.private_data import has_private_history

        hides_values = has_private_history(Recording.open(path if path.is_dir() else path.parent))
    return _report(recording, results, time.perf_counter() - start, arguments, name, hides_values=hides_values)


def _leave_out_quotes(recording: Recording, results: list[Result]) -> list[Result]:
    """Keep only the verdicts of a private run's other checks, which may quote a program, a log or an exception."""
    from raftmon.driver.analysis.verdict.checks import list_checks
    from raftmon.driver.storage.private_data import is_private

    if not is_private(recording):
        return results
    others = {check.name for check in list_checks([])}
    return [Result(each.valid, each.checker, LEFT_OUT) if each.checker in others else each for each in results]


@paged()
def _report(
    recording: Recording,
    results: list[Result],
    seconds: float,
    arguments: argparse.Namespace,
    name: str,
    *,
    hides_values: bool = False,
) -> int:
    """Print the results, write the page of ``--html``, and return the exit status."""
    history = recording.history
    if arguments.html is not None:
        from raftmon.driver.analysis.report.linearization import write_page

        refuse_source(arguments.html, history.meta.source)
        shown = results if arguments.private_data else _leave_out_quotes(recording, results)
        with creating_private_files(arguments.private_data):
            write_page(history, shown, arguments.html, is_private=hides_values and not arguments.private_data)

    if not arguments.json:
        names_checkers = bool(arguments.verbose or arguments.checker or arguments.level or arguments.per_key)
        _print(name, recording, results, seconds, names_checkers=names_checkers)
        return combine(results).exit_status

    output: dict[str, Any] = {
        "file": name.encode(errors="backslashreplace").decode(),  # a file's name may be invalid UTF-8
        "valid": combine(results).value,
        "seconds": round(seconds, 6),
        "operations": len(history),
        "format": history.meta.format,
        "read_as": history.meta.read_as,
    }
    for title, notes in (("problems", history.problems), ("notes", history.notes)):
        output[title] = [{"line": note.line, "sentence": note.sentence} for note in notes]
    print(_format_json({**output, "checkers": {result.checker: result.as_json() for result in results}}))
    return combine(results).exit_status


def _find_input(arguments: argparse.Namespace) -> Path:
    """Return the file or folder to check: the given path, or else the run of that name."""
    if arguments.what is not None and (path := Path(arguments.what)).exists():
        if path.is_dir() and not os.access(path, os.R_OK | os.X_OK):
            find_run(arguments.what, arguments.store)  # raises the error that explains the missing permission
        return path
    if arguments.what is not None and ("/" in arguments.what or "." in arguments.what):
        raise InputError(f"there is no file or folder {arguments.what}")
    return find_run(arguments.what, arguments.store).path


def _check_history(recording: Recording, arguments: argparse.Namespace) -> list[Result]:
    """Return the results of the checkers on a history, and on the other files of its run."""
    config = CheckConfig(
        checkers=arguments.checker,
        level=arguments.level,
        per_key=arguments.per_key,
        explain=arguments.explain,
        timeout_s=arguments.timeout,
        memory_mb=arguments.memory or MEMORY_MB,
        trusted=arguments.trust,
    )
    check = check_history(recording, config, lambda name: progress(f"checking ({name})", limit_s=config.timeout_s))
    names = {checker.name for checker in check.checkers}
    verdict_on_history = combine(result for result in check.results if result.checker in names)
    _report_ignored(_find_ignored_on_history(arguments, check.checkers), verdict_on_history)
    return check.results


def _check_folder(folder: Path, arguments: argparse.Namespace) -> int:
    """Check every history in a folder, or if there is none, those in the folders below (a store's tests)."""
    files = sorted(path for path in folder.iterdir() if path.is_file())
    # A file FILE.read only names the fields of the history FILE.
    histories = [path for path in files if path.suffix != BESIDE or path.with_suffix("") not in files]
    verdicts = _check_each(histories, folder, arguments) or _check_each(histories_below(folder), folder, arguments)
    if not verdicts:
        print(f"raftmon check: there is no history in {folder} (read as {arguments.format})", file=sys.stderr)
        return EXIT_USAGE
    if arguments.json:
        print(_format_json(verdicts))
    return combine([Result(verdict, name, "") for name, verdict in verdicts.items()]).exit_status


def _check_each(paths: Iterable[Path], folder: Path, arguments: argparse.Namespace) -> dict[str, Valid]:
    """Check and print each history, and return the verdicts by relative path. Other files are skipped."""
    verdicts: dict[str, Valid] = {}
    for path in paths:
        name = str(path.relative_to(folder))
        try:
            history = _read_history(path, arguments)
            if not len(history) and history.meta.lines:
                raise InputError(f"{path} holds no history (read as {history.meta.format})")
        except InputError as error:
            print(f"raftmon check: skipped: {error}", file=sys.stderr)
            continue

        results = _check_history(Recording.of_history(history), arguments)
        verdict = combine(results)
        verdicts[name] = verdict
        if not arguments.json:
            # One line per file: the first checker that caused the verdict, or the last one if all passed.
            decisive = [result for result in results if result.valid is verdict] or results
            shown = decisive[-1] if verdict is Valid.YES else decisive[0]
            print(f"{name}: {shown.sentence}")
    return verdicts


def _format_json(value: Any) -> str:
    return encode_json(value, repr, orjson.OPT_INDENT_2 | orjson.OPT_SERIALIZE_NUMPY).decode()


def _print_history_summary(name: str, recording: Recording) -> None:
    """Print the size of a history, how it was read, and the reader's problems and notes."""
    history = recording.history
    processes = len(set(history.columns.process.tolist()))
    print(f"{name}: {len(history):,} operations of {processes:,} processes, read as {history.meta.format}")
    if recording.has_folder:
        from raftmon.driver.analysis.results.rule_outcomes import describe_interventions
        from raftmon.driver.storage.system_title import format_system_title

        if system := format_system_title(recording.config):
            print(f"system: {system}")
        for sentence in describe_interventions(recording.counters):
            print(sentence)
    if history.meta.read_as:
        print(f"read as: {history.meta.read_as}")

    for title, remarks in (("problems", history.problems), ("notes", history.notes)):
        if remarks:
            print(f"{title}:")
            print("\n".join(f"  {problem}" for problem in remarks[:_SHOWN_PROBLEMS]))
            if len(remarks) > _SHOWN_PROBLEMS:
                print(f"  and {len(remarks) - _SHOWN_PROBLEMS} more (--json gives them all)")


def _print_timeline(result: Result) -> None:
    if result.counterexample is not None and result.counterexample.timeline:
        print_diagram(result.counterexample.timeline, margin=4)


def _print(name: str, recording: Recording, results: Sequence[Result], seconds: float, *, names_checkers: bool) -> None:
    """Print the history's summary, the results, the verdict, and advice if the verdict is unknown.

    The results of a run are the lines of its summary box, unless ``names_checkers``.
    """
    _print_history_summary(name, recording)

    if (recording.folder.path / CONFIG).exists() and not names_checkers:
        from raftmon.driver.analysis.results.verdict_lines import format_conclusions

        conclusions = conclude_again(recording, results)
        print("\n".join(format_conclusions(conclusions)))
        for result in results:
            if any(conclusion.checker == result.checker for conclusion in conclusions):
                _print_timeline(result)
    else:
        width = max(len(result.checker) for result in results)
        for result in results:
            print(f"{result.checker:<{width}}  {result.sentence}  [{result.seconds:.2f} s]")
            _print_timeline(result)

    verdict = combine(results)
    print(f"verdict: {verdict.value} ({seconds:.2f} s)")
    kinds = [kind for result in results if result.valid is Valid.UNKNOWN for kind in result.advice]
    if verdict is Valid.UNKNOWN:
        from raftmon.setup.util.shell_commands import format_command

        if advice := what_to_do(kinds, format_command(name)):
            print(f"what to do: {advice}")


def _find_ignored_on_history(arguments: argparse.Namespace, checkers: Sequence[Checker]) -> dict[str, str]:
    """Return the reason for each given option that these checkers of a history ignore."""
    given = {
        "--skew-ms": arguments.skew_ms,
        "--closed": arguments.closed,
        "--all-reads": arguments.all_reads,
        "--tls-keys": arguments.tls_keys,
    }
    ignored = {option: "it applies to captures, and this is a history" for option, value in given.items() if value}

    has_levels = any(isinstance(checker, Understanding) and "level" in checker.kind.options for checker in checkers)
    if arguments.level not in _DEFAULT_LEVELS and checkers and not has_levels:
        ignored["--level"] = f"the checker {checkers[-1].name} has no levels"
    return ignored


def _find_ignored_on_capture(arguments: argparse.Namespace) -> dict[str, str]:
    """Return the reason for each given option that the check of a capture ignores."""
    given = {
        _CHOOSING_OPTIONS: bool(arguments.checker),
        "--level": arguments.level not in _DEFAULT_LEVELS,
        "--initial": arguments.initial is not None,
        "--format": arguments.format != "auto",
        "--per-key": arguments.per_key,
        "--explain": arguments.explain,
    }
    return {option: "it applies to histories, and this is a capture" for option, value in given.items() if value}


def _report_ignored(ignored: dict[str, str], verdict: Valid) -> None:
    """Warn about each ignored option, because scripts pass one set of options to many kinds of files.

    Raises InputError if the verdict would mislead: an *invalid* that the option was meant to prevent, or any verdict of
    another checker than the chosen one.
    """
    for option, reason in ignored.items():
        if option == _CHOOSING_OPTIONS or (verdict is Valid.NO and option in _EXEMPTING_OPTIONS):
            raise InputError(f"{option} could change the verdict, but {reason}: leave it out")
        notify_once(f"{option} has no effect: {reason}")
