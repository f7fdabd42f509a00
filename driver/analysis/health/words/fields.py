"""Writes the values in sentences: those for the names in braces in a wording, and periods."""

from __future__ import annotations

from datetime import UTC, datetime

from raftmon.driver.analysis.health.columns.series import Citation, Interval
from raftmon.driver.analysis.health.observations.observation import Observation
from raftmon.driver.analysis.health.observations.waits import Holdup
from raftmon.driver.analysis.health.visibility.traffic import PeerTraffic
from raftmon.driver.quantities import enumerated
from raftmon.setup.util.shell_commands import format_command

_ACTED = {"drop": "dropped", "hold": "held", "delay": "delayed"}
_HOLDUPS = {
    Holdup.NETWORK: "the network",
    Holdup.DISK: "its disk",
    Holdup.PROCESS: "its process",
    Holdup.UNDECIDED: "its disk or its process",
    Holdup.OTHER: "something that the packets do not show",
}
_SHORTEST_MS = 0.1  # a capture's timestamps are no more exact
_ETHERNET_BYTES = 1500
_PING_HEADER_BYTES = {4: 28, 6: 48}  # IP and ICMP, by the version of IP


def collect_fields(traffic: PeerTraffic, observation: Observation, member: str) -> dict[str, object]:
    """Return the fields of an observation that ``member`` is named for."""
    source, target = observation.link or (member, member)
    involved = (source, target, *observation.peers, observation.witness)
    peer = next((traffic.shorten(each) for each in involved if each not in ("", member)), "its peers")
    evidence = observation.evidence or Citation(0)
    host, port = traffic.network.find_endpoint(target, evidence.packet)
    host = traffic.absent.get(target, host)
    is_unusual = observation.usual_s < observation.delay_s / 2
    return {
        # Members
        "member": traffic.shorten(member),
        "source": traffic.shorten(source),
        "target": traffic.shorten(target),
        "peer": peer,
        "sender": traffic.shorten(source) if observation.link else peer,
        "receiver": traffic.shorten(target) if observation.link else peer,
        "peers": enumerated(list(map(traffic.shorten, observation.peers))),
        "former": traffic.shorten(observation.former_name),
        "here": traffic.shorten(traffic.capture_point or "each member"),
        "owner": observation.stated or "some member",
        # Evidence and sizes
        "seen": _format_citation(evidence),
        "packet": evidence.packet,
        "proof": observation.proof,
        "stated": observation.stated,
        "acted": _ACTED.get(observation.action),
        "delay": format_delay(observation.delay_s),
        "holdup": observation.waits and _HOLDUPS[observation.waits.holdup[observation.waits.delay_s.argmax()]],
        "usual": format_delay(observation.usual_s),
        "instead": f" instead of {format_delay(observation.usual_s)}" if is_unusual else "",
        "loss": f"{observation.loss:.0%}",
        "rate": _format_rate(observation.bytes_per_s),
        "size": f"{observation.size_bytes:,} B",
        "after_size": f" after {observation.size_bytes:,} B" if observation.size_bytes else "",
        "disk_metric": "etcd_disk_wal_fsync_duration_seconds and " if traffic.is_etcd else "",
        "member_list": "`etcdctl member list`" if traffic.is_etcd else "the list of members",
        # Only these may stand in a command, because a name can come from a packet.
        "action": observation.action,
        "port": observation.port,
        "ping_bytes": (observation.size_bytes or _ETHERNET_BYTES) - _PING_HEADER_BYTES[6 if ":" in host else 4],
        "target_host": format_command(host),
        "target_endpoint": _format_endpoint(host, port),
        "endpoint": _format_endpoint(*traffic.network.find_endpoint(member, evidence.packet)),
    }


def _format_endpoint(host: str, port: int) -> str:
    return format_command(f"[{host}]:{port}" if ":" in host else f"{host}:{port}")


def format_delay(delay_s: float) -> str:
    """Return ``0.4 ms``, ``85 ms`` or ``2.5 s``."""
    delay_ms = delay_s * 1000
    if delay_s >= 1:
        return f"{delay_s:.1f} s"
    if delay_ms < _SHORTEST_MS:
        return f"under {_SHORTEST_MS} ms"
    return f"{delay_ms:.0f} ms" if delay_ms >= 10 else f"{delay_ms:.1f} ms"


def _format_rate(bytes_per_s: float) -> str:
    """Return ``640 kbit/s`` or ``2.5 Mbit/s``."""
    kbits = bytes_per_s * 8 / 1000
    return f"{kbits / 1000:,.1f} Mbit/s" if kbits >= 1000 else f"{kbits:.0f} kbit/s"


def _format_citation(citation: Citation) -> str:
    """Return ``212 times, first at packet 1840``."""
    if citation.times == 1:
        return f"packet {citation.packet}"
    return f"{citation.times:,} times, first at packet {citation.packet}"


def format_period(traffic: PeerTraffic, period: Interval) -> str:
    """Return ``from 2.0 s to 3.5 s`` or ``from 2.0 s to the end``."""
    end = "the end" if period.end_s >= traffic.period.end_s else f"{period.end_s:z.1f} s"
    return f"from {period.start_s:z.1f} s to {end}"


def format_time_of_day(traffic: PeerTraffic, period: Interval) -> str:
    """Return ``2026-03-01 10:42:07 to 10:42:31 UTC``. Empty for raftmon's own cluster, or an impossible time."""
    if traffic.run.is_own_cluster:
        return ""
    try:
        start, end = (datetime.fromtimestamp(traffic.zero_utc_ns / 1e9 + time_s, UTC) for time_s in period)
    except (OverflowError, ValueError, OSError):
        return ""
    day = "" if start.date() == end.date() else f"{end:%F} "
    return f"{start:%F %T} to {day}{end:%T} UTC"
