"""The commands of a session.

The page of ``raftmon step --serve`` only allows gdb commands that inspect a process. Other commands can run shell
commands or Python, write files, or call functions of the process. Parentheses and equals signs are forbidden, because
an expression with them could call or assign.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from raftmon.driver.quantities import duration_s
from raftmon.driver.testing.stepping.steps import (
    ADD,
    AGAIN,
    BEAT,
    DO,
    GIVE,
    KILL,
    LOSE,
    REMOVE,
    START,
    WAIT,
    parse_steps,
)
from raftmon.driver.tools.step.saved_test import REGISTER
from raftmon.driver.tools.step.session import FAULT, StepSession
from raftmon.driver.tools.step.view import describe_message
from raftmon.setup.errors import InputError

LOOKS = ("info", "bt", "backtrace", "where", "print", "p", "x", "list", "ptype", "whatis", "disassemble")
_IN_ALL_THREADS = re.compile(r"thread apply (all|\d+( \d+)*) +")
_COMMAND = re.compile(r"(?P<name>[^\s/]+)(?P<format>/\w*)?(?P<expression>\s.*)?", re.DOTALL)
_EXPRESSION = re.compile(r"[\w \t.,:$*&@%/\[\]<>+-]*")


def check_gdb_command(command: str) -> None:
    """Raise InputError unless the gdb command only inspects the process."""
    if not command:
        raise InputError("on this page gdb needs a command: gdb n1 info threads")

    thread_prefix = _IN_ALL_THREADS.match(command)
    inner_command = command[thread_prefix.end() :] if thread_prefix else command
    parts = _COMMAND.fullmatch(inner_command)
    name = parts["name"] if parts is not None else inner_command
    if parts is None or name not in LOOKS:
        raise InputError(
            f"gdb's {name} is not allowed on this page, which offers {', '.join(LOOKS)}, each also after thread apply "
            "all; raftmon step in a terminal has all of gdb"
        )

    expression = parts["expression"] or ""
    if not _EXPRESSION.fullmatch(expression) or "++" in expression or "--" in expression:
        raise InputError(
            f"gdb's {name} may not call or assign anything on this page: leave out parentheses, quotes and equals "
            "signs, or use raftmon step in a terminal"
        )


class Command(NamedTuple):
    """A command. ``carry_out(session, words)`` executes it, and returns the next step of the schedule or None."""

    form: str
    help: str
    carry_out: Callable[[StepSession, list[str]], str | None]


def carry_out(session: StepSession, line: str) -> str | None:
    """Execute a line. Return the next step of the schedule, or None. Raises InputError if the line is invalid."""
    words = line.split()
    if not words:
        return None
    if words[0] in (DO, GIVE, AGAIN, LOSE, BEAT):  # a step as raftmon search writes it
        return _require_possible(session, parse_steps([line], session.network.nodes)[0])
    if words[0] not in COMMANDS:
        raise InputError(f"there is no command {words[0]!r}: help lists them")
    return COMMANDS[words[0]].carry_out(session, words[1:])


def _require_possible(session: StepSession, step: str) -> str:
    """Return the step. Raises InputError if this system cannot execute it."""
    network = session.network
    controls_timers = network.stands  # only etcd's network can force an election
    delivers_single_messages = network.why_not is None

    if not controls_timers and step.startswith((f"{DO} stand", BEAT)):
        raise InputError(
            "in this system only a node's own timer starts elections and heartbeats: use go until it fires"
        )
    if not controls_timers and step.startswith((f"{DO} {ADD}", f"{DO} {REMOVE}")):
        raise InputError("membership steps work only with etcd")
    if not delivers_single_messages and step.startswith((GIVE, AGAIN, LOSE)):
        raise InputError(f"{network.why_not}; step goes on until the next one passes")
    return step


def commands_help() -> str:
    """Return the help text, with one line per command."""
    return "\n".join(f"  {row.form:<30}  {row.help}" for row in COMMANDS.values())


def _go(session: StepSession, words: list[str]) -> str | None:
    """Handle ``go [DURATION]``: execute the file's remaining steps, or let the cluster run until something stops it."""
    if session.plan and not words:
        return session.walk()

    lasting_s = duration_s(" ".join(words), "go") if words else None
    user_can_interrupt = session.console.patient
    if lasting_s is None and not user_can_interrupt and not session.breaks:
        raise InputError("nothing would stop it: write go 2s, or break MsgVote before")
    session.go(None if lasting_s is None else int(lasting_s * 1e9))
    return None


def _message_command(verb: str, word: str) -> Callable[[StepSession, list[str]], str]:
    """Return the handler of a command such as ``drop 3``. ``word`` is the command, and ``verb`` that of its step."""

    def handle(session: StepSession, words: list[str]) -> str:
        """Return the step for the message whose number the user typed. Raises InputError if it is impossible."""
        number = _parse_number(words, word)
        _require_possible(session, verb)
        in_flight = next((pending for pending in session.in_flight() if pending.number == number), None)
        name = in_flight.name if in_flight is not None else session.name_of(number)
        if name is None:
            raise InputError(f"there is no message {number}: look shows those in flight")

        _source, target, *_ = name.split()
        if verb != LOSE and target not in session.world.alive():
            raise InputError(f"{target} is down, and nothing reaches it")
        if verb == AGAIN and in_flight is not None:
            raise InputError(f"message {number} has not come yet: deliver {number} first, then copy it")
        if verb != AGAIN and in_flight is None:
            raise InputError(f"message {number} is not in flight any more")
        return f"{verb} {name}"

    return handle


def _operation_command(what: str) -> Callable[[StepSession, list[str]], str]:
    """Return the handler of the command ``read`` or ``write``."""
    usage = f"{what} {REGISTER} 5 through n2" if what == "write" else f"{what} {REGISTER} through n2"
    most_values = 1 if what == "write" else 0

    def handle(session: StepSession, words: list[str]) -> str:
        """Turn the words of ``write x 5 through n2`` or ``read x through n2`` into a step such as ``do write n2 5``."""
        values = words[:-2]
        ending = words[-2:]
        if values[:1] == [REGISTER]:  # the register's name is optional
            values = values[1:]
        if len(ending) != 2 or ending[0] != "through" or len(values) > most_values:
            raise InputError(f"say {usage}: a session has one register, {REGISTER}")

        node = _parse_node(session, ending[1])
        (step,) = parse_steps([" ".join((DO, what, node, *values))], session.network.nodes)
        return step

    return handle


def _node_command(*step: str) -> Callable[[StepSession, list[str]], str]:
    """Return the handler of a command that takes one node. ``step`` are the step's words before the node."""

    def on_node(session: StepSession, words: list[str]) -> str:
        if len(words) != 1:
            raise InputError(f"{step[-1]} needs one node: {step[-1]} n1, or {step[-1]} leader")
        return _require_possible(session, " ".join((*step, _parse_node(session, words[0]))))

    return on_node


def _parse_node(session: StepSession, name: str) -> str:
    nodes = session.network.nodes
    if name == "leader":
        return session.leader()
    if name not in nodes:
        raise InputError(f"there is no node {name}: write {', '.join(nodes)} or leader")
    return name


def _parse_number(words: list[str], word: str) -> int:
    if len(words) != 1 or not words[0].isdecimal() or not int(words[0]):
        raise InputError(f"{word} needs a number: {word} 3")
    return int(words[0])


def _back(session: StepSession, words: list[str]) -> None:
    """Handle ``back``, which undoes the last step, and ``back to N``."""
    steps = len(session.played.steps)
    if not words:
        session.back(max(0, steps - 1))
    elif len(words) == 2 and words[0] == "to" and words[1].isdecimal():
        session.back(int(words[1]))
    else:
        raise InputError("back needs a step's number: back to 4; back alone leaves out the last step")


def _break(session: StepSession, words: list[str]) -> None:
    """Handle ``break``: add a breakpoint, or remove all with ``off``. Then list the breakpoints."""
    if words == ["off"]:
        session.breaks.clear()
    elif words == [FAULT]:
        if session.faults is None:
            raise InputError("there are no faults to stop at: give them as raftmon step --fault")
        session.breaks.append(FAULT)
    elif words:
        trigger = " ".join(words)
        session.world.disarm(session.world.arm(trigger))  # raises InputError if the trigger is invalid
        session.breaks.append(trigger)

    for trigger in session.breaks:
        session.console.say(f"go stops at {'the start of a fault' if trigger == FAULT else trigger}")


def _look(session: StepSession, _words: list[str]) -> None:
    """Handle ``look``: display the nodes, the messages in flight, and the file's next step."""
    for node in session.world.nodes():
        session.console.say(str(node))
    for line in session.world.draw_divergence():
        session.console.say(line)
    for pending in session.in_flight():
        session.console.say(f"in flight {pending.number:>3}  {describe_message(pending.message)}")
    if session.plan:
        session.console.say(f"next        {session.plan[0]}")


def _gdb(session: StepSession, words: list[str]) -> None:
    """Handle ``gdb NODE [COMMAND]``. A web page may only use commands that inspect the process."""
    if not words:
        raise InputError("gdb needs a node: gdb n1, or gdb n1 info threads")
    node = _parse_node(session, words[0])
    command = " ".join(words[1:])
    if session.console.is_page:
        check_gdb_command(command)
    output = session.world.debug(node, command)
    if output:
        session.console.say(output)


def _save(session: StepSession, words: list[str]) -> None:
    as_test = len(words) == 2 and words[0] == "test"
    words = words[1:] if as_test else words
    if len(words) != 1:
        raise InputError("save needs a file: save election.py, or save test test_election.py")
    if session.console.is_page and Path(words[0]).name != words[0]:
        raise InputError(f"this page saves in the folder in which raftmon step began: save {Path(words[0]).name}")
    session.save(words[0], as_test=as_test)


COMMANDS: dict[str, Command] = {
    "look": Command("look", "role, term, vote and log of each node; the messages in flight, numbered", _look),
    "step": Command(
        "step [N]",
        "delivers the next message, or the next N",
        lambda session, words: session.steps(_parse_number(words or ["1"], "step")),
    ),
    "deliver": Command("deliver 3", "delivers message 3", _message_command(GIVE, "deliver")),
    "drop": Command("drop 3", "loses message 3", _message_command(LOSE, "drop")),
    "copy": Command("copy 3", "delivers message 3 once more", _message_command(AGAIN, "copy")),
    "write": Command("write x 5 through n2", "a client begins to write", _operation_command("write")),
    "read": Command("read x through n2", "a client begins to read", _operation_command("read")),
    "stand": Command("stand n2", "the node's election timer runs out", _node_command(DO, "stand")),
    "kill": Command("kill n1, kill leader", "the node crashes", _node_command(KILL)),
    "start": Command("start n1", "a node that crashed starts again", _node_command(START)),
    "wait": Command("wait", "half a second passes, in which no message arrives", lambda _session, _words: WAIT),
    "go": Command("go [2s]", "runs until a breakpoint, Ctrl-C or that time", _go),
    "break": Command("break MsgVote from n2", "makes go stop at such a message or a fault; off clears it", _break),
    "back": Command("back [to 4]", "resets the cluster, and repeats steps 1 to 4, or all but the last", _back),
    "gdb": Command("gdb n1 [COMMAND]", "looks at a node with gdb", _gdb),
    "save": Command("save [test] election.py", "writes the steps as a scenario, or as a frozen test", _save),
    "help": Command("help", "lists the commands", lambda session, _words: session.console.say(commands_help())),
    "quit": Command("quit", "ends the session, and checks the history", lambda session, _words: session.quit()),
}
