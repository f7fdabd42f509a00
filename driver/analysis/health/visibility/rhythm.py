"""Finds the exchange between a leader and a follower: its heartbeats, entries and replies, also if TLS hides them.

etcd keeps two streams in each direction, on which only the listening end writes. The leader uses one for appends and
the other for heartbeats. A follower replies to both on one stream. The sizes and times of packets show which is which.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterator
from dataclasses import dataclass
from typing import NamedTuple

import numpy as np

from raftmon.driver.analysis.health.columns.replication import Replication
from raftmon.driver.analysis.health.columns.series import (
    FLOOR,
    MEDIAN,
    Column,
    Interval,
    Series,
    group_rows,
    merge_series,
    quantile,
)
from raftmon.driver.analysis.health.columns.tcp import Segments
from raftmon.driver.analysis.health.members.network import PeerNetwork
from raftmon.driver.analysis.health.members.roster import Link
from raftmon.driver.analysis.health.visibility.timing import MOMENT_S, STALL_S
from raftmon.monitor.packets.view import SYN

EARLIEST_REPLY = 0.9
"""A packet that follows a request within this share of the round trip answers an earlier one."""
KEEPALIVE_EVERY_S = 5 / 3
_KEEPALIVE_JITTER_S = 0.04
_LEADER_TICKS_PER_S = 2.5  # a candidate sends less often
_MIN_INTERVAL_S = 0.004  # closer heartbeats are one burst
_TLS_OVERHEADS = (0, 21, 22, 29)  # in bytes: none, TLS 1.2 with ChaCha20, TLS 1.3, and TLS 1.2 with AES-GCM
_KEEPALIVE_BYTES = [size + overhead for size in (6, 15, 34, 44) for overhead in _TLS_OVERHEADS]  # etcd 3.7 to 3.4
_SMALLEST_APPEND_BYTES = {size + overhead for size in (6, 23) for overhead in _TLS_OVERHEADS} - {44}
"""A keepalive or an empty append. Only on the stream of appends is the smallest packet one of these."""
_ENTRY_BYTES = 100  # at least, of an ordinary put
_SMALL_ENTRY_BYTES = 80  # at least, of any entry. Three empty appends in one packet are shorter
_POST_BYTES = 300  # at least, with its header. A probe is shorter
_MIN_POSTS = 10
_WINDOW_S = 5.0  # in which one of two members is taken to be the leader
_MIN_BEATS = 4
_TIMEOUT_BEATS = 5  # etcd refuses a shorter election timeout
_JITTER = 0.08  # of the heartbeat interval


@dataclass(frozen=True)
class Rhythm:
    """What a leader sent to a follower, and what came back. There is at least one request."""

    leader: str
    follower: str
    requests: Series  # all appends and heartbeats
    beats: Series  # the heartbeats that the leader's timer caused
    entries: Series  # the appends that the follower must write to its disk
    replies: Series
    possible_entries: Series  # under TLS, also those that are hardly larger than empty appends
    replication: Replication | None = None  # if the messages are decoded
    sequel: Series | None = None  # if they are not: what the leader sent after its last request, in another role


class RaftStream(NamedTuple):
    """The packets with a stream's data, and the time in which its connection was open."""

    data: Series
    lifetime: Interval


@dataclass(frozen=True)
class _Talk(Series):
    """The packets with Raft messages on one link."""

    size: Column
    is_append: Column


def read_rhythm(replication: Replication) -> Rhythm:
    """Return the rhythm of decoded messages."""
    requests = replication.requests
    announces_commit = np.diff(np.maximum.accumulate(requests.commit), prepend=requests.commit[0]) > 0
    is_timed = requests.is_heartbeat & ~requests.has_context & ~announces_commit
    beats = Series(requests.time_s, requests.packet)[is_timed]
    replies = replication.responses or replication.termless_responses
    return Rhythm(
        replication.leader,
        replication.follower,
        requests=requests,
        beats=beats,
        entries=replication.appends,
        replies=replies,
        possible_entries=replication.appends,
        replication=replication,
    )


def infer_rhythms(network: PeerNetwork) -> list[Rhythm]:
    """Return the rhythms that the packets of etcd's streams show."""
    talks = {link: _select_talk(network, link) for link in network.links if network.roster.unpaired.isdisjoint(link)}
    leaderships = [each for link in talks if link < link[::-1] for each in _find_leaderships(network, talks, link)]
    intervals_s = (measure_interval_s(_select_beats(talks[link].during(period))) for link, period in leaderships)
    interval_s = min(filter(None, intervals_s), default=None)

    rhythms = []
    for (leader, follower), period in leaderships:
        first_packet_s = network.links[leader, follower].period.start_s
        requests = _trim_campaigns(talks[leader, follower].during(period), interval_s, first_packet_s)
        replies = talks[follower, leader].during(period)
        is_answered = requests.is_append.any() or len(replies) <= 2 * len(requests)  # a follower speaks when asked
        if requests.count_ticks() >= _MIN_BEATS and is_answered:
            appends = requests[requests.is_append]
            rhythm = Rhythm(
                leader,
                follower,
                requests=requests,
                beats=_select_beats(requests),
                entries=appends[appends.size >= _ENTRY_BYTES],
                replies=replies.during(Interval(requests.period.start_s, requests.period.end_s + STALL_S / 2)),
                possible_entries=appends[appends.size >= _SMALL_ENTRY_BYTES],
                sequel=talks[leader, follower].during(Interval(requests.period.end_s + MOMENT_S, np.inf)),
            )
            rhythms.append(rhythm)
    return rhythms


def _trim_campaigns(requests: _Talk, interval_s: float | None, first_packet_s: float) -> _Talk:
    """Return the messages from the first sign of a leader to the last. A candidate's are regular too, but rarer.

    Only at the link's first packet can a lone message be the last heartbeat before a stall.
    """
    if interval_s is None:
        return requests
    runs = list(requests.split(_TIMEOUT_BEATS * interval_s))
    led = [run.period for run in runs if run.is_append.any() or run.count_ticks(interval_s / 2) >= _MIN_BEATS]
    if not led:
        return requests[:0]
    has_begun_earlier = requests.period.start_s - first_packet_s < _TIMEOUT_BEATS * interval_s
    return requests.during(led[-1].join(runs[0].period if has_begun_earlier else led[0]))


def select_streams(network: PeerNetwork, link: Link) -> Iterator[Segments]:
    """Yield the data of each stream: a connection on which the listener keeps writing, and the dialler does not."""
    sent, received = network.links[link], network.links[link[::-1]]
    requests = dict(zip(*np.unique(received.flow[received.is_new_data] ^ 1, return_counts=True), strict=True))
    rows = np.flatnonzero(sent.is_new_data & ~np.isin(sent.port, network.ports))
    for flow, group in group_rows(sent.flow[rows]):
        asked = requests.get(flow, 0)
        if not asked or (asked <= 5 and len(group) >= asked + 3 and np.ptp(sent.time_s[rows[group]]) > 1):
            yield sent[rows[group[asked:]]]  # without the handshake and the response's header


def list_streams(network: PeerNetwork, link: Link) -> Iterator[RaftStream]:
    """Yield the streams of ``select_streams``. One that is older than the recording has no start."""
    sent = network.links[link]
    accepted = sent[sent.has(SYN)]
    for data in select_streams(network, link):
        opened_s = accepted.time_s[accepted.flow == data.flow[0]].max(initial=-np.inf)
        yield RaftStream(Series(data.time_s, data.packet), Interval(float(opened_s), float(data.closed_s[0])))


def select_appends(network: PeerNetwork, link: Link) -> Iterator[tuple[Segments, Column]]:
    """Yield each stream of appends that has a keepalive, and the sizes of its packets without TLS's overhead."""
    for stream in select_streams(network, link):
        overhead = stream.size.min() - 6
        if overhead in _TLS_OVERHEADS:
            yield stream, stream.size - overhead


def _select_talk(network: PeerNetwork, link: Link) -> _Talk:
    parts = [_Talk(np.empty(0), np.empty(0, int), np.empty(0, int), np.empty(0, bool))]
    for whole in select_streams(network, link):
        smallest = (whole[whole.time_s < whole.closed_s - MOMENT_S] or whole).size.min()
        stream = whole[whole.size >= smallest]  # without the tiny packets that end it
        is_append = np.full(len(stream), smallest in _SMALLEST_APPEND_BYTES)
        talk = _Talk(stream.time_s, stream.packet, stream.size, is_append)
        parts.append(talk[~_is_keepalive(talk)])

    # A member whose stream is not open posts each message, and gets a response to each.
    sent, received = network.links[link], network.links[link[::-1]]
    flows, responses = np.unique(received.flow[received.is_new_data] ^ 1, return_counts=True)
    is_posted = sent.is_new_data & np.isin(sent.port, network.ports) & (sent.size > _POST_BYTES)
    posts = sent[is_posted & np.isin(sent.flow, flows[responses >= _MIN_POSTS])]
    if _MIN_POSTS <= len(posts) <= 2 * responses.sum():  # a snapshot has many packets for one response
        parts.append(_Talk(posts.time_s, posts.packet, posts.size, np.zeros(len(posts), bool)))
    return _Talk.merge(parts)


def _is_keepalive(stream: _Talk) -> Column:
    """Return which packets are keepalives: they are the smallest or nearly so, and have their own period."""
    sizes = []
    for rank, size in enumerate(np.unique(stream.size)[:2]):
        gaps_s = np.diff(stream.time_s[stream.size == size])
        gap_s = quantile(gaps_s, MEDIAN) if len(gaps_s) else np.inf
        has_period = abs(gap_s - KEEPALIVE_EVERY_S) < _KEEPALIVE_JITTER_S
        if has_period or (rank == 0 and size in _KEEPALIVE_BYTES and gap_s > 1):
            sizes.append(size)
    return np.isin(stream.size, [*sizes, *(2 * size for size in sizes[:1])])  # in a queue, two may share a packet


def _find_leaderships(network: PeerNetwork, talks: dict[Link, _Talk], link: Link) -> Iterator[tuple[Link, Interval]]:
    """Yield the periods in which one end of a link led the other, with the link from the leader."""
    both = merge_series((talks[link], talks[link[::-1]]))
    if not both:
        return
    edges_s = np.linspace(*both.period, max(round(both.period.length_s / _WINDOW_S), 1) + 1)
    windows = [Interval(*map(float, pair)) for pair in itertools.pairwise(edges_s)]
    for led, group in itertools.groupby(windows, lambda window: _choose_leader(network, talks, link, window)):
        run = list(group)
        if led is not None:
            yield led, run[0].join(run[-1])


def _choose_leader(network: PeerNetwork, talks: dict[Link, _Talk], link: Link, window: Interval) -> Link | None:
    """Return the direction of the requests, or None if neither member leads the other."""
    talk = {each: talks[each].during(window) for each in (link, link[::-1])}
    appending = [each for each in talk if talk[each].is_append.any()]
    if len(appending) == 1:
        return appending[0]

    # Requests for votes come at most once per election timeout, and at random times.
    busy = max(talk, key=lambda each: len(talk[each]))
    beats = _select_beats(talks[busy].during(window.widen(_WINDOW_S)))
    is_frequent = talk[busy].count_ticks() >= _LEADER_TICKS_PER_S * max(window.length_s, 1)
    if len(talk[busy[::-1]]) < len(talk[busy]) / 3:
        return busy if is_frequent else None
    if not is_frequent and not (talk[busy] and measure_interval_s(beats)):
        return None

    def measure_reaction_s(each: Link) -> float:
        sent = network.links[each].during(window)
        arrived_s = talk[each].time_s + EARLIEST_REPLY * quantile(sent.round_trip_s[~np.isnan(sent.round_trip_s)], 0.1)
        return quantile(talk[each[::-1]].find_next_s(arrived_s) - arrived_s, 0.25)

    return min(talk, key=measure_reaction_s)


def _select_beats(requests: _Talk) -> Series:
    """Return the smallest frequent packets beside the appends. A heartbeat that confirms a read is larger."""
    messages = requests[~requests.is_append]
    smallest = quantile(messages.size, FLOOR)
    return messages[(messages.size >= smallest) & (messages.size <= smallest + 2)]


def measure_interval_s(beats: Series) -> float | None:
    """Return the shortest time between heartbeats that recurs, or None. A leader that stalls leaves some out."""
    gaps_s = np.sort(np.diff(beats.time_s))
    gaps_s = gaps_s[gaps_s > _MIN_INTERVAL_S]
    first = gaps_s.searchsorted(gaps_s * (1 - _JITTER))
    last = gaps_s.searchsorted(gaps_s * (1 + _JITTER), "right")
    support = last - first
    if support.max(initial=0) < max(_MIN_BEATS, len(gaps_s) / 5):
        return None
    shortest = gaps_s[np.argmax(support >= max(_MIN_BEATS, support.max() / 2))]
    best = np.argmax(support * (gaps_s <= shortest * (1 + 3 * _JITTER)))
    return quantile(gaps_s[first[best] : last[best]], MEDIAN)
