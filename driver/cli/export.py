"""Write a run in the formats of other tools. --pcapng also works on a capture. docs/report.md says how to open each
format.

raftmon export --pcapng raft.pcapng --lua raft.lua
tshark -X lua_script:raft.lua -r raft.pcapng -Y 'raft.kind == "MsgVote" and raft.term > 2'
raftmon export latest --perfetto
raftmon export --csv tables/ --otlp spans.json
"""

from __future__ import annotations

import argparse
from importlib.resources import files
from pathlib import Path

from raftmon.driver.analysis.exports.archive import pack
from raftmon.driver.analysis.exports.pcapng import write_commented_capture
from raftmon.driver.analysis.exports.tables import RunRows, write_tables
from raftmon.driver.analysis.exports.traces import jaeger, otlp, write_perfetto, write_spans
from raftmon.driver.cli.arguments import CommandParser, command
from raftmon.driver.cli.message_source import add_message_source, open_recording
from raftmon.driver.storage.output_kinds import refuse_existing
from raftmon.driver.storage.private_data import is_private
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.run_folder import RunFolder, find_run
from raftmon.driver.storage.shared_copy import open_shared
from raftmon.driver.wrapping import print_wrapped
from raftmon.setup.errors import InputError
from raftmon.setup.util.atomic_write import write_whole
from raftmon.setup.util.private_files import creating_private_files
from raftmon.setup.util.shell_commands import format_command

_RUN_FORMATS = {
    "perfetto": ("trace.json", "FILE.json", "a trace: clients, nodes, faults, messages as flows"),
    "csv": ("tables", "FOLDER", "operations.csv, messages.csv, events.csv"),
    "parquet": ("tables", "FOLDER", "the same as Parquet (needs pyarrow)"),
    "otlp": ("spans.json", "FILE.json", "OpenTelemetry spans (OTLP JSON)"),
    "jaeger": ("jaeger.json", "FILE.json", "the same as the JSON that Jaeger's UI opens"),
}
"""Formats of a run: the default target, and the words of the help."""
_FORMS = ("pcapng", *_RUN_FORMATS, "zip", "lua")
_ADVICE = "--private-data includes them"


@command(__doc__)
def parser(options: CommandParser) -> None:
    add_message_source(options)
    options.add("--pcapng FILE", "packets for Wireshark, with Raft messages as comments", Path)
    for form, (target, metavar, what) in _RUN_FORMATS.items():
        options.add(f"--{form} {metavar}", f"{what} (default: {target})", Path, nargs="?", const=Path(target))
    options.add("--most-messages N", "with --perfetto: the maximum number of messages", int, default=200_000)
    options.add("--quote-formulas", "with --csv: put ' before text that a spreadsheet would treat as a formula")
    options.add("--zip FILE.zip", "the run without node data, for raftmon check", Path)
    options.add("--lua FILE.lua", "a Wireshark plugin that reads the comments of --pcapng", Path)
    options.add("--private-data", "include what may hold a secret, and the data of your program, backup or cluster")


def main(arguments: argparse.Namespace) -> int:
    """Write what was asked for."""
    requested = [form for form in _FORMS if getattr(arguments, form) is not None]
    if not requested:
        raise InputError(f"say what to write: {', '.join(f'--{form}' for form in _FORMS)}")
    targets = [getattr(arguments, form) for form in requested if form not in ("csv", "parquet")]  # those name folders
    for target in targets:
        refuse_existing(target)
        if targets.count(target) > 1:
            raise InputError(f"{target} is named for two formats: give each its own file")

    if arguments.lua is not None:
        plugin = files("raftmon.driver.analysis.exports") / "raft_comments.lua"
        write_whole(arguments.lua, plugin.read_bytes())
        tshark = format_command("tshark", "-X", f"lua_script:{arguments.lua}")
        advice = f"put it into Wireshark's plugin folder, or run `{tshark}`"
        print(f"{arguments.lua}: {advice}")
    folder = find_run(arguments.source, arguments.store) if set(requested) - {"lua", "pcapng"} else None
    if folder is not None:
        arguments.source = str(folder.path)  # so that --pcapng does not choose a run again
    with creating_private_files(arguments.private_data):
        if arguments.pcapng is not None:
            _export_pcapng(arguments)
        if folder is not None:
            _export_run(folder, arguments)
    return 0


def _export_run(folder: RunFolder, arguments: argparse.Namespace) -> None:
    """Write a run in each requested format (trace, spans, tables, zip), and print a line per file."""
    with open_shared(folder, private_data=arguments.private_data) as shared:
        # The path of a private run may name its user and project.
        run_path = folder.path if shared.folder.path == folder.path else Path(*folder.path.parts[-2:])
        _export_rows(RunRows(Recording(shared.folder)), run_path, arguments)
        lost_history = folder.history.exists() and not shared.folder.history.exists()
    if arguments.zip is not None:
        count, size = pack(folder, arguments.zip, private_data=arguments.private_data)
        use = "its report.html has the verdict" if lost_history else "raftmon check reads it anywhere"
        print(f"{count} files, {size / 1e6:,.1f} MB, written to {arguments.zip}: {use}")
    if shared.omission:
        print_wrapped(f"{shared.omission}; {_ADVICE}")


def _export_rows(rows: RunRows, run_path: Path, arguments: argparse.Namespace) -> None:
    if arguments.perfetto is not None:
        events, left_out = write_perfetto(rows, arguments.perfetto, arguments.most_messages)
        more = f"; {left_out:,} messages left out (--most-messages)" if left_out else ""
        print(f"{events:,} events, written to {arguments.perfetto}: open it in ui.perfetto.dev{more}")

    if arguments.otlp is not None:
        count = write_spans(otlp(rows, run_path), arguments.otlp)
        print(f"{count:,} spans, written to {arguments.otlp}")
    if arguments.jaeger is not None:
        count = write_spans(jaeger(rows, run_path), arguments.jaeger)
        print(f"{count:,} spans, written to {arguments.jaeger}: upload it in Jaeger's UI (Search, Upload)")

    for form, target in (("csv", arguments.csv), ("parquet", arguments.parquet)):
        if target is not None:
            for path, count in write_tables(rows, target, form, quote_formulas=arguments.quote_formulas).items():
                print(f"{count:,} rows, written to {path}")


def _export_pcapng(arguments: argparse.Namespace) -> None:
    """Write a copy of the capture in which packets have their Raft messages as comments."""
    with open_recording(arguments) as recording:
        if recording.capture is None:
            raise InputError("there are no packets beside this record: name the capture or a run that recorded packets")
        is_public_run = recording.has_folder and not is_private(recording)
        blank = not (arguments.private_data or is_public_run)
        packets, comments = write_commented_capture(
            recording.messages, recording.capture, arguments.pcapng, blank=blank
        )
    print(f"{packets:,} packets, {comments:,} with Raft messages, written to {arguments.pcapng}")
    if blank:
        print(f"zeros replace the packets' contents, which may hold a secret, or your keys and values; {_ADVICE}")
