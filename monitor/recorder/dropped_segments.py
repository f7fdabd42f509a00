"""Remembers dropped TCP segments, so that a message is marked if any of its segments was dropped."""

from __future__ import annotations

from raftmon.monitor.packets.view import PacketView
from raftmon.monitor.raft.treatment import Effect, Treatment

_MAX_FLOWS = 10_000
_Flow = tuple[str | None, int | None, str | None, int | None]


def _identify_flow(view: PacketView) -> _Flow:
    return view.source_address, view.source_port, view.target_address, view.target_port


class DroppedSegments:
    """The newest dropped segment of each flow. ``newest_packet`` is the highest of their numbers, or -1."""

    def __init__(self) -> None:
        self.newest_packet = -1
        self._by_flow: dict[_Flow, tuple[int, Treatment]] = {}

    def add(self, number: int, data: bytes, treatment: Treatment) -> None:
        """Remember a dropped packet, if it has a payload."""
        view = PacketView(data)
        if not view.payload_size:
            return
        self.newest_packet = number
        self._by_flow[_identify_flow(view)] = number, treatment
        if len(self._by_flow) > _MAX_FLOWS:
            del self._by_flow[next(iter(self._by_flow))]

    def mark(
        self, first_packet: int, last_segment: bytes, treatment: Treatment | None, delivered: bool | None
    ) -> tuple[Treatment | None, bool | None]:
        """Return a message's treatment and delivery, with the drop of an earlier segment of the message."""
        own = treatment or Treatment()
        if own.has(Effect.DROP_PACKET):
            return treatment, delivered

        number, dropped = self._by_flow.get(_identify_flow(PacketView(last_segment)), (-1, own))
        if number < first_packet:
            return treatment, delivered
        drops = tuple(step for step in dropped.steps if step.effect is Effect.DROP_PACKET)
        marked = Treatment(own.steps + drops, own.user_comment or dropped.user_comment)
        return marked, None if delivered is None else False
