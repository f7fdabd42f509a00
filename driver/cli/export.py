"""Write a run in other people's formats. --pcapng adds Raft messages as the comment of the packet that completes
them (also of a capture); --perfetto opens in ui.perfetto.dev and chrome://tracing; --csv and --parquet write
operations, messages and events; --otlp and --jaeger write spans of operations; --zip packs a run for raftmon check;
--lua writes a Wireshark plugin that makes fields (raft.kind, raft.term) of the comments.

raftmon export --pcapng raft.pcapng --lua raft.lua
tshark -X lua_script:raft.lua -r raft.pcapng -Y 'raft.kind == "MsgVote" and raft.term > 2'
raftmon export latest --perfetto
raftmon export --csv tables/ --otlp spans.json
"""

from __future__ import annotations

import argparse
import sqlite3
from importlib.resources import files
from pathlib import Path

from raftmon.driver.analysis.exports.archive import pack
from raftmon.driver.analysis.exports.tables import RunRows, write_tables
from raftmon.driver.analysis.exports.traces import jaeger, otlp, write_perfetto, write_spans
from raftmon.driver.cli.arguments import CommandParser, command
from raftmon.driver.cli.message_source import add_message_source, message_source
from raftmon.driver.storage.run_folder import find_run
from raftmon.monitor.packets.capture_reader import read_capture
from raftmon.monitor.packets.pcapng_writer import PcapngWriter
from raftmon.setup.errors import InputError

_MOST_COMMENT = 8000
_BATCH = 1000
_WRITTEN = {
    "perfetto": ("trace.json", "FILE.json", "a trace: clients, nodes, faults, messages as flows"),
    "csv": ("tables", "FOLDER", "operations.csv, messages.csv, events.csv"),
    "parquet": ("tables", "FOLDER", "the same as Parquet (needs raftmon[parquet])"),
    "otlp": ("spans.json", "FILE.json", "OpenTelemetry spans (OTLP JSON)"),
    "jaeger": ("jaeger.json", "FILE.json", "the same as the JSON that Jaeger's UI opens"),
}
"""Formats of a run: the default target, and the words of the help."""
_FORMS = ("pcapng", *_WRITTEN, "zip", "lua")


@command(__doc__)
def parser(made: CommandParser) -> None:
    add_message_source(made)
    made.add("--pcapng FILE", "packets for Wireshark, with Raft messages as comments", Path)
    for form, (target, metavar, what) in _WRITTEN.items():
        made.add(f"--{form} {metavar}", f"{what} (default: {target})", Path, nargs="?", const=Path(target))
    made.add("--most-messages N", "of --perfetto", int, default=200_000)
    made.add("--quote-formulas", "of --csv: text that a spreadsheet would calculate begins with '")
    made.add("--zip FILE.zip", "the run without node data, for raftmon check", Path)
    made.add("--lua FILE.lua", "a Wireshark plugin that reads the comments of --pcapng", Path)


def main(arguments: argparse.Namespace) -> int:
    """Write what was asked for."""
    asked = [form for form in _FORMS if getattr(arguments, form) is not None]
    if not asked:
        raise InputError(f"say what to write: {', '.join(f'--{form}' for form in _FORMS)}")
    for form in ("lua", "perfetto", "otlp", "jaeger", "zip"):
        if form in asked and getattr(arguments, form).exists():
            raise InputError(f"{getattr(arguments, form)} exists: name another file")
    if arguments.lua is not None:
        arguments.lua.write_bytes(files("raftmon.driver.analysis.exports").joinpath("raft_comments.lua").read_bytes())
        advice = f"put it into Wireshark's plugin folder, or give tshark -X lua_script:{arguments.lua}"
        print(f"{arguments.lua}: {advice}")
    if arguments.pcapng is not None:
        _pcapng(arguments)
    if set(asked) - {"lua", "pcapng"}:
        _run(arguments)
    return 0


def _run(arguments: argparse.Namespace) -> None:
    folder = find_run(arguments.source, arguments.store)
    rows = RunRows(folder)
    try:
        if arguments.perfetto is not None:
            events, left_out = write_perfetto(rows, arguments.perfetto, arguments.most_messages)
            more = f"; {left_out:,} messages left out (--most-messages)" if left_out else ""
            print(f"{events:,} events, written to {arguments.perfetto}: open it in ui.perfetto.dev{more}")
        opened = ": upload it in Jaeger's UI (Search, Upload)"
        for target, spans, advice in ((arguments.otlp, otlp, ""), (arguments.jaeger, jaeger, opened)):
            if target is not None:
                print(f"{write_spans(spans(rows), target):,} spans, written to {target}{advice}")
        for form in ("csv", "parquet"):
            if (target := getattr(arguments, form)) is not None:
                for path, count in write_tables(rows, target, form, quote_formulas=arguments.quote_formulas).items():
                    print(f"{count:,} rows, written to {path}")
    except OSError as error:
        raise InputError(f"cannot write {error.filename}: {error.strerror}; choose another place") from error
    if arguments.zip is not None:
        count, size = pack(folder, arguments.zip)
        print(f"{count} files, {size / 1e6:,.1f} MB, written to {arguments.zip}: raftmon check reads it anywhere")


def _pcapng(arguments: argparse.Namespace) -> None:
    with message_source(arguments) as source:
        if source.capture is None:
            raise InputError("there are no packets beside this record: name the capture or a run that recorded packets")
        if arguments.pcapng.exists() and arguments.pcapng.samefile(source.capture):
            raise InputError(f"{arguments.pcapng} is the capture itself: write to another file")
        try:
            packets, comments = _write(source.connection, source.capture, arguments.pcapng)
        except OSError as error:
            raise InputError(f"cannot write {arguments.pcapng}: {error.strerror}; choose another place") from error
    print(f"{packets:,} packets, {comments:,} with Raft messages, written to {arguments.pcapng}")


def _write(connection: sqlite3.Connection, capture: Path, target: Path) -> tuple[int, int]:
    rows = connection.execute("SELECT * FROM messages ORDER BY last_packet, id")
    row = rows.fetchone()
    writer = PcapngWriter((), 0, "raftmon export")
    interfaces: dict[str, int] = {}
    packets = comments = 0
    with target.open("wb") as file:
        blocks = [writer.header]
        for packet in read_capture(capture):
            parts = [packet.comment] if packet.comment else []
            named = False
            while row is not None and row["last_packet"] <= packet.number:
                if row["last_packet"] == packet.number:
                    parts.append(describe(row))
                    named = True
                row = rows.fetchone()
            if packet.interface not in interfaces:
                interfaces[packet.interface] = len(interfaces)
                blocks.append(writer.interface(packet.interface or "capture"))
            comment = "; ".join(parts)[:_MOST_COMMENT]
            blocks.append(writer.packet(interfaces[packet.interface], packet.time_ns, packet.data, comment))
            packets += 1
            comments += named
            if len(blocks) >= _BATCH:
                file.write(b"".join(blocks))
                blocks.clear()
        file.write(b"".join(blocks))
    return packets, comments


def describe(row: sqlite3.Row) -> str:
    """Format a row of the message database as one line."""
    text = f"{row['kind']} {row['source'] or '?'}->{row['target'] or '?'} term {row['term']} index {row['log_index']}"
    entries = f"{row['entries']} entries"
    if row["first_index"]:
        entries = f"entries {row['first_index']}..{row['last_index']}"
    parts = {
        "entries": entries,
        "commit_index": f"commit {row['commit_index']}",
        "snapshot_index": f"snapshot {row['snapshot_index']}",
        "reject": f"rejected hint {row['reject_hint']}",
        "grp": f"group {row['grp']}",
    }
    text = " ".join([text, *(part for column, part in parts.items() if row[column])])
    return text if row["first_packet"] == row["last_packet"] else f"{text} (from packet {row['first_packet']})"
