"""Renders the report of a capture: a run's page without clients and faults, and with the packets of each link."""

from __future__ import annotations

import itertools
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np

from raftmon.driver.analysis.account.reading import recall_raft
from raftmon.driver.analysis.health.columns.tcp import Segments
from raftmon.driver.analysis.health.record import ClusterHealth, Diagnosis
from raftmon.driver.analysis.health.visibility.traffic import PeerTraffic
from raftmon.driver.analysis.report.inspection import add_findings, add_messages
from raftmon.driver.analysis.report.templates import render
from raftmon.driver.analysis.report.timeline import message_story
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.shared_copy import CLUSTER_OMISSION
from raftmon.driver.storage.shared_messages import copy_database
from raftmon.monitor.packets.view import RST
from raftmon.monitor.raft.database.location import MESSAGES_FILE
from raftmon.setup.util.numeric_order import sort_numerically

_BINS = 300
_MAX_LINKS = 42  # of seven members
_STYLES = {
    ClusterHealth.HEALTHY: "valid",
    ClusterHealth.DEGRADED: "invalid",
    ClusterHealth.NO_QUORUM: "invalid",
    ClusterHealth.UNKNOWN: "unknown",
}
"""The verdict whose colour and sign a condition has."""


class TrafficSummary(NamedTuple):
    """What the page shows of the packets. ``story`` and ``notes`` are added to those of the messages."""

    story: dict[str, Any]
    notes: list[str]
    is_encrypted: bool
    is_etcd: bool


def summarize_traffic(clusters: list[PeerTraffic]) -> TrafficSummary:
    """Reduce the result of ``read_clusters``, which has a row per packet, to what the page needs."""
    story: dict[str, Any] = {}
    notes: list[str] = []
    if any(each.links for each in clusters):
        story = {"packets": _bin_packets(clusters, notes), "end": clusters[0].period.end_s}
    story["out_of_sight"] = [period for each in clusters for period in _list_hidden_periods(each)]
    is_encrypted = any(each.is_encrypted for each in clusters)
    return TrafficSummary(story, notes, is_encrypted, is_etcd=any(each.is_etcd for each in clusters))


def render_capture_report(
    recording: Recording,
    diagnosis: Diagnosis,
    traffic: TrafficSummary,
    title: str,
    arguments: str,
    *,
    private_data: bool = False,
) -> str:
    """Return the page as text. It has keys and values only with ``private_data``.

    ``arguments`` name the capture and its options in the commands that the page shows.
    """
    if private_data:
        return _render_page(recording, diagnosis, traffic, title, arguments)

    traffic = traffic._replace(notes=[*traffic.notes, f"{CLUSTER_OMISSION.capitalize()}. --private-data includes them"])
    with tempfile.TemporaryDirectory(prefix="raftmon-shared-") as folder:
        copy_database(recording.messages, Path(folder, MESSAGES_FILE))
        database = Path(folder, MESSAGES_FILE)
        shared = Recording(recording.folder, database=database, capture=recording.capture, names=recording.names)
        return _render_page(shared, diagnosis, traffic, title, arguments)


def _render_page(
    recording: Recording, diagnosis: Diagnosis, traffic: TrafficSummary, title: str, arguments: str
) -> str:
    notes: list[str] = []
    story: dict[str, Any] = {"faults": [], "said": [], "events": [], "members": diagnosis.members, "notes": notes}
    raft = recall_raft(recording)
    story |= message_story(recording, raft, recording.zero_ns, notes, with_indexes=False)
    story.pop("indexes", None)  # they link clients' operations to entries
    story |= {"command_run": arguments, "end": story.get("rates", {}).get("stop", 0.0)}

    end_s = max(story["end"], traffic.story.get("end", story["end"]))
    story |= traffic.story | {"end": end_s}
    notes += traffic.notes
    add_findings(story, diagnosis, recording.zero_ns)
    add_messages(story, recording)

    return render(
        "analysis/report/web/capture.html",
        title=f"{title}: {diagnosis.condition}",
        name=title,
        style=_STYLES[diagnosis.condition],
        diagnosis=diagnosis,
        story=story,
        is_encrypted=traffic.is_encrypted,
        is_etcd=traffic.is_etcd,
    )


def _list_hidden_periods(traffic: PeerTraffic) -> Iterator[dict[str, Any]]:
    """Yield the periods in which a member's link to its leader is not in the capture."""
    terms = sorted((each.requests.period.start_s, each.leader) for each in traffic.rhythms)
    changes = [next(group) for _, group in itertools.groupby(terms, key=lambda term: term[1])]
    for (start_s, leader), (end_s, _) in itertools.pairwise([*changes, (traffic.period.end_s, "")]):
        for member in traffic.members:
            if member != leader and not traffic.shows_link(leader, member):
                yield {"node": member, "from": start_s, "to": end_s}


def _bin_packets(clusters: list[PeerTraffic], notes: list[str]) -> dict[str, Any]:
    """Return what TCP shows of each directed link, per bin. TLS hides none of it."""
    traffic = clusters[0]  # all have the same period and names
    sent = {link: segments for each in clusters for link, segments in each.links.items()}
    start_s = traffic.period.start_s
    edges = np.linspace(start_s, max(traffic.period.end_s, start_s + 0.1), _BINS + 1)
    busiest = sorted(sent, key=lambda link: len(sent[link]), reverse=True)[:_MAX_LINKS]
    if len(busiest) < len(sent):
        notes.append(f"The packets of the {len(busiest)} busiest of {len(sent):,} links are drawn")

    def count(segments: Segments) -> dict[str, list[int]]:
        weights = {
            "bytes": segments.size * segments.is_new_data,
            "dials": segments.is_dial,
            "retransmissions": segments.is_repeat,
            "resets": segments.has(RST),
        }
        return {
            name: np.histogram(segments.time_s, edges, weights=weight.astype(np.int64))[0].tolist()
            for name, weight in weights.items()
        }

    shorten = traffic.shorten
    links = [
        {"source": shorten(source), "target": shorten(target), "packets": len(segments), **count(segments)}
        for (source, target), segments in sort_numerically(sent.items())
        if (source, target) in busiest
    ]
    return {"start": start_s, "bin": float(edges[1] - edges[0]), "links": links}
