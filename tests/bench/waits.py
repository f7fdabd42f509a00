"""What a user waits for in the three jobs: ``python -m tests.bench.waits [--only PART,PART]``, on a quiet machine.

run       the default run, and questions about it, relative to the same questions about a tiny run
long      the same for a run that is ten times as long
features  the CPU time of each feature through each interface, on both runs; --beside compares another checkout
first     the default run without compiled modules, as in a new checkout
appends   decoding a leader's repeated large appends, without compiled modules
beside    listing, CSV and decoding of both runs, relative to tshark and sqlite3, in CPU time
capture   explain --html of the default run's packets, 20 times over
"""

from __future__ import annotations

import argparse
import shutil
import struct
import sys
import tempfile
from collections.abc import Iterable, Iterator
from dataclasses import replace
from functools import cached_property
from pathlib import Path

from raftmon.driver.cli.console import machine
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.run_folder import RunFolder, json_lines
from raftmon.monitor.packets.capture_reader import read_capture
from tests.bench.features import Workload, select_features, tabulate
from tests.bench.installations import Cost, Installation
from tests.monitor.raft import wire

_QUESTIONS = (("messages", "--where", "kind ~ Vote"), ("timeline",), ("explain",))
_PCAP_HEADER = struct.pack("<IHHiIII", 0xA1B23C4D, 2, 4, 0, 0, 1 << 18, 101)  # nanoseconds, raw IP
_SEGMENT_BYTES = 1448
_APPENDS = 848
_MISSED_ENTRIES = 2000


def write_capture(path: Path, packets: Iterable[tuple[int, bytes]]) -> None:
    """Write IP packets with their times as a pcap file."""
    with path.open("wb") as file:
        file.write(_PCAP_HEADER)
        for time_ns, data in packets:
            file.write(struct.pack("<IIII", *divmod(time_ns, 10**9), len(data), len(data)) + data)


def repeat_packets(capture: Path, copies: int) -> Iterator[tuple[int, bytes]]:
    """Yield a capture's packets several times over. Its terms begin anew each time, so it takes the slowest checks."""
    times_ns = [packet.time_ns for packet in read_capture(capture)]
    period_ns = max(times_ns) - min(times_ns) + 10**8
    for copy in range(copies):
        for packet in read_capture(capture):
            yield packet.time_ns + copy * period_ns, packet.data


def make_repeated_appends(count: int) -> Iterator[bytes]:
    """Yield the packets of a leader that sends a follower all that it has missed, again with each new entry."""
    connection = wire.Wire(syn=False)
    yield connection.packet("client", wire.stream_request(), seq=1)
    yield connection.packet("server", wire.STREAM_ANSWER, seq=1)

    sequence = 1 + len(wire.STREAM_ANSWER)
    log = [wire.entry(2, index, wire.put(b"key", b"%060d" % index)) for index in range(2, 2 + _MISSED_ENTRIES + count)]
    for last in range(_MISSED_ENTRIES, _MISSED_ENTRIES + count):
        append = wire.raftpb(3, term=2, log_term=2, index=1, entries=tuple(log[:last]), commit=last)
        data = wire.chunk(wire.frame(append))
        for start in range(0, len(data), _SEGMENT_BYTES):
            yield connection.packet("server", data[start : start + _SEGMENT_BYTES], seq=sequence + start)
        sequence += len(data)


class Benchmark:
    """The parts of the benchmark, which share their runs in ``folder``."""

    def __init__(self, options: argparse.Namespace, folder: Path) -> None:
        self._options = options
        self._folder = folder
        self._own = Installation(options.raftmon.absolute().parent, folder)
        self._other = options.beside and Installation(options.beside.absolute() / ".venv" / "bin", folder)

    def measure_run(self) -> None:
        self._ask_questions(self._default_run)

    def measure_long(self) -> None:
        self._ask_questions(self._long_run)

    def measure_features(self) -> None:
        installations = [self._own, *filter(None, [self._other])]
        scales = [1] if self._options.usual_only else [1, 10]
        workloads = [Workload(self._record_for_both(scale), scale) for scale in scales]
        for installation in installations:
            code = "from raftmon.setup.speedups.loader import *; print(sum(map(is_built, TWINS)), 'of', len(TWINS))"
            print(f"{installation.programs}: {installation.evaluate(code)} modules are compiled")
        for row in tabulate(select_features(self._options.features), installations, workloads, self._options.rounds):
            print(row, flush=True)

    def measure_first(self) -> None:
        self._record("interpreted", self._options.seconds, interpreted=True)

    def measure_appends(self) -> None:
        capture = self._folder / "appends.pcap"
        packets = enumerate(make_repeated_appends(self._options.appends), start=1)
        write_capture(capture, ((number * 10_000, data) for number, data in packets))
        cost = self._call("decode", capture, interpreted=True)
        print(f"decode of {self._options.appends} appends in {_format_size(capture)}: {cost}")

    def measure_beside(self) -> None:
        if not (shutil.which("tshark") and shutil.which("sqlite3")):
            print("beside: needs tshark and sqlite3 (apt install tshark sqlite3)")
            return
        for run in [self._default_run] if self._options.usual_only else [self._default_run, self._long_run]:
            print(f"{Recording(run).counters.decoded['messages']:,} messages in {_format_size(run.packets)}:")
            for what, (own, tool) in _list_comparisons(run).items():
                programs = replace(self._own, programs=Path(shutil.which(tool[0]) or "").parent)
                pairs = [(self._call(*own).cpu_s, programs.call(*tool).cpu_s) for _ in range(self._options.rounds)]
                own_s, tool_s = map(min, zip(*pairs, strict=True))
                print(f"  {what}, by that of {tool[0]}: {own_s / tool_s:.1f} ({own_s:.2f} and {tool_s:.2f} CPU s)")

    def measure_capture(self) -> None:
        capture = self._folder / "repeated.pcap"
        write_capture(capture, repeat_packets(self._default_run.packets, self._options.copies))
        cost = self._call("explain", capture, "--html", "repeated.html")
        print(f"explain --html of {_format_size(capture)}: {cost}")

    @cached_property
    def _default_run(self) -> RunFolder:
        return self._record("default", self._options.seconds)

    @cached_property
    def _long_run(self) -> RunFolder:
        return self._record("long", 10 * self._options.seconds)

    @cached_property
    def _tiny_run(self) -> str:
        self._call("run", "--duration", 3, "--rate", 10, "--fault", "none", "--store", "tiny")
        return "tiny/latest"

    def _record_for_both(self, scale: int) -> RunFolder:
        """Return a run that the other checkout can read too. It is the older one, and may lack our formats."""
        if self._other is None:
            return self._default_run if scale == 1 else self._long_run
        store = self._folder / f"beside-{scale}"
        if not store.exists():
            self._other.call(
                "raftmon", "run", "--seed", 1, "--duration", scale * self._options.seconds, "--store", store
            )
        return RunFolder(store / "latest")

    def _record(self, name: str, load_s: int, *, interpreted: bool = False) -> RunFolder:
        run = RunFolder(self._folder / name / "latest")
        if run.path.exists():  # from an earlier call with the same --folder
            return run
        cost = self._call("run", "--seed", 1, "--duration", load_s, "--store", name, interpreted=interpreted)
        at_s = {event["event"]: event["time_ns"] / 1e9 for event in json_lines(run.events)}
        print(f"the {name} run, by its {load_s} s of load: {cost.seconds / load_s:.2f} ({cost.seconds:.1f} s)")
        stopping_s = at_s["cluster down"] - at_s["workload ended"]
        print(f"  final reads, stopping, and decoding {_format_size(run.packets)}: {stopping_s:.1f} s")
        print(f"  checks and report: {at_s['run ended'] - at_s['cluster down']:.1f} s")
        return run

    def _ask_questions(self, run: RunFolder) -> None:
        rounds = range(self._options.rounds)
        for question in _QUESTIONS:
            tiny_s = min(self._call(*question, self._tiny_run).seconds for _ in rounds)
            times_s = [self._call(*question, run.path).seconds for _ in rounds]
            details = f"{min(times_s):.2f} s and {tiny_s:.2f} s; the first time {times_s[0]:.2f} s"
            print(f"  {question[0]}, by that of a tiny run: {min(times_s) / tiny_s:.2f} ({details})")

        count = Recording(run).counters.decoded["messages"]
        print(f"  listing all {count:,} messages: {self._call('messages', run.path)}")

    def _call(self, *arguments: object, interpreted: bool = False) -> Cost:
        variables = {"RAFTMON_INTERPRETED": "1"} if interpreted else {}
        return replace(self._own, variables=variables).call("raftmon", *arguments)


def _list_comparisons(run: RunFolder) -> dict[str, tuple[tuple[object, ...], tuple[str, ...]]]:
    """Return raftmon's arguments, and the command that a user would take instead."""
    tshark = ("tshark", "-r", str(run.packets))
    fields = ("-T", "fields", "-e", "frame.time_relative", "-e", "ip.src", "-e", "tcp.len")
    return {
        "five messages of the capture": (("messages", run.packets, "--limit", 5), (*tshark, "-c", "5")),
        "all messages as CSV": (
            ("messages", run.path, "--format", "csv"),
            ("sqlite3", "-csv", str(run.messages), "SELECT * FROM messages"),
        ),
        "decode": (
            ("decode", run.packets, "-o", f"{run.path.parent.name}.sqlite"),
            (*tshark, "-o", "tcp.desegment_tcp_streams:FALSE", *fields),
        ),
    }


def _format_size(path: Path) -> str:
    return f"{path.stat().st_size / 1e6:.0f} MB"


_PARTS = {
    "run": Benchmark.measure_run,
    "long": Benchmark.measure_long,
    "features": Benchmark.measure_features,
    "first": Benchmark.measure_first,
    "appends": Benchmark.measure_appends,
    "beside": Benchmark.measure_beside,
    "capture": Benchmark.measure_capture,
}


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", default=",".join(_PARTS), metavar="PART,PART")
    parser.add_argument("--rounds", type=int, default=3, help="of each question and feature")
    parser.add_argument("--seconds", type=int, default=20, help="of the default run's load")
    parser.add_argument("--copies", type=int, default=20, help="of its packets in the large capture")
    parser.add_argument("--appends", type=int, default=_APPENDS)
    parser.add_argument("--raftmon", type=Path, default=Path(sys.executable).with_name("raftmon"), help="the command")
    parser.add_argument("--beside", type=Path, metavar="CHECKOUT", help="an older one with its .venv, to time as well")
    parser.add_argument("--features", default="", metavar="REGEX", help="only those whose names contain this")
    parser.add_argument(
        "--usual-only", action="store_true", help="leave the long run out of the parts features and beside"
    )
    parser.add_argument("--folder", type=Path, help="keep the runs there, and use those that it has")
    options = parser.parse_args()
    parts = options.only.split(",")
    if unknown := set(parts) - set(_PARTS):
        parser.error(f"there is no part {min(unknown)!r}: choose from {', '.join(_PARTS)}")

    print(machine(), flush=True)
    with tempfile.TemporaryDirectory(prefix="raftmon-waits-") as folder:
        kept = (options.folder or Path(folder)).absolute()
        kept.mkdir(exist_ok=True)
        benchmark = Benchmark(options, kept)
        for part in parts:
            _PARTS[part](benchmark)
            sys.stdout.flush()


if __name__ == "__main__":
    main()
