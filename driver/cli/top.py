"""Watch a live run: nodes with roles, terms and indexes as the wire shows them, packets on each link, rules with
counts, votes and other rare messages. Ends with the run, or with Ctrl-C.

raftmon top
raftmon top --run store/etcd-register/20261125T101010.000000Z --once
"""

from __future__ import annotations

import argparse
import contextlib
import sqlite3
import sys
import time
from collections.abc import Callable, Iterable, Iterator, Sequence

from rich.console import Group, RenderableType
from rich.live import Live
from rich.panel import Panel
from rich.table import Table
from rich.text import Text

from raftmon.driver.analysis.account.present import PresentNode, read_present
from raftmon.driver.analysis.account.record import Role
from raftmon.driver.cli.arguments import CommandParser, command, duration_in
from raftmon.driver.cli.console import NeutralConsole
from raftmon.driver.escaping import neutral
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.run_folder import RunFolder, find_run, live_socket
from raftmon.monitor.control.client import MonitorClient, read_counters
from raftmon.monitor.raft.database.store import open_store
from raftmon.monitor.raft.message import STEADY_KINDS
from raftmon.monitor.stored_counters import Counters
from raftmon.setup.errors import InputError, RaftmonError

_MAX_LINKS = 12
_MAX_MESSAGES = 10
_FRAME_ROWS = 6  # two borders and four headings
_STYLES = {"leader": "bold green", "candidate": "yellow", "pre-candidate": "yellow"}
_SIGNS = {"leader": "★", "candidate": "?", "pre-candidate": "?"}
_SILENT_S = 1.0


def screen(
    title: str,
    stats: Counters,
    before: Counters | None = None,
    interval_s: float = 0.0,
    record: sqlite3.Connection | None = None,
    now_ns: int = 0,
    height: int | None = None,
    *,
    present: Sequence[PresentNode] = (),
) -> RenderableType:
    """Return a panel with nodes, links, rules and rare messages.

    ``stats`` are the monitor's counters, and ``before`` those ``interval_s`` earlier (None at the first call).
    ``record`` is the message database, or None. ``now_ns`` is CLOCK_MONOTONIC. To fit ``height`` rows, the panel
    shows fewer links and messages.
    """
    previous = before or stats
    links = stats.links

    def per_s(count: int, earlier: int) -> float:
        return max(0.0, (count - earlier) / interval_s) if interval_s > 0 else 0.0

    previous_links = previous.links
    rates = {name: per_s(count, previous_links.get(name, count)) for name, count in links.items() if count}
    busiest = sorted(rates, key=lambda name: rates[name], reverse=True)
    rules = {name: rule for name, rule in stats.rules.items() if not rule.removed}

    nodes = _render_nodes(present, now_ns)
    parts: list[RenderableType] = [*_render_violations(record), nodes]
    messages = _list_rare_messages(record, now_ns)

    # Links and messages share the rows that the other parts leave.
    free_rows = _MAX_LINKS + _MAX_MESSAGES
    if height is not None:
        node_rows = nodes.row_count if isinstance(nodes, Table) else 0
        violation_rows = 2 * (len(parts) - 1)
        free_rows = max(2, height - _FRAME_ROWS - node_rows - len(rules) - violation_rows)
    busiest = busiest[: min(_MAX_LINKS, max(free_rows // 2, free_rows - len(messages)))]
    messages = messages[: free_rows - len(busiest)]

    traffic = ((name, f"{links[name]:,}", f"{rates[name]:,.0f}") for name in busiest)
    parts.append(_make_table(("link", "packets", "a second"), traffic))
    if rules:
        counts = ((name, f"{rule.packets:,}", f"{rule.hits:,}") for name, rule in rules.items())
        parts.append(_make_table(("rule", "matched", "acted"), counts))
    if messages:
        parts.append(_make_table(("kind", "link", "term", "ago"), messages))

    packets = stats.packets
    rate = per_s(packets, previous.packets)
    waiting = f", {stats.queue_length:,} waiting in the queue" if stats.queue_length else ""
    # As Text, because rich would interpret brackets in a plain title as markup.
    return Panel(Group(*parts), title=Text(f"{title}: {packets:,} packets, {rate:,.0f} a second{waiting}"))


def _make_table(columns: Iterable[str], rows: Iterable[Iterable[str | Text]]) -> Table:
    table = Table(box=None, pad_edge=False, header_style="dim", expand=False)
    for name in columns:
        table.add_column(name, justify="left" if name in ("node", "group", "role", "link", "rule", "kind") else "right")
    for row in rows:
        table.add_row(*(neutral(cell) if isinstance(cell, str) else cell for cell in row))  # escapes take room
    return table


def _render_nodes(present: Sequence[PresentNode], now_ns: int) -> RenderableType:
    """Return a table of each node's role, term and indexes, and how long it has sent nothing."""
    if not present:
        return Text("no Raft message decoded yet", style="dim")

    has_several_groups = len({node.group for node in present}) > 1
    rows = []
    for node in present:
        role = Role.DOWN if node.is_down else node.role
        silent_s = (now_ns - (node.last_seen_ns or now_ns)) / 1e9
        row: list[str | Text] = [node.name, node.group] if has_several_groups else [node.name]
        row.append(Text(f"{_SIGNS.get(role, ' ')} {role}", style=_STYLES.get(role, "")))
        row += map(str, (node.term, node.commit, node.match))
        row.append(f"{silent_s:.0f} s" if silent_s >= _SILENT_S else "")
        rows.append(row)

    name_columns = ["node", "group"] if has_several_groups else ["node"]
    return _make_table([*name_columns, "role", "term", "commit", "match", "silent"], rows)


def _list_rare_messages(record: sqlite3.Connection | None, now_ns: int) -> list[tuple[str, ...]]:
    """Return the cells of the latest messages of rare kinds."""
    if record is None:
        return []
    marks = ", ".join("?" * len(STEADY_KINDS))
    query = f"SELECT kind, source, target, term, time_ns FROM messages WHERE kind NOT IN ({marks}) ORDER BY id DESC"
    return [
        (kind, f"{source or '?'}->{target or '?'}", str(term), f"{(now_ns - time_ns) / 1e9:.1f} s")
        for kind, source, target, term, time_ns in record.execute(f"{query} LIMIT {_MAX_MESSAGES}", STEADY_KINDS)
    ]


def _render_violations(record: sqlite3.Connection | None) -> Iterator[RenderableType]:
    """Yield the first violated properties of Raft."""
    if record is None:
        return
    for (sentence,) in record.execute("SELECT sentence FROM violations ORDER BY id LIMIT 3"):
        yield Text(f"invariant violated: {sentence}", style="bold red")


@command(__doc__)
def parser(options: CommandParser) -> None:
    options.add_run_argument("run")
    options.add_store()
    options.add("--interval S", "seconds between updates", duration_in("s"), default=1.0)
    options.add("--once", "print the current state once, and exit")


def main(arguments: argparse.Namespace) -> int:
    """Watch until the run is over."""
    if not 0.1 <= arguments.interval <= 3600:
        raise InputError(f"--interval is {arguments.interval:g}: give 0.1 to 3600 seconds")
    folder = find_run(arguments.run, arguments.store)
    console = NeutralConsole(highlight=False, width=None if sys.stdout.isatty() else 100)
    with MonitorClient(live_socket(folder), "top") as client:
        fills_screen = sys.stdout.isatty() and not console.is_dumb_terminal and not arguments.once
        frames = _render_frames(client, folder, arguments.interval, lambda: console.height if fills_screen else None)
        if arguments.once:
            first = next(frames)
            console.print(next(frames, first))  # rates need two frames
            return 0
        if console.is_dumb_terminal:  # it cannot redraw, so each frame goes below the last
            with contextlib.suppress(KeyboardInterrupt):
                for frame in frames:
                    console.print(frame)
            return 0
        # Redirected, rich's own control characters would pass NeutralStream, and appear as text.
        live = Live(
            console=console,
            auto_refresh=False,
            screen=fills_screen,
            redirect_stdout=False,
            redirect_stderr=False,
        )
        with live, contextlib.suppress(KeyboardInterrupt):
            for frame in frames:
                live.update(frame, refresh=True)
    return 0


def _render_frames(
    client: MonitorClient, folder: RunFolder, interval_s: float, get_height: Callable[[], int | None]
) -> Iterator[RenderableType]:
    """Yield the screen every ``interval_s`` seconds until the run ends."""
    before: Counters | None = None
    record: sqlite3.Connection | None = None
    last_s = time.monotonic()
    try:
        while True:
            try:
                stats = read_counters(client)
            except RaftmonError:
                return  # the run is over

            path = folder.messages
            if record is None and path.exists():
                with contextlib.suppress(RaftmonError):  # the database is still being created
                    record = open_store(path)

            now_s = time.monotonic()
            elapsed_s = now_s - last_s if before else 0.0
            present = [] if record is None else read_present(Recording(folder))
            now_ns = time.monotonic_ns()
            yield screen(folder.title, stats, before, elapsed_s, record, now_ns, get_height(), present=present)
            before = stats
            last_s = now_s
            time.sleep(interval_s)
    finally:
        if record is not None:
            record.close()
