"""The values for the names in braces in a wording."""

from __future__ import annotations

from raftmon.driver.analysis.health.columns.series import Citation
from raftmon.driver.analysis.health.members.roster import ETCD_PEER_PORT
from raftmon.driver.analysis.health.symptoms.symptom import Symptom
from raftmon.driver.analysis.health.symptoms.waits import Holdup
from raftmon.driver.analysis.health.visibility.traffic import PeerTraffic
from raftmon.driver.analysis.health.words.quantities import format_citation, format_delay, format_rate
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
_PING_HEADER_BYTES = {4: 28, 6: 48}  # IP and ICMP, by the version of IP


def collect_fields(traffic: PeerTraffic, symptom: Symptom, member: str) -> dict[str, object]:
    """Return the fields of a symptom that ``member`` is named for."""
    shorten = traffic.network.roster.names.shorten
    source, target = symptom.link or (member, member)
    involved = (source, target, *symptom.peers, symptom.witness)
    evidence = symptom.evidence or Citation(0)
    host = traffic.find_host(target)
    is_unusual = symptom.usual_s < symptom.delay_s / 2
    return {
        # Members
        "member": shorten(member),
        "source": shorten(source),
        "target": shorten(target),
        "peer": next((shorten(each) for each in involved if each not in ("", member)), "its peers"),
        "peers": enumerated(list(map(shorten, symptom.peers))),
        "former": shorten(symptom.former_name),
        "here": shorten(traffic.capture_point or "each member"),
        "owner": symptom.stated or "some member",
        # Evidence and sizes
        "seen": format_citation(evidence),
        "packet": evidence.packet,
        "proof": symptom.proof,
        "stated": symptom.stated,
        "acted": _ACTED.get(symptom.action),
        "delay": format_delay(symptom.delay_s),
        "holdup": symptom.waits and _HOLDUPS[symptom.waits.holdup[symptom.waits.delay_s.argmax()]],
        "usual": format_delay(symptom.usual_s),
        "instead": f" instead of {format_delay(symptom.usual_s)}" if is_unusual else "",
        "loss": f"{symptom.loss:.0%}",
        "rate": format_rate(symptom.bytes_per_s),
        "size": f"{symptom.size_bytes:,} B",
        "after_size": f" after {symptom.size_bytes:,} B" if symptom.size_bytes else "",
        "disk_metric": "etcd_disk_wal_fsync_duration_seconds and " if traffic.is_etcd else "",
        # Only these may stand in a command, because a name can come from a packet.
        "action": symptom.action,
        "port": symptom.port,
        "ping_bytes": symptom.size_bytes - _PING_HEADER_BYTES[6 if ":" in host else 4],
        "target_host": format_command(host),
        "target_endpoint": _format_endpoint(traffic, target),
        "endpoint": _format_endpoint(traffic, member),
    }


def _format_endpoint(traffic: PeerTraffic, member: str) -> str:
    host, port = traffic.network.listeners.get(member, (member, ETCD_PEER_PORT))
    return format_command(f"[{host}]:{port}" if ":" in host else f"{host}:{port}")
