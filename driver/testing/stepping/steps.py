"""The steps of a schedule as text. Terms, indexes and reads are relative to its start, so it fits every cluster.

- ``do write n1``, ``do write n1 5``, ``do read n1``: begin an operation of a client
- ``do stand n1``: the node's election timer expires
- ``do add n1``, ``do remove n1``: ask the node to add a member that never starts, or to remove it
- ``give n1 n2 MsgApp t1 i2 e1``: deliver a message; ``again …``: deliver it once more; ``lose …``: drop it
- ``beat n1 n2``: deliver a heartbeat; ``kill n1``: crash; ``start n1``: restart; ``wait``: let time pass
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field

from raftmon.monitor.control.client import TakenMessage
from raftmon.setup.errors import InputError

DO = "do"
GIVE = "give"
AGAIN = "again"
LOSE = "lose"
BEAT = "beat"
WAIT = "wait"
KILL = "kill"
START = "start"
ADD = "add"
REMOVE = "remove"
STAND = "stand"
CHANGES = (ADD, REMOVE)
WHAT = ("write", "read", STAND, *CHANGES)
_WORD_COUNTS = {
    DO: (3, 4),
    **dict.fromkeys((GIVE, AGAIN, LOSE), (4, 9)),
    BEAT: (3, 3),
    **dict.fromkeys((KILL, START), (2, 2)),
    WAIT: (1, 1),
}


@dataclass(slots=True)
class RelativeNames:
    """Names messages by source, target, kind and numbers. ``term`` and ``index`` are from the schedule's start."""

    term: int
    index: int
    _reads: dict[str, int] = field(default_factory=dict)

    def of(self, message: TakenMessage) -> str:
        """Return a message's name, such as ``n1 n2 MsgApp t1 i2 e1``. Fields that are 0 in the message are left out.

        ``t`` and ``i`` are its term and index relative to the schedule's start, ``e`` is its number of entries, and
        ``r1`` marks the messages of the first read.
        """
        words = [message.source, message.target, message.kind]
        if message.term:
            words.append(f"t{message.term - self.term}")
        if message.index:
            words.append(f"i{message.index - self.index}")
        if message.entries:
            words.append(f"e{message.entries}")
        if message.context and "Vote" not in message.kind:  # the context of other messages identifies a read
            read_number = self._reads.setdefault(message.context, len(self._reads) + 1)
            words.append(f"r{read_number}")
        return " ".join(words)


def parse_steps(steps: str | Iterable[str], nodes: Iterable[str]) -> list[str]:
    """Parse steps, one per line. Blank lines and comments (#) are skipped. Raises InputError for an invalid step."""
    names = set(nodes)
    lines = steps.splitlines() if isinstance(steps, str) else steps

    parsed = []
    for number, line in enumerate(lines, 1):
        words = line.partition("#")[0].split()
        if words:
            _check_step(words, names, location=f"step {number}, {line.strip()!r}")
            parsed.append(" ".join(words))
    return parsed


def _check_step(words: list[str], nodes: set[str], location: str) -> None:
    """Raise InputError unless the words are a step on these nodes."""
    verb, *operands = words
    least, most = _WORD_COUNTS.get(verb, (0, 0))
    if not least <= len(words) <= most:
        raise InputError(
            f"{location}, is none: write {DO} write n1, {GIVE} n1 n2 MsgApp t1 i2, "
            f"{AGAIN}, {LOSE}, {BEAT} n1 n2, {KILL} n1, {START} n1 or {WAIT}"
        )

    if verb == DO:
        operation, node, *values = operands
        if operation not in WHAT:
            raise InputError(f"{location}: {DO} takes {', '.join(WHAT)}")
        if values and not (operation == "write" and values[0].isdecimal()):
            raise InputError(f"{location}: only a write takes a value, a whole number")
        named_nodes = {node}
    else:
        named_nodes = set(operands[:2])  # one node, or a source and a target

    if unknown_nodes := named_nodes - nodes:
        raise InputError(f"{location}: there is no node {unknown_nodes.pop()}")
