"""Works out what became of each TCP segment: when it was acknowledged, and whether it was lost or retransmitted.

Many connections are handled at once. Each flow (a direction of a connection) gets its own range on one axis of
positions, so that a running maximum or a binary search over all packets never mixes two flows.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterator
from dataclasses import dataclass

import numpy as np

from raftmon.driver.analysis.health.columns.headers import Headers
from raftmon.driver.analysis.health.columns.series import Column, Series, group_rows
from raftmon.monitor.packets.view import ACK, FIN, RST, SYN

_FLOW_BITS = 39
_BATCH_ROWS = 16_384
_COPY_WITHIN_S = 0.002
_COPY_WITHIN_PACKETS = 4
_NAT_SAMPLE = 2000  # packets
_NAT_SHARE = 0.8  # of an inner address's packets have a translated copy
_MAX_CLOCK_SPREAD = 0.7  # of the time; the offsets of a clock that counts milliseconds spread less
_REPAIR_S = 1.0  # a gap that stays open for longer is part of an outage
_MAX_DRIFT = 2e-4  # between two hosts' clocks
_CLOCK_BITS = 17  # timestamps whose offsets differ only in these bits come from the same clock
_MIN_CLOCK_SAMPLES = 10
_TLS_CLOSE_BYTES = (23, 24, 31)  # an encrypted alert, by version and cipher


@dataclass(frozen=True)
class Segments(Series):
    """TCP packets as the capture point saw them. Times of events that never happened are infinite."""

    flow: Column  # ``flow ^ 1`` is the opposite direction
    flags: Column
    port: Column  # of the target
    size: Column  # of the payload
    ip_size: Column
    content: Column  # see ``Content``
    is_new: Column  # it has data, a SYN or a FIN beyond all earlier packets
    is_repeat: Column  # it has them at an earlier position
    replaces_loss: Column  # a retransmission that the receiver needed, and that soon closed the gap
    was_overtaken: Column  # by a packet of its flow that was sent later
    missing_bytes: Column  # the gap in the sequence numbers before it
    acked_s: Column  # NaN on a spliced connection
    reset_s: Column  # when the target first reset the connection
    closed_s: Column  # the connection's first FIN or reset
    round_trip_s: Column  # from the capture point to the target and back; NaN if ambiguous
    queued_s: Column  # how much longer than the fastest packet it took to the capture point; NaN if unknown
    age_s: Column  # see ``Headers``
    held_s: Column  # likewise

    @property
    def is_dial(self) -> Column:
        """For each segment, whether it requests a new connection."""
        return np.asarray(self.flags & (SYN | ACK) == SYN)

    @property
    def is_refused(self) -> Column:
        """For each segment, whether it requests a connection that the target resets instead of accepting it."""
        return np.asarray(self.is_dial & np.isinf(self.acked_s) & np.isfinite(self.reset_s))

    @property
    def is_new_data(self) -> Column:
        """For each segment, whether it carries data and is not a retransmission."""
        return np.asarray(self.is_new & (self.size > 0))

    @property
    def is_tls_farewell(self) -> Column:
        """For each segment, whether it is the alert with which TLS ends a connection in order."""
        return np.asarray(np.isin(self.size, _TLS_CLOSE_BYTES) & (self.content > 0))

    @property
    def wait_s(self) -> Column:
        """The time until the acknowledgement. It is negative for a retransmission of acknowledged data."""
        return np.asarray(self.acked_s - self.time_s)

    def has(self, flag: int) -> Column:
        """Return which packets have a TCP flag."""
        return np.asarray(self.flags & flag != 0)


def _order_by_flow(headers: Headers) -> tuple[Column, Column]:
    """Return the rows in the order of flow and time, and the flow of each."""
    low = np.minimum(headers.source, headers.target)
    high = np.maximum(headers.source, headers.target)
    order = np.lexsort((high, low))
    begins = _differs(low[order]) | _differs(high[order])

    # A SYN with another sequence number reuses the ports for a new connection.
    dials = np.flatnonzero(headers.flags[order] & (SYN | ACK) == SYN)
    begins[dials] |= _differs(headers.sequence[order[dials]])

    # So does the response to a late copy of a SYN, if the first connection has closed in the meantime.
    accepts = np.flatnonzero(headers.flags[order] & (SYN | ACK) == SYN | ACK)
    begins[accepts] |= _differs(headers.sequence[order[accepts]]) & ~_differs(np.cumsum(begins)[accepts])

    flow = 2 * (np.cumsum(begins) - 1) + (headers.source == high)[order]
    by_flow = np.argsort(flow, kind="stable")
    return order[by_flow], flow[by_flow]


def sort_into_flows(headers: Headers) -> tuple[Headers, Column]:
    """Order the packets by flow and time, in place. Return them without copies from ``-i any``, and each one's flow."""
    order, flow = _order_by_flow(headers)
    headers.reorder(order)

    is_copy = np.zeros(len(flow), bool)
    for distance in range(1, _COPY_WITHIN_PACKETS + 1):
        is_same = headers.time_s[distance:] - headers.time_s[:-distance] < _COPY_WITHIN_S
        for column in (flow, headers.ident, headers.sequence, headers.ack, headers.flags, headers.size, headers.stamp):
            is_same &= column[distance:] == column[:-distance]
        is_copy[distance:] |= is_same
    return (headers[~is_copy], flow[~is_copy]) if is_copy.any() else (headers, flow)


def drop_translated_copies(headers: Headers) -> Headers:
    """Remove the packets of a container's inner address, if ``-i any`` also shows them with the host's address."""
    sample = headers[:_NAT_SAMPLE]
    sources = sample.source >> 16
    targets = sample.target >> 16
    inner_hosts = []
    for distance in range(1, _COPY_WITHIN_PACKETS + 1):
        is_same = sample.stamp[distance:] != 0
        for column in (sample.ident, sample.sequence, sample.ack, sample.flags, sample.size, sample.stamp):
            is_same &= column[distance:] == column[:-distance]

        # A packet has the inner address before it leaves the host, and after it has arrived.
        inner_hosts.append(sources[:-distance][is_same & (sources[distance:] != sources[:-distance])])
        inner_hosts.append(targets[distance:][is_same & (targets[distance:] != targets[:-distance])])

    for host, copies in zip(*np.unique(np.concatenate(inner_hosts), return_counts=True), strict=True):
        if copies >= _NAT_SHARE * np.count_nonzero((sources == host) | (targets == host)):
            headers = headers[(headers.source >> 16 != host) & (headers.target >> 16 != host)]
    return headers


def trace_segments(headers: Headers, flow: Column) -> Segments:
    """Return the segments for the result of ``sort_into_flows``, in the same order."""
    queued_s = _measure_queueing(headers, flow)
    fates: dict[str, Column] = {}
    for rows in _split_between_connections(flow):
        for name, part in _trace_fates(headers[rows], flow[rows]).items():
            if name not in fates:
                fates[name] = np.empty(len(flow), part.dtype)
            fates[name][rows] = part

    return Segments(
        time_s=headers.time_s,
        packet=headers.packet,
        flow=flow,
        flags=headers.flags,
        port=headers.target.astype(np.uint16),
        size=headers.size,
        ip_size=headers.ip_size,
        content=headers.content,
        reset_s=find_first_times(headers, flow, headers.flags & RST != 0)[flow ^ 1],
        closed_s=find_first_times(headers, flow // 2, headers.flags & (FIN | RST) != 0)[flow // 2],
        queued_s=queued_s,
        age_s=headers.age_s,
        held_s=headers.held_s,
        **fates,
    )


def _split_between_connections(flow: Column) -> list[slice]:
    """Return at least one batch of whole connections. Batches limit the memory for intermediate columns."""
    starts = flow.searchsorted(flow[::_BATCH_ROWS] // 2 * 2)
    bounds = [*sorted({0, *starts.tolist()}), len(flow)]
    return [slice(start, stop) for start, stop in itertools.pairwise(bounds)]


def _trace_fates(headers: Headers, flow: Column) -> dict[str, Column]:
    """Return the columns of ``Segments`` that follow from sequence numbers and acknowledgements."""
    is_reset = headers.flags & RST != 0
    has_ack = (headers.flags & ACK != 0) & ~is_reset
    start, acked = _unwrap_positions(headers, flow, ~is_reset, has_ack)
    end = start + np.where(is_reset, 0, headers.size + (headers.flags & (SYN | FIN) != 0))
    reached = np.maximum.accumulate(end)
    highest = np.roll(reached, 1)
    highest = np.where(_differs(flow) | (highest >> _FLOW_BITS != flow), start, highest)
    is_new = (end > start) & (end > highest)
    is_repeat = (end > start) & ~is_new

    # Find the first acknowledgement that covers each segment.
    acks = np.flatnonzero(has_ack)
    acks = acks[np.argsort(flow[acks] ^ 1, kind="stable")]
    rank = np.maximum.accumulate(acked[acks]).searchsorted(end)
    ack = np.append(acks, 0)[rank]
    is_acked = (rank < len(acks)) & (flow[ack] == flow ^ 1) & ~is_reset
    acked_s = np.where(is_acked, headers.time_s[ack], np.inf)

    # After a splice, the receiver acknowledges other sequence numbers than the sender uses.
    spliced_s = find_first_times(headers, flow // 2, headers.is_spliced)[flow // 2]
    acked_s[np.maximum(headers.time_s, np.where(is_acked, acked_s, 0)) >= spliced_s] = np.nan
    is_awaited = is_acked & (acked_s >= headers.time_s)

    # An acknowledgement that echoes an older timestamp was caused by the original (RFC 3522).
    echoes_older = (headers.echo[ack] - headers.stamp).astype(np.int32) < 0
    was_needed = is_repeat & is_awaited & ~echoes_older & ~headers.reports_duplicate[ack]
    was_overtaken = (headers.stamp - np.roll(headers.stamp, 1)).astype(np.int32) < 0
    is_prompt = acked_s - headers.time_s[reached.searchsorted(end)] < _REPAIR_S

    # Karn's rule: an acknowledgement of retransmitted data measures no round trip.
    is_ambiguous = headers.reports_duplicate.copy()
    is_ambiguous[ack[is_repeat & is_awaited & ~echoes_older]] = True
    is_measured = is_new & is_awaited & (acked[ack] == end) & ~is_ambiguous[ack]

    return {
        "is_new": is_new,
        "is_repeat": is_repeat,
        "replaces_loss": was_needed & is_prompt & ~was_overtaken & (headers.size > 0),
        "was_overtaken": was_overtaken & ~_differs(flow) & (headers.stamp != 0),
        "missing_bytes": np.maximum(start - highest, 0),
        "acked_s": acked_s,
        "round_trip_s": np.where(is_measured, acked_s - headers.time_s, np.nan),
    }


def _differs(values: Column) -> Column:
    """Return which values differ from their predecessor. The first does."""
    differs = np.ones(len(values), bool)
    differs[1:] = values[1:] != values[:-1]
    return differs


def _unwrap_positions(headers: Headers, flow: Column, has_sequence: Column, has_ack: Column) -> tuple[Column, Column]:
    """Return the positions of the sequence and acknowledgement numbers, or -1 where a packet has none."""
    flows = np.concatenate((flow, flow ^ 1))
    rows = np.flatnonzero(np.concatenate((has_sequence, has_ack)))
    rows = rows[np.argsort(flows[rows] << 32 | np.tile(headers.packet, 2)[rows], kind="stable")]
    flows = flows[rows]

    numbers = np.concatenate((headers.sequence, headers.ack))[rows]
    travelled = np.cumsum((numbers - np.roll(numbers, 1)).astype(np.int32), dtype=np.int64)
    begins = _differs(flows)
    travelled -= travelled[begins][np.cumsum(begins) - 1]

    positions = np.full(2 * len(flow), -1)
    positions[rows] = (flows << _FLOW_BITS) + np.clip(travelled + (1 << 32), 0, 1 << _FLOW_BITS - 1)
    return positions[: len(flow)], positions[len(flow) :]


def find_first_times(headers: Headers, keys: Column, selected: Column) -> Column:
    """Return for each key the time of its first selected packet, or infinity."""
    times_s = np.full(keys.max(initial=0) + 2, np.inf)
    np.minimum.at(times_s, keys[selected], headers.time_s[selected])
    return times_s


def _group_by_clock(headers: Headers, flow: Column, offset_s: Column) -> Iterator[Column]:
    """Yield the rows whose timestamps have one origin.

    Some kernels draw the origin for each pair of hosts, and others for each connection. With the latter, two origins
    are sometimes close by chance, and their difference would look like a queue.
    """
    stamped = np.flatnonzero(headers.stamp)
    for _, of_host in group_rows(headers.source[stamped] >> 16):
        rows = stamped[of_host]
        origins = (offset_s[rows] * 1000).astype(np.int64) >> _CLOCK_BITS
        is_shared = len(np.unique(flow[rows])) >= 2 * len(np.unique(origins))
        for _, group in group_rows(origins if is_shared else flow[rows]):
            yield rows[group]


def _measure_queueing(headers: Headers, flow: Column) -> Column:
    """Return ``Segments.queued_s``. TCP timestamps count milliseconds, from an origin that is unknown."""
    queued_s = np.full(len(headers), np.nan)
    offset_s = (headers.time_s * 1000 - headers.stamp) % (1 << 32) / 1000
    for group in _group_by_clock(headers, flow, offset_s):
        if len(group) < _MIN_CLOCK_SAMPLES:
            continue
        rows = group[np.argsort(headers.time_s[group], kind="stable")]
        offsets_s = offset_s[rows]
        if np.ptp(offsets_s) > _MAX_CLOCK_SPREAD * np.ptp(headers.time_s[rows]):
            continue  # another tick, or two clocks

        # The fastest packets give the baseline, which may drift.
        drift_s = _MAX_DRIFT * headers.time_s[rows]
        from_earlier = np.minimum.accumulate(offsets_s - drift_s) + drift_s
        from_later = np.minimum.accumulate((offsets_s + drift_s)[::-1])[::-1] - drift_s
        queued_s[rows] = offsets_s - np.minimum(from_earlier, from_later)
    return queued_s
