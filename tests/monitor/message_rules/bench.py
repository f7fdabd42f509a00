"""For tests of rules on messages: an engine, one stream that it edits, an agent that notes what it shall send."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from raftmon.adapters.etcd.codec.raftpb import read_message
from raftmon.adapters.etcd.editing.rules import EditedRules
from raftmon.adapters.etcd.editing.snapshots import SnapshotDatabase
from raftmon.monitor.message_rules.spliced import UNREAD
from raftmon.monitor.message_rules.stage import MessageRules
from raftmon.monitor.raft.codecs.table import codec_of
from raftmon.monitor.rules.engine import RuleEngine
from raftmon.monitor.rules.language import ruleset_from_items
from raftmon.monitor.rules.rule import RuleSet
from raftmon.monitor.rules.verdict import Verdict
from raftmon.setup.topology import Link
from tests.monitor.playbook import Playbook
from tests.monitor.raft.wire import STREAM_ANSWER, A, B, Wire, chunk, frame

NAMES = ("n1", "n2", "n3")
LINKS = [Link("n1", "n2"), Link("n2", "n1")]
S = 1_000_000_000
PASSES, LOST = "as it came", "1"  # the latter is the type MsgBeat, which its receiver ignores


class Agent:
    """Notes what it is asked to deliver."""

    def __init__(self) -> None:
        self.posted: list[tuple[str, bytes, int]] = []
        self.capture = None
        self.receipts: list[Callable[[int, bool], None] | None] = []
        self.databases: list[bytes] = []

    def stats(self) -> dict[str, object]:
        return {}

    def flush(self) -> None:
        self.posted = [(target, body, 0) for target, body, _ in self.posted]

    def close(self) -> None:
        pass

    def post(
        self,
        target: str,
        make: bytes | Callable[[Mapping[str, int]], bytes | None],
        due_ns: int = 0,
        *,
        database: SnapshotDatabase | None = None,
        on_failure: Callable[[str], None] | None = None,
        receipt: Callable[[int, bool], None] | None = None,
    ) -> None:
        self.receipts.append(receipt)
        body = make if isinstance(make, bytes) else make({"n1": A, "n2": B})
        assert body is not None
        self.posted.append((target, body, due_ns))
        if database is not None:
            self.databases.append(b"".join(database.blocks))


class Bench(Playbook):
    """An engine with message rules, and one connection n1 (server) to n2 whose stream it edits.

    Plays raftpb messages of the message stream, of which each PASSES or is LOST.

    ``shown`` are the errors of user code.
    """

    def __init__(
        self, *rules: str, system: str | None = "etcd", ruleset: RuleSet | None = None, strict: bool = False
    ) -> None:
        self.shown: list[tuple[str, str]] = []
        self.agent = Agent()
        codec = codec_of(system)
        refused = MessageRules(why_not=UNREAD if codec is None else codec.why_not)
        self.stage = EditedRules(self.agent) if system == "etcd" else refused
        self.engine = RuleEngine(
            LINKS,
            "seed",
            0,
            message_stage=self.stage,
            strict=strict,
            on_error=lambda name, text: self.shown.append((name, text)),
        )
        if ruleset is None:
            self.load(*rules)
        else:
            self.engine.load(ruleset, 0)
        self.wire = Wire()  # used for its packets only
        self.now_ns = S
        self.after: list[bytes] = []

    def load(self, *rules: str, catches_up: bool = True) -> None:
        self.engine.load(ruleset_from_items(list(rules), NAMES), 0)
        if catches_up and self.stage.must_catch_up:  # as the loop does
            self.stage.catch_up()

    def send(self, payload: bytes, flags: int = 16) -> Verdict:
        self.now_ns += 1_000_000
        data = self.wire.packet("server", payload, flags)
        self.wire.seq["server"] += len(payload) + (flags & 2) // 2
        chain = self.engine.chain(0)
        assert chain is not None
        return chain(data, self.now_ns)

    def play(self, event: bytes) -> str:
        return self.kind(self.send(chunk(frame(event))))

    def stream(self) -> Bench:
        self.wire.seq["server"] -= 1
        self.send(b"", 2)
        self.send(STREAM_ANSWER)
        return self

    @staticmethod
    def kind(verdict: Verdict, kind: str = "message") -> str:
        """What the receiver reads: the kind of the only message, ``as it came`` where the packet was not touched."""
        (copy,) = verdict.copies
        if copy.data is None:
            return "as it came"
        offset = 8 if kind == "message" else 9
        payload = copy.data[40:]
        body = payload[payload.index(b"\r\n") + 2 : -2]
        return str(read_message(body, offset, len(body)).type)
