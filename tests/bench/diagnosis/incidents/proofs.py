"""Observations of servers and clients that show a trouble's effect. Each returns what it saw, or raises NoEffect."""

from __future__ import annotations

import statistics
import time

from tests.bench.diagnosis.incidents.lab import Lab, require
from tests.bench.diagnosis.incidents.member import TIMEOUT_S, Member, RequestFailed


def verify_log(member: Member, pattern: str, least: int = 1) -> str:
    """The member's log matches the regular expression at least that often."""
    count = member.count_in_log(pattern)
    return require(count >= least, f"{member.name} logged {pattern!r} {count} times")


def time_write_s(member: Member) -> float:
    """Return how long a write takes. A failed write counts as the timeout."""
    began_s = time.monotonic()
    try:
        member.write("probe", "p")
    except RequestFailed:
        return TIMEOUT_S
    return time.monotonic() - began_s


def verify_slow(member: Member, least_s: float) -> str:
    """Five writes through the member take at least that long on average."""
    times_s = []
    for _ in range(5):
        times_s.append(time_write_s(member))
        time.sleep(0.05)  # otherwise all fit into one turn of a throttled process
    mean_s = statistics.mean(times_s)
    return require(mean_s >= least_s, f"a write through {member.name} takes {mean_s * 1000:.0f} ms")


def verify_retransmissions(member: Member) -> str:
    """The member's kernel has retransmitted segments."""
    lines = member.host.run("cat /proc/net/snmp").splitlines()
    names, values = (line.split() for line in lines if line.startswith("Tcp:"))
    count = int(values[names.index("RetransSegs")])
    return require(count >= 30, f"the kernel of {member.name} retransmitted {count} segments")


def verify_quorum(lab: Lab) -> str:
    """The cluster has kept or lost its quorum, as the incident says."""
    try:
        lab.witness.read("probe")
        has_quorum = True
    except RequestFailed:
        has_quorum = False
    expected = {"kept": True, "lost": False, "unsteady": has_quorum}[lab.incident.quorum]
    return require(has_quorum == expected, f"a read through {lab.witness.name} {'works' if has_quorum else 'fails'}")


def verify_healthy(lab: Lab, leader: Member | None = None) -> str:
    """No request has failed, no heartbeat was late, every member serves, and the expected member leads."""
    require(not lab.failures, f"requests failed: {lab.failures[:3]}")
    late = sum(member.count_in_log("failed to send out heartbeat on time") for member in lab.members)
    require(late == 0, f"{late} heartbeats were late")
    require(lab.find_leader() is (leader or lab.leader), "another member leads")
    slowest_s = max(map(time_write_s, lab.members))
    return require(
        slowest_s < 0.5, f"no request failed, no heartbeat was late, a write takes {slowest_s * 1000:.0f} ms"
    )
