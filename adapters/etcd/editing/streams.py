"""The editors of one link's connections, and the splicers that some of them need for a while.

Editing in place is cheap, and needs only the segments with a payload. Those with undecided bytes wait in a gathering.
A splicer joins if that is impossible, or if a rule acts on them. It leaves as soon as both ends agree on every byte.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import replace

from raftmon.adapters.etcd.editing.stream_editor import StreamEditor
from raftmon.monitor.packets.view import ACK, RST, PacketView
from raftmon.monitor.splice.direction import Edit, Keep
from raftmon.monitor.splice.flight import PathEstimate
from raftmon.monitor.splice.gathering import Gathering
from raftmon.monitor.splice.segments import build, distance, parse
from raftmon.monitor.splice.splicer import Splicer

_MAX_EDITORS = 1024
_SILENCE_NS = 1_000_000_000_000  # Linux gives a connection up after about 925 s without an acknowledgement


class _Unedited:
    """The edit policy of the direction that has no messages."""

    withheld = 0

    def feed(self, data: bytes) -> list[Edit]:
        return [Keep(len(data))]

    def finish(self) -> list[Edit]:
        return []


class LinkStreams:
    """Has what belongs to each flow by its ports. ``reverse`` is that of the opposite link."""

    def __init__(self, create_editor: Callable[..., StreamEditor]) -> None:
        self.reverse = self
        self.editors: dict[bytes, StreamEditor] = {}
        self.splices: dict[bytes, Splicer] = {}  # the first direction of each is that of its editor
        self.gatherings: dict[bytes, Gathering] = {}
        self._path = PathEstimate()
        self._create_editor = create_editor
        self._last_packets: dict[bytes, PacketView] = {}

    def open(self, ports: bytes, seq: int, *, joined: bool) -> StreamEditor:
        """Create the editor of a flow, from the byte ``seq`` on. ``joined``: the flow's start was missed."""
        self.close(ports)
        if len(self.editors) >= _MAX_EDITORS:  # most of them have ended without a packet that showed it
            self.close(min(self.editors, key=self._rank_for_keeping))
        editor = self.editors[ports] = self._create_editor(seq, joined=joined)
        return editor

    def _rank_for_keeping(self, ports: bytes) -> tuple[bool, bool, int]:
        return ports in self.splices, self.editors[ports].carries, self._last_packet_ns(ports)

    def _last_packet_ns(self, ports: bytes) -> int:
        view = self._last_packets.get(ports)
        return 0 if view is None else view.now_ns

    def close(self, ports: bytes) -> None:
        """Forget a flow."""
        if ports in self.gatherings:
            self.gatherings.pop(ports).release(self._last_packet_ns(ports))
        self.editors.pop(ports, None)
        self.splices.pop(ports, None)
        self._last_packets.pop(ports, None)

    def note_packet(self, ports: bytes, view: PacketView) -> None:
        """Remember the latest packet that an editor has read."""
        self._last_packets[ports] = view

    def begin_splice(self, ports: bytes, seq: int) -> Splicer:
        """Pass a flow through a splicer from the byte ``seq`` on."""
        splicer = self.splices[ports] = Splicer(self.editors[ports], _Unedited(), self._path)
        splicer.join_at(forth=True, seq=seq)
        return splicer

    def skip_received(self, ports: bytes, seq: int) -> None:
        """Let an editor not wait for the bytes before ``seq``, because the receiver has them."""
        editor = self.editors[ports]
        splicer = self.splices.get(ports)
        if distance(seq, editor.next_seq) > 0 and (splicer is None or splicer.skip_to(True, seq)):
            editor.skip_to(seq)

    def settle(self, now_ns: int, *, is_wanted: bool) -> None:
        """Forget spliced flows that have ended. Unless the link ``is_wanted``, forget the editors at rest too."""
        for ports, editor in list(self.editors.items()):
            silent_ns = now_ns - self._last_packet_ns(ports)
            splicer = self.splices.get(ports)
            if splicer is None:
                if not is_wanted and (editor.is_at_rest or silent_ns > _SILENCE_NS):
                    self.close(ports)
            elif splicer.is_finished or silent_ns > _SILENCE_NS:
                self.close(ports)

    def reset_half_edited(self) -> Iterator[bytes]:
        """Yield a reset for each receiver that has got only the first part of a message's edits."""
        for ports, view in self._last_packets.items():
            editor = self.editors[ports]
            segment = parse(view.data)
            has_reset = ports in self.splices and self.splices[ports].closed
            if editor.scanner is not None and editor.scanner.cutting and segment is not None and not has_reset:
                yield build(view.data, replace(segment, seq=editor.next_seq, flags=RST | ACK, payload=b""))
