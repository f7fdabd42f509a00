"""What the commands that need no cluster show on a terminal."""

import json
import re
import shlex
import sys

import pytest

from raftmon.adapters.etcd.codec.requests import read_entry_data
from raftmon.driver.cli import main
from raftmon.driver.cli.commands import COMMANDS
from tests.driver.analysis.messages.recordings import record
from tests.monitor.raft.wire import message, put
from tests.stored.samples import unpacked
from tests.support.command_line import command_line
from tests.support.terminal import Terminal, on_terminal

pytestmark = pytest.mark.slow

STEERING = "\x1b]0;stolen\x07\x1b[?1049h\x1b[31m"
"""Sets the window's title, switches to the alternate screen, and turns the text red."""
_SEPARATOR = "=== next command"
_RUN_ALL = f"""
import contextlib, shlex, sys
from raftmon.driver.cli import main
for line in sys.argv[1:]:
    print({_SEPARATOR!r}, flush=True)
    with contextlib.suppress(SystemExit):
        main(shlex.split(line))
"""
LONG_FILTER = "term > 1 and kind = MsgApp and index > 10 and index < 10000 and commit > 3 and entries > 0 and from n9"
SAME_WORDS = [
    "--help",
    "--help-all",
    "timeline etcd-kill -v",
    "messages etcd-kill --since 1 --limit 60 -v",
    "messages etcd-kill --stats -v",
    "list",
    "list faults",
    "list conditions",
    "check --list",
    "ctl words",
    "run --fault kill-nobody",
]
"""Commands that print the same words on a terminal and into a pipe."""
OTHERS = [
    "runs",
    "runs --where 'verdict = valid'",
    "messages etcd-kill --since 1 --limit 60",
    "messages etcd-kill --trace k1",
    "messages etcd-kill --stats",
    f"messages etcd-kill --where '{LONG_FILTER}'",
    "explain memory-lies",
    "check memory-lies",
    "check etcd-kill",
    "reproduce --list --system etcd",
    "compare --list",
    *(f"{command} --help" for command in COMMANDS),
]


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    """A working directory whose store has a valid run of etcd and an invalid run of the in-memory system."""
    return unpacked("fff93d7", tmp_path_factory.mktemp("terminal") / "store").parent


def show_all(commands, folder, **options):
    """Run the commands in one process on one terminal. Return the terminal, and the rows of each command."""
    options["env"] = {"PAGER": "cat", **options.get("env", {})}
    with Terminal([sys.executable, "-c", _RUN_ALL, *commands], cwd=folder, **options) as terminal:
        assert terminal.wait(300) == 0, terminal.text
        assert terminal.is_restored
    outputs = terminal.text.split(_SEPARATOR)[1:]
    return terminal, {command: text.strip("\n").splitlines() for command, text in zip(commands, outputs, strict=True)}


@pytest.fixture(scope="module")
def shown(folder):
    return {columns: show_all(SAME_WORDS + OTHERS, folder, columns=columns) for columns in (80, 120)}


@pytest.mark.parametrize("columns", [80, 120])
def test_the_terminal_never_has_to_break_a_line(shown, columns):
    terminal, _ = shown[columns]
    # A word that is wider than the terminal, such as a link, has its own row, so that it can be copied.
    assert [row for row in terminal.overflows if " " in row] == []
    assert "Traceback" not in terminal.text
    assert "\\u001b" not in terminal.text


@pytest.mark.parametrize("command", SAME_WORDS)
def test_a_terminal_gets_the_whole_words_of_a_pipe(shown, folder, command, capsys, monkeypatch):
    monkeypatch.chdir(folder)
    main(shlex.split(command))
    out, err = capsys.readouterr()
    for _, rows in shown.values():
        assert " ".join(rows[command]).split() == (err + out).split()


def test_a_pipe_gets_one_line_per_event_and_a_terminal_a_hanging_indent(shown, folder, capsys):
    assert main(["timeline", "etcd-kill", "-v", "--store", str(folder / "store")]) == 0
    lines = capsys.readouterr().out.splitlines()
    assert all(re.match(r" *[+-]\d+\.\d{3} s  ", line) for line in lines)
    assert max(map(len, lines)) > 80

    rows = shown[80][1]["timeline etcd-kill -v"]
    rows = rows[next(number for number, row in enumerate(rows) if " s  wire" in row) :]  # after the remarks
    continued = [row for row in rows if not re.match(r" *[+-]\d+\.\d{3} s  ", row)]
    text_start = rows[0].index("wire") + len("clients ")
    assert {len(row) - len(row.lstrip()) for row in continued} == {text_start}


def test_messages_have_fewer_columns_on_a_narrow_terminal_and_each_has_a_heading(shown):
    narrow, wide = (shown[columns][1]["messages etcd-kill --since 1 --limit 60"][1:] for columns in (80, 120))
    assert narrow[0].split() == ["seconds", "kind", "link", "term", "index", "commit", "details"]
    assert wide[0].split() == ["seconds", "packet", "kind", "link", "term", "index", "commit", "entries", "details"]

    append = next(row for row in wide if " MsgApp " in row and " put " in row)
    assert append.index("prev ") == wide[0].index("details")
    assert append[: wide[0].index("entries") + len("entries")].endswith(" 1")
    heartbeats = [row for row in narrow if "context" in row]
    assert heartbeats
    assert all(re.search(r"MsgHeartbeat.* context \w+$", row) for row in heartbeats)


def test_statistics_fit_one_screen(shown):
    assert len(shown[80][1]["messages etcd-kill --stats"]) <= 25


def test_the_help_begins_with_the_three_jobs(shown):
    rows = shown[80][1]["--help"]
    assert [re.search(r"raftmon (test|messages|run --rule)", row)[1] for row in rows[2:5]] == [
        "test",
        "messages",
        "run --rule",
    ]
    rows = shown[80][1]["--help-all"]
    (group,) = [paragraph for paragraph in "\n".join(rows).split("\n\n") if "\n  export " in paragraph]
    assert group.startswith("understand a run")


@pytest.mark.parametrize("command", COMMANDS)
def test_help_keeps_hyphenated_words_whole_and_examples_runnable(shown, command, capsys):
    with pytest.raises(SystemExit):
        main([command, "--help"])
    texts = capsys.readouterr().out, "\n".join(shown[80][1][f"{command} --help"])
    assert not re.search(r"\w-\n", texts[1])

    piped, wrapped = (text.partition("example:\n")[2].partition("\n\n")[0].replace("\\\n", "") for text in texts)
    commands = [shlex.split(line, comments=True) for line in wrapped.splitlines()]
    assert list(filter(None, commands)) == [shlex.split(line, comments=True) for line in piped.splitlines()]


def test_an_error_points_into_a_long_filter(shown):
    *_, line, carets = shown[80][1][f"messages etcd-kill --where '{LONG_FILTER}'"]
    assert (line[carets.index("^") :], carets.strip()) == ("n9", "^^")


def test_the_diagram_of_a_counterexample_shrinks_and_keeps_its_order(shown):
    def list_ends(columns):
        bars = [row for row in shown[columns][1]["check memory-lies"] if re.search(r"\|=*\|", row)]
        assert all(row.endswith(" ms") for row in bars)
        ends = [position for row in bars for position in (row.index("|"), row.rindex("|"))]
        return [sorted(ends).index(end) for end in ends]

    assert list_ends(80) == list_ends(120) != []


def test_runs_leave_out_a_long_store_instead_of_wrapping(folder):
    terminal = on_terminal("runs", "--store", folder / "store")
    rows = [row for row in terminal.lines if "/" in row and not row.startswith(" ")]
    assert [row.split()[1].partition("/")[0] for row in rows[:2]] == [
        "etcd-kill",
        "memory-lies",
    ]


def test_json_and_csv_stay_whole_lines(folder):
    commands = ["messages etcd-kill --format json --limit 3", "messages etcd-kill --format csv", "check --json"]
    terminal, _ = show_all(commands, folder)
    _, messages, table, verdict = terminal.received.decode().split(_SEPARATOR)
    assert len(json.loads(messages[messages.index("[") :])) == 3
    assert all(line.count(",") > 20 for line in table.strip().splitlines()[1:] if line)
    assert "checkers" in json.loads(verdict)


@pytest.mark.parametrize("env", [{"NO_COLOR": "1"}, {"TERM": "dumb"}], ids=str)
def test_plain_terminals_get_the_same_text_without_colour(shown, folder, env):
    commands = ["explain memory-lies", "check memory-lies", "timeline etcd-kill -v", "list faults"]
    terminal, rows = show_all(commands, folder, env=env)
    assert not terminal.has_shown_colour
    assert "TERM" not in env or b"\x1b" not in terminal.received
    assert [len(rows[command]) for command in commands] == [len(shown[80][1][command]) for command in commands]


@pytest.mark.parametrize("pager", ["cat", "cat | cat"])
def test_recorded_text_does_not_steer_the_terminal_nor_through_the_pager(tmp_path, pager):
    append = message("MsgApp", f"n{STEERING}", entries=[(2, 1, put(STEERING.encode(), STEERING.encode()))])
    append.entries[0].reader = read_entry_data
    append.group = STEERING
    record(tmp_path, *[append] * 30)
    history = tmp_path / f"{STEERING}.jsonl"
    history.write_text(json.dumps({"type": "ok", "process": 0, "f": STEERING, "value": STEERING}))

    commands = ["messages messages.sqlite", "messages messages.sqlite --stats -v", f"check '{history.name}'"]
    terminal, rows = show_all(commands, tmp_path, rows=5, env={"PAGER": pager})
    assert all("\\u001b]0;stolen\\u0007" in "".join(rows[command]) for command in commands)
    assert b"\x1b" not in terminal.received


_SHOW_PROGRESS = f"""
import signal
from raftmon.driver.cli import output, standard_input
standard_input._FIRST_S = standard_input._EVERY_S = 0.01
with output.neutral_output(), standard_input.progress({STEERING!r} + " long name" * 9):
    signal.pause()
    print("a result")
"""


def test_a_progress_line_is_neutral_fits_and_leaves_no_trace():
    with Terminal([sys.executable, "-c", _SHOW_PROGRESS], columns=60) as terminal:
        assert terminal.wait() == 0
        assert terminal.is_restored
    assert b"\\u001b]0;stolen" in terminal.received
    assert (terminal.lines, terminal.overflows, terminal.title) == (["a result"], [], "")


_SHOW_TABLE = """
from rich.table import Table
from raftmon.driver.cli.console import show
run = "store/etcd-register/20261229T010047Z"
table = Table("fault", "outage", "why", box=None, pad_edge=False)
table.add_row("intermittent-partial", "1,234 ms", "it was longer than on the base\\n" + run)
show(table)
"""


@pytest.mark.parametrize(
    ("columns", "rows"),
    [
        (
            70,
            [
                "fault                 outage    why",
                "intermittent-partial  1,234 ms  it was longer than on the base",
                "                                store/etcd-register/20261229T010047Z",
            ],
        ),
        (
            50,
            [
                "intermittent-partial",
                "  outage  1,234 ms",
                "  why     it was longer than on the base",
                "          store/etcd-register/20261229T010047Z",
            ],
        ),
    ],
)
def test_a_table_becomes_paragraphs_rather_than_cut_a_word(columns, rows):
    with Terminal([sys.executable, "-c", _SHOW_TABLE], columns=columns) as terminal:
        assert terminal.wait() == 0
    assert terminal.lines == rows


_SHOW_FIGURES = """
from rich.table import Column, Table
from raftmon.driver.cli.console import show
figures = [Column(heading, justify="right") for heading in ("longest\\noutage", "gap\\nafter\\nheal", "terms")]
table = Table("", *figures, title="a title", caption="a caption", box=None, pad_edge=False)
table.add_row("etcd(election_ms=1000)", "1.44 s", "0.10 s", "1")
show(table)
"""


@pytest.mark.parametrize(
    ("columns", "rows"),
    [
        (
            40,
            [
                "  longest outage  gap after heal  terms",
                "etcd(election_ms=1000)",
                f"{'1.44 s':>16}{'0.10 s':>16}      1",
            ],
        ),
        (30, ["etcd(election_ms=1000)", "  longest outage  1.44 s", "  gap after heal  0.10 s", "  terms           1"]),
    ],
)
def test_a_table_that_is_too_wide_keeps_whole_headings_its_title_and_its_caption(columns, rows):
    with Terminal([sys.executable, "-c", _SHOW_FIGURES], columns=columns) as terminal:
        assert terminal.wait() == 0
    assert terminal.lines == ["a title", *rows, "a caption"]


_SHOW_SWEEP = """
from raftmon.driver.cli.console import show
from raftmon.driver.tools.trials.matrix import Cell
from raftmon.driver.tools.trials.rows import RunRow
from raftmon.driver.tools.trials.tables import summary_table
figures = {"verdict": "valid", "history_ok": 1234, "call_p50_ms": 2.5, "call_p99_ms": 120}
figures |= {"longest_failover_ms": 1100, "outage_ms": 1600, "terms": 1}
cells = [(system, fault) for system in ("etcd", "nats") for fault in ("none", FAULT)]
show(summary_table([(Cell(system=system, fault=fault), RunRow(**figures)) for system, fault in cells]))
"""


@pytest.mark.parametrize(
    ("fault", "lines_per_row"),
    [("kill-leader", 1), ("kill-leader@2s..4s+halves@5s", 2), ("kill-leader@2s..4s+halves@5s..7s", 2)],
)
def test_the_figures_of_a_sweep_stand_in_columns(fault, lines_per_row):
    with Terminal([sys.executable, "-c", f"FAULT = {fault!r}{_SHOW_SWEEP}"], columns=80) as terminal:
        assert terminal.wait() == 0
    assert terminal.lines[1 + 4 * lines_per_row].startswith("Figures are medians."), terminal.text
    assert terminal.text.count("1,100 ms") == 4
    assert len({line.index("1,600 ms") for line in terminal.lines if "1,600 ms" in line}) == 1
    assert terminal.overflows == []


def test_clean_shows_its_question_before_it_waits(folder):
    with Terminal(command_line("clean"), cwd=folder) as terminal:
        terminal.wait_for("remove 2 runs?")
        terminal.send("n\n")
        assert terminal.wait() == 0
    assert terminal.lines[-1].startswith("nothing was removed")
