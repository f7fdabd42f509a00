"""Takes single objects out of streams of JSON, which carry one-way messages, calls in turn, or JSON-RPC."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

import orjson

from raftmon.monitor.raft.codecs.call_editor import CallEditor, CallFailure, Piece
from raftmon.monitor.raft.codecs.framings import ResumableUnit, UnitProgress


@dataclass(slots=True)
class Habits:
    """What the connections of a cluster have shown.

    ``answers``: responses use the connection of their request. ``pipelines``: a request may follow another one whose
    response is outstanding.
    """

    answers: bool = False
    pipelines: bool = False


class JsonEditor(CallEditor):
    """Each object is a lane, with the white space after it. ``unit`` is the framing."""

    def __init__(self, unit: Callable[[bytes | bytearray], int | None], habits: Habits) -> None:
        self._unit = unit
        self._habits = habits
        self._lanes = [0, 0]
        self._is_waiting = False

    @property
    def is_one_way(self) -> bool:
        return self._habits.pipelines or not self._habits.answers

    def measure(self, forth: bool, data: bytearray, progress: UnitProgress) -> int | None:
        if isinstance(self._unit, ResumableUnit):
            return self._unit.search(data, progress)
        return self._unit(data)

    def detach(self, forth: bool, unit: bytes, *, editable: bool, is_message: bool) -> Piece:
        """Give each JSON object a lane of its own, so that it can be reordered, and learn how the protocol calls.

        ``forth`` is whether the client sent the unit. White space stays in the lane of the object before it.
        """
        if not unit.isspace():
            self._lanes[forth] += 1
            is_request = is_message and forth
            if is_message and not forth:
                self._habits.answers = True
            if is_request and self._is_waiting:
                self._habits.pipelines = True
            self._is_waiting = is_request
        return Piece(unit, self._lanes[forth])

    def fail(self, piece: Piece) -> CallFailure:
        """End a dropped message's call: by an error in JSON-RPC, else by a reset if its caller waits for a response."""
        if piece.data.startswith(b"{") and self._habits.answers:
            content = orjson.loads(piece.data)
            if content.get("id") is not None and content.keys() & {"params", "result"}:
                return CallFailure(to_caller=_encode_error(content))
        return CallFailure(reset=not self.is_one_way)


def _encode_error(content: dict[str, object]) -> bytes:
    """Return an error for a call, in its version of JSON-RPC."""
    text = "raftmon dropped the message"
    if "jsonrpc" in content:
        response = {"jsonrpc": "2.0", "id": content["id"], "error": {"code": -32000, "message": text}}
    else:
        response = {"id": content["id"], "result": None, "error": text}
    return orjson.dumps(response) + b"\n"
