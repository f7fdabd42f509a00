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

DO, GIVE, AGAIN, LOSE, BEAT, WAIT, KILL, START = "do", "give", "again", "lose", "beat", "wait", "kill", "start"
ADD, REMOVE, STAND = "add", "remove", "stand"
CHANGES = (ADD, REMOVE)
WHAT = ("write", "read", STAND, *CHANGES)
_WORDS = {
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
        """Return a message's name: ``n1 n2 MsgApp t1 i2 e1``. Zeros are left out. ``r1`` is the first read."""
        words = [message.source, message.target, message.kind]
        if message.term:
            words.append(f"t{message.term - self.term}")
        if message.index:
            words.append(f"i{message.index - self.index}")
        if message.entries:
            words.append(f"e{message.entries}")
        if message.context and "Vote" not in message.kind:
            words.append(f"r{self._reads.setdefault(message.context, len(self._reads) + 1)}")
        return " ".join(words)


def checked(steps: str | Iterable[str], nodes: Iterable[str]) -> list[str]:
    """Parse steps, one per line. Blank lines and comments (#) are skipped. Raises InputError for an invalid step."""
    names = set(nodes)
    found = []
    for number, line in enumerate(steps.splitlines() if isinstance(steps, str) else steps, 1):
        words = line.partition("#")[0].split()
        if not words:
            continue
        least, most = _WORDS.get(words[0], (0, 0))
        if not least <= len(words) <= most:
            raise InputError(
                f"step {number}, {line.strip()!r}, is none: write {DO} write n1, {GIVE} n1 n2 MsgApp t1 i2, "
                f"{AGAIN}, {LOSE}, {BEAT} n1 n2, {KILL} n1, {START} n1 or {WAIT}"
            )
        if words[0] == DO and words[1] not in WHAT:
            raise InputError(f"step {number}, {line.strip()!r}: {DO} takes {', '.join(WHAT)}")
        if words[0] == DO and words[3:] and not (words[1] == "write" and words[3].isdecimal()):
            raise InputError(f"step {number}, {line.strip()!r}: only a write takes a value, a whole number")
        hosts = {DO: words[2:3], WAIT: []}.get(words[0], words[1:3])
        if strange := set(hosts) - names:
            raise InputError(f"step {number}, {line.strip()!r}: there is no node {strange.pop()}")
        found.append(" ".join(words))
    return found
