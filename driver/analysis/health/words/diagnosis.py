"""Writes the diagnosis of a recording, with what was examined and what is not visible."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

import numpy as np

from raftmon.driver.analysis.health.explanation.condition import Assessment
from raftmon.driver.analysis.health.observations.detectors import list_examined
from raftmon.driver.analysis.health.record import ClusterHealth, Diagnosis, InferredLeadership
from raftmon.driver.analysis.health.visibility.timing import RETRY_S
from raftmon.driver.analysis.health.visibility.traffic import PeerTraffic, Sight
from raftmon.driver.analysis.health.words.facts import write_facts
from raftmon.driver.analysis.health.words.fields import collect_fields, format_period, format_time_of_day
from raftmon.driver.analysis.health.words.findings import write_finding, write_remarks
from raftmon.driver.analysis.health.words.headline import write_headline
from raftmon.driver.quantities import counted, enumerate_nodes, enumerated
from raftmon.driver.storage.incidents import Incident
from raftmon.setup.util.grouping import group_pairs

_WORST_FIRST = (ClusterHealth.NO_QUORUM, ClusterHealth.DEGRADED, ClusterHealth.UNKNOWN, ClusterHealth.HEALTHY)
_ONLY_IN_MESSAGES = "alarms, lag, clocks, elections, snapshots, learners, transfers, and why a peer is rejected"
_MAX_OUTSIDERS = 5


def write_diagnosis(clusters: list[Assessment]) -> Diagnosis:
    """Return the diagnosis of one or more clusters. The worst gives its condition, its leader and its heartbeat."""
    clusters = sorted(clusters, key=lambda each: _WORST_FIRST.index(each.condition))
    worst, *others = clusters
    traffic = worst.traffic
    leader = worst.leader and traffic.shorten(worst.leader)

    findings = [
        write_finding(each.traffic, explanation, repeats_fault=explanation in each.repeats)
        for each in clusters
        for explanation in each.explanations
    ]

    headline = write_headline(worst)
    if others:
        headline += f" The capture has {len(clusters)} clusters, and this one is {enumerated(worst.members)}."
    notes = [f"another cluster is {enumerated(each.members)}: {write_headline(each)}" for each in others]
    notes += [note for each in clusters for note in _list_notes(each)]
    return Diagnosis(
        findings=findings,
        incidents=[incident for each in clusters for incident in _add_remarks(each)],
        examined=_describe_examined(clusters),
        unseen=list(dict.fromkeys(limit for each in clusters for limit in _list_unseen(each.traffic))),
        zero_ns=traffic.zero_ns,
        condition=worst.condition,
        headline=headline,
        brief_headline=write_headline(worst, is_brief=True) if traffic.run.is_own_cluster else "",
        notes=list(dict.fromkeys(notes)),
        members=[member for each in clusters for member in each.members],
        facts=[facts for each in clusters if not traffic.recording.has_folder for facts in write_facts(each)],
        leader=leader if traffic.replications else None,
        probable_leader=leader,
        heartbeat_s=traffic.heartbeat_s and float(f"{traffic.heartbeat_s:.2g}"),
        clusters=[each.members for each in clusters],
        leaderships=[leadership for each in clusters for leadership in _list_leaderships(each.traffic)],
    )


def _add_remarks(assessment: Assessment) -> Iterator[Incident]:
    for incident in assessment.incidents:
        own = [each for each in assessment.explanations if assessment.repeats.get(each) is incident]
        yield replace(incident, remarks=write_remarks(assessment.traffic, own))


def _list_leaderships(traffic: PeerTraffic) -> Iterator[InferredLeadership]:
    if traffic.replications:
        return
    for each in traffic.rhythms:
        for requests in each.requests.split(traffic.stall_s):
            period = requests.period
            if period.length_s >= traffic.stall_s and traffic.select_signs_of_leading(each).during(period):
                follower = each.follower if each.replies.during(period) else None
                yield InferredLeadership(each.leader, follower, *traffic.to_ns(period))


def _list_notes(assessment: Assessment) -> Iterator[str]:
    traffic = assessment.traffic
    roster = traffic.network.roster
    for observation in {(each.sign, each.member, each.link): each for each in assessment.notes}.values():
        yield f"{observation.sign.value.format_map(collect_fields(traffic, observation, observation.member))}."
    for alias in roster.aliases:
        yield f"{alias} counts as a second address of {roster.name_host(alias)}: one only dials, and one only listens."
    if roster.outsiders:
        hosts = sorted(roster.outsiders)
        if len(hosts) > _MAX_OUTSIDERS:
            hosts[_MAX_OUTSIDERS:] = ["others"]
        connections = counted(sum(roster.outsiders.values()), "connection")
        yield f"not examined: {connections} to a peer port from {enumerated(hosts)}, as of a sidecar or a health check."


def _describe_examined(clusters: list[Assessment]) -> str:
    traffics = [each.traffic for each in clusters]
    first = traffics[0]
    members = {first.shorten(member) for each in traffics for member in each.members}
    parts = [f"examined: {first.period.length_s:.1f} s of {enumerate_nodes(members) or 'traffic'}"]
    if time_of_day := format_time_of_day(first, first.period):
        parts.append(time_of_day)
    packets = sum(len(sent) for each in traffics for sent in each.links.values())
    messages = sum(len(each.requests) + len(each.responses) for traffic in traffics for each in traffic.replications)
    parts += [counted(count, unit) for count, unit in ((packets, "packet"), (messages, "Raft message")) if count]

    topics = {each.shorten(member): list(list_examined(each, member)) for each in traffics for member in each.members}
    common = [topic for topic in next(iter(topics.values()), ()) if all(topic in own for own in topics.values())]
    parts += [f"all for {enumerated(common)}"] if common else []
    further = group_pairs((tuple(each for each in own if each not in common), name) for name, own in topics.items())
    parts += [f"{enumerate_nodes(names)} for {enumerated(list(own))}" for own, names in further.items() if own]
    return "; ".join(parts)


def _list_unseen_of_raft(traffic: PeerTraffic) -> Iterator[str]:
    sight = traffic.sight
    if Sight.TLS in sight:
        yield f"{_ONLY_IN_MESSAGES}, because TLS hides the Raft messages"
    elif Sight.MESSAGES not in sight:
        yield "slow disks and lag, because no append or heartbeat was decoded"
    elif Sight.RESPONSE_TERMS not in sight:
        yield "slow disks and lag, because this system's responses state no term"
    elif not any(each.appends for each in traffic.replications):
        has_entries = any(row["entries"] and not row["target"] for row in traffic.select_messages("MsgApp"))
        why = "the appends name no receiver" if has_entries else "no entry was replicated"
        yield f"slow disks, narrow links and the MTU, because {why}"
    if traffic.replications and not traffic.is_etcd and traffic.run.incidents is None:
        yield "a leader that stalls before it sends an entry, unless it also misses its heartbeats"


def _list_unseen(traffic: PeerTraffic) -> Iterator[str]:
    sight, roster = traffic.sight, traffic.network.roster
    yield from _list_unseen_of_raft(traffic)
    if not traffic.links:
        yield "the network and the processes, because the packets are missing: give the capture itself"
    elif Sight.BOTH_DIRECTIONS not in sight:
        yield "loss and delay, because no packet is acknowledged: capture both directions"
    elif any(np.isnan(sent.acked_s).any() for sent in traffic.links.values()):
        yield "loss and delay on the connections whose bytes a rule on messages has changed"
    if Sight.PAIRED not in sight:
        callers = enumerate_nodes(roster.strangers)
        listeners = enumerate_nodes(roster.unpaired - roster.strangers)
        yield f"the leader and slow members, because {callers} cannot be paired with {listeners}"
    if traffic.gaps:
        longest = format_period(traffic, max(traffic.gaps, key=lambda gap: gap.length_s))
        more = f" and {counted(len(traffic.gaps) - 1, 'shorter gap')}" if len(traffic.gaps) > 1 else ""
        yield f"the time {longest}{more}, because the capture has no packet although TCP went on"
    for freeze in traffic.freezes:
        yield f"the time {format_period(traffic, freeze)}, because the whole run stood still"
    if here := traffic.capture_point:
        yield f"the links between other members, because the capture has only those of {traffic.shorten(here)}"
    if len(traffic.groups) > 1:
        yield f"the messages of all groups but the {traffic.group_name}"
    if traffic.period.length_s < RETRY_S and Sight.TCPDUMP in sight:
        yield "problems that develop slowly, because the capture is short (capture for 30 s)"
