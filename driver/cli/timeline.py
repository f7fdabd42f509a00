"""Print every election, new leader, change of members, snapshot, fault and client outage, one per line. Lines marked
wire come from decoded messages, status from what nodes reported. Seconds count from the clients' first operation; in a
capture, from its first message.

raftmon timeline
raftmon timeline -v capture.pcap.gz
"""

from __future__ import annotations

import argparse
import re
import sys
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from typing import Any

import numpy as np
import orjson

from raftmon.driver.analysis.applications.timeline import list_application_lines
from raftmon.driver.analysis.messages.milestones import find_milestones
from raftmon.driver.analysis.results.results import RunFacts
from raftmon.driver.analysis.results.statistics import OUTAGE_MS, client_outages
from raftmon.driver.checkers.availability.rule_windows import rule_windows
from raftmon.driver.cli.arguments import CommandParser, command
from raftmon.driver.cli.message_source import MessageSource, add_message_source, message_source, print_zero, timed_lines
from raftmon.driver.histories.history import NEVER
from raftmon.driver.histories.readers.formats import read_history
from raftmon.driver.storage.run_folder import CONFIG, NODE_ENDS, RESULTS, RunFolder
from raftmon.monitor.fidelity import standstills
from raftmon.monitor.raft.tracker import PRE_CANDIDATE, SUPERSEDED
from raftmon.setup.errors import InputError

_Line = tuple[int, str, str]
_LINES_PER_TOPIC = 20
_IS_DETAIL = re.compile(r"^wire: \S+ is (in term|the leader|a follower|a candidate)|^status: .* reports ")
"""What other lines say too: a new leader, an election."""


@command(__doc__)
def parser(made: CommandParser) -> None:
    add_message_source(made)
    made.add(
        "--outage-ms MS",
        "shortest interval without a successful operation that is an outage (default: 500)",
        float,
        default=OUTAGE_MS,
    )
    made.add(
        "-v --verbose", "also print each node's change of term and role, each status, and all leases and snapshots"
    )


def main(arguments: argparse.Namespace) -> int:
    """Print it."""
    with message_source(arguments) as source:
        offset_ns, began_ns = source.run_offset_ns, source.began_ns
        events = [] if source.folder is None else list(timed_lines(source.folder / "events.jsonl"))
        ends = [(one["time_ns"] + offset_ns, one.get("node")) for one in events if one.get("event") in NODE_ENDS]
        lines = [*_wire(source, ends), *_list_milestones(source, verbose=arguments.verbose)]
        if source.folder is not None:
            folder = RunFolder(source.folder)
            shown, counters = list(_events(events)), folder.read("monitor.json")
            for row in rule_windows(counters):
                shown.append((row["start_ns"], "rule", f"in force: {row['did']}"))
                shown += [(row["stop_ns"], "rule", f"over: {row['name']}")] if row["stop_ns"] is not None else []
            for one in standstills(counters):
                if one.began_ns is not None:
                    words = f"the {one.process} stood still for {one.ms / 1000:.1f} s"
                    shown.append((one.began_ns, "monitor", words))
            shown += list_application_lines(folder.path, verbose=arguments.verbose)
            shown += _outages(folder, None if began_ns is None else began_ns - offset_ns, arguments.outage_ms)
            lines += [(time_ns + offset_ns, origin, text) for time_ns, origin, text in shown]
        if not arguments.verbose:
            lines = [line for line in lines if not _IS_DETAIL.search(f"{line[1]}: {line[2]}")]
        lines.sort(key=lambda line: line[0])
        start_ns = source.zero_ns or (lines[0][0] if lines else 0)
    if lines:
        print_zero("timeline", source)
    for time_ns, origin, text in lines:
        print(f"{(time_ns - start_ns) / 1e9:>+12.3f} s  {origin:<7} {text}")
    if not lines:
        print("nothing to show: no message was decoded")
    return 0


_BECAME = {
    SUPERSEDED: "is superseded: another node leads a newer term",
    PRE_CANDIDATE: "is a pre-candidate: it asks for pre-votes, and stays in its term",
}
_DEPOSED = "SELECT kind, term, source FROM messages WHERE last_packet = ? AND target = ? ORDER BY term DESC LIMIT 1"


def _wire(source: MessageSource, ends: Sequence[tuple[int, Any]]) -> Iterator[_Line]:
    """What the messages show. A role that a node had when its process ended was over then."""
    connection = source.connection
    roles: dict[tuple[str, str], tuple[str, int]] = {}
    leaders: dict[tuple[str, str], str] = {}
    for row in connection.execute("SELECT * FROM changes ORDER BY rowid"):
        group = f" ({row['grp']})" if row["grp"] else ""
        where = f"  [packet {row['packet']}]"
        match row["what"]:
            case "term":
                text = f"{row['node']} is in term {row['value']}"
            case "leader":
                text = f"{row['node']} LEADS term {row['value']}"
                leaders[row["grp"], row["value"]] = row["node"]
            case "role":
                before, since_ns = roles.get((row["grp"], row["node"]), ("", 0))
                ended = any(node == row["node"] and since_ns <= at_ns <= row["time_ns"] for at_ns, node in ends)
                was_leader = before == "leader" and not ended
                roles[row["grp"], row["node"]] = row["value"], row["time_ns"]
                a = "the" if row["value"] == "leader" else "a"
                text = f"{row['node']} {_BECAME.get(row['value']) or f'is {a} ' + row['value']}"
                if was_leader and row["value"] == "follower":
                    found = connection.execute(_DEPOSED, (row["packet"], row["node"])).fetchone()
                    why = f": {found['kind']} of term {found['term']} from {found['source']}" if found else ""
                    text = f"{row['node']} steps down{why}"
            case _:
                continue
        yield row["time_ns"], "wire", text + group + where
    for row in connection.execute("SELECT * FROM elections ORDER BY start_ns"):
        group = f" ({row['grp']})" if row["grp"] else ""
        silent = f" for {row['silent_ms']:.0f} ms" if row["silent_ms"] is not None else ""
        votes = ", ".join(orjson.loads(row["votes"])) or "no node"
        if row["end_ns"] is None:
            leader = leaders.get((row["grp"], str(row["term"])))
            result = "no winner was seen" if leader is None else f"{leader} led that term already"
        else:
            result = f"{row['winner']} led {(row['end_ns'] - row['start_ns']) / 1e6:.1f} ms later"
        stands = f"{row['candidate']} is a candidate ({row['cause']}{silent})"
        yield row["start_ns"], "wire", f"election of term {row['term']}: {stands}, votes of {votes}; {result}{group}"
    for row in connection.execute("SELECT * FROM violations ORDER BY id"):
        yield row["time_ns"], "BROKEN", f"{row['invariant']}: {row['sentence']}"


def _list_milestones(source: MessageSource, *, verbose: bool) -> Iterator[_Line]:
    """Yield the milestones. Unless ``verbose``, a frequent topic is cut short, so that it does not bury elections."""
    counts: Counter[str] = Counter()
    for milestone in find_milestones(source.connection):
        counts[milestone.topic] += 1
        if verbose or counts[milestone.topic] <= _LINES_PER_TOPIC:
            yield milestone.time_ns, "wire", milestone.text
        elif counts[milestone.topic] == _LINES_PER_TOPIC + 1:
            yield milestone.time_ns, "wire", f"further lines about {milestone.topic} are left out; -v prints all"


def _events(events: Iterable[dict[str, Any]]) -> Iterator[_Line]:
    for event in events:
        name = str(event.get("event", ""))
        if name == "status":
            facts = ", ".join(f"{key} {event[key]}" for key in ("term", "role", "leader", "commit") if key in event)
            silent = event.get("role") == "silent"
            text = f"{event.get('node')} does not respond" if silent else f"{event.get('node')} reports {facts}"
            yield event["time_ns"], "status", text
        elif name == "health after fault":
            answers = "answers" if event.get("healthy") else "does not answer"
            yield event["time_ns"], "fault", f"a quorum {answers} after {event.get('fault')}"
        elif "fault" in event:
            label = str(event["fault"])
            text = str(event.get("sentence") or "").removeprefix(f"{label} healed")
            shown = f", {event['receipt']}: {event['shown_by']}" if "receipt" in event and "shown_by" in event else ""
            yield event["time_ns"], "fault", f"{name}: {label}{text and ', '}{text}{shown}"
        elif name.startswith("node "):
            yield event["time_ns"], "node", f"{event.get('node')} {name.removeprefix('node ')}"
        elif name in ("workload began", "workload ended", "run ended"):
            yield event.get("begin_ns", event["time_ns"]), "run", name  # the order to begin is logged ahead of time


def _outages(folder: RunFolder, began_ns: int | None, outage_ms: float) -> Iterator[_Line]:
    """The outages that the run's summary has; of a run without results, those until the last event of its history."""
    path = folder.path / "history.jsonl"
    if not path.exists() or not path.stat().st_size:
        return  # the clients have not begun
    try:
        history = read_history(path)
    except InputError as error:
        print(f"raftmon timeline: the clients' outages are not known: {error}", file=sys.stderr)
        return
    calls_ns, returns_ns = history.columns.call_ns, history.columns.return_ns
    if not len(calls_ns):
        return
    facts = RunFacts.from_json(folder.load(RESULTS) or {})
    if facts.began_ns is None:
        facts.began_ns = int(calls_ns.min()) if began_ns is None else began_ns
    if facts.ended_ns is None:
        facts.ended_ns = int(max(calls_ns.max(), returns_ns[returns_ns != NEVER].max(initial=0)))
    config = (folder.load(CONFIG) or {}).get("config", {})
    for one in client_outages(history, config, facts, outage_ms):
        start_ns = facts.began_ns + round(one["start_s"] * 1e9)
        asked = np.count_nonzero((calls_ns >= start_ns) & (calls_ns < start_ns + one["ms"] * 1e6))
        yield start_ns, "clients", f"no operation succeeded for {one['ms']:.0f} ms ({asked} invoked)"
