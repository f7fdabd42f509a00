"""What happens in the incidents and the controls.

Each is a generator with three parts, separated by ``yield``: prepare the cluster, begin the trouble, and prove its
effect. The last part yields what it observed, or raises NoEffect.
"""

from __future__ import annotations

import contextlib
import shutil
import signal
import socket
import time
from collections.abc import Callable, Iterator

from raftmon.setup.disks.disk import DiskBehaviour
from raftmon.setup.process.clocks import ShiftedClocks
from tests.bench.diagnosis.incidents.certificates import Authority
from tests.bench.diagnosis.incidents.lab import Lab, require, retry
from tests.bench.diagnosis.incidents.member import Member, RequestFailed
from tests.bench.diagnosis.incidents.network import run
from tests.bench.diagnosis.incidents.proofs import verify_healthy, verify_log, verify_retransmissions, verify_slow

Steps = Iterator[str | None]

_RESTART_S = 5.0
"""The pause of a service manager before it starts a process again."""
_FELT_S = 0.25
"""No write takes this long in a healthy cluster."""
_UNREACHABLE = "i/o timeout|no route to host"


def _restart(members: list[Member]) -> None:
    for member in members:
        member.stop()
    for member in members:
        member.start()


def _add(lab: Lab, is_learner: bool) -> None:
    retry(lambda: lab.witness.call("cluster/member/add", peerURLs=[lab.member.peer_url], isLearner=is_learner))


def _remove(lab: Lab) -> None:
    member_id = lab.find_id(lab.member)
    retry(lambda: lab.witness.call("cluster/member/remove", ID=member_id))


# Hosts and processes


def power_off(lab: Lab) -> Steps:
    """Cut the hosts' power. On a LAN they stop answering ARP, and a cloud's network drops their packets."""
    lab.powered_off += lab.culprits
    yield None
    for member in lab.culprits:
        if lab.incident.network == "routed":
            run(f"iptables -A FORWARD -d {member.host.address} -j DROP")
        member.host.run("ip -4 addr flush dev eth0")
        member.stop()
    yield None
    yield verify_log(lab.witness, _UNREACHABLE)


def stop(lab: Lab, number: signal.Signals = signal.SIGTERM) -> Steps:
    """Stop the member's service."""
    yield None
    lab.member.stop(number)
    yield None
    yield verify_log(lab.witness, "connection refused", 3)


def kill(lab: Lab) -> Steps:
    """End the member's process without warning."""
    return stop(lab, signal.SIGKILL)


def kill_repeatedly(lab: Lab) -> Steps:
    """Kill the member some seconds after each start."""

    def crash() -> None:
        lab.member.stop()
        time.sleep(_RESTART_S)
        lab.member.start()

    yield None
    lab.repeat(crash, 4.0)
    yield None
    yield verify_log(lab.member, "starting an etcd server", 4)


def wipe(lab: Lab) -> Steps:
    """Delete the member's data, and start it whenever it has ended."""
    yield None
    lab.member.stop()
    lab.member.delete_data()
    lab.member.flags["initial-cluster-state"] = "existing"
    lab.repeat(lab.member.start, _RESTART_S)
    yield None
    yield verify_log(lab.member, "panic: tocommit", 3)


def freeze(lab: Lab) -> Steps:
    """Stop the process from running, while its kernel still answers."""
    yield None
    lab.member.send_signal(signal.SIGSTOP)
    yield None
    yield verify_slow(lab.member, 2.9)


def throttle(lab: Lab, stopped_s: float) -> Steps:
    """Let the member run for only 30 ms at a time, as ``cpulimit`` does."""

    def withhold_cpu() -> None:
        lab.member.send_signal(signal.SIGSTOP)
        time.sleep(stopped_s)
        lab.member.send_signal(signal.SIGCONT)

    yield None
    lab.repeat(withhold_cpu, 0.03)
    yield None
    is_leader = lab.member is lab.leader
    yield (
        verify_log(lab.member, "failed to send out heartbeat on time", 10)
        if is_leader
        else verify_slow(lab.member, 0.1)
    )


def slow_disk(lab: Lab, fsync_ms: int, jitter_ms: int) -> Steps:
    """Delay each fsync."""
    metrics = [f"etcd_disk_wal_fsync_duration_seconds_{part}" for part in ("sum", "count")]
    yield None
    before = {name: lab.member.read_metric(name) for name in metrics}
    for member in lab.culprits:
        member.disk.behave(DiskBehaviour(fsync_ms=fsync_ms, jitter_ms=jitter_ms))
    yield None
    if fsync_ms >= 1000:  # its metrics wait for the disk too
        yield verify_log(lab.member, "slow fdatasync")
    total_s, count = (retry(lambda name=name: lab.member.read_metric(name)) - before[name] for name in metrics)
    mean_ms = 1000 * total_s / max(count, 1)
    yield require(mean_ms >= 0.9 * fsync_ms, f"{lab.member.name} reports {mean_ms:.0f} ms per fsync of its log")


def _recur(lab: Lab, switch: Callable[[bool], None], length_s: float, every_s: float) -> Steps:
    """Switch a trouble on for ``length_s`` in every ``every_s``."""

    def strike() -> None:
        switch(True)
        time.sleep(length_s)
        switch(False)

    yield None
    lab.repeat(strike, every_s - length_s)
    yield None
    slowest_s = max(lab.write_times_s[lab.member])
    yield require(slowest_s >= _FELT_S, f"a write through {lab.member.name} took {slowest_s * 1000:.0f} ms")


def stall_disk(lab: Lab, length_s: float, every_s: float) -> Steps:
    """Let an fsync take ``length_s`` now and then."""

    def switch(is_on: bool) -> None:
        for member in lab.culprits:
            member.disk.behave(DiskBehaviour(fsync_ms=1000 * length_s if is_on else 0))

    return _recur(lab, switch, length_s, every_s)


def stall_process(lab: Lab, length_s: float, every_s: float) -> Steps:
    """Stop the process now and then."""
    return _recur(
        lab, lambda is_on: lab.member.send_signal(signal.SIGSTOP if is_on else signal.SIGCONT), length_s, every_s
    )


def spike_latency(lab: Lab, usual_ms: int, peak_ms: int, length_s: float, every_s: float) -> Steps:
    """Raise the one-way delay of the member's packets now and then."""
    return _recur(lab, lambda is_on: _set_delay(lab, peak_ms if is_on else usual_ms), length_s, every_s)


def exceed_quota(lab: Lab) -> Steps:
    """Write until the database has reached its quota."""
    yield None
    with contextlib.suppress(RequestFailed):
        lab.fill(1000, 100_000)
    yield None
    count = sum("database space exceeded" in failure for failure in lab.failures)
    yield require(count >= 10, f"{count} writes failed with 'database space exceeded'")


def shift_clock(lab: Lab, ahead_s: float) -> Steps:
    """Shift the member's wall clock."""
    yield None
    ShiftedClocks(lab.member.process.pid).shift(int(ahead_s * 1e9))
    yield None
    yield verify_log(lab.witness if ahead_s < 0 else lab.member, "high clock drift")


# Membership


def add_without_start(lab: Lab, is_learner: bool) -> Steps:
    """Add a member whose host is up, and never start it."""
    yield None
    _add(lab, is_learner)
    yield None
    yield verify_log(lab.witness, "connection refused", 3)


def found_own_cluster(lab: Lab) -> Steps:
    """Start the member without data, as a cluster of one."""
    yield None
    lab.member.stop()
    lab.member.delete_data()
    lab.member.flags["initial-cluster"] = lab.format_cluster([lab.member])
    lab.member.start()
    yield None
    yield verify_log(lab.witness, "cluster ID mismatch", 3)


def rejoin_as_new(lab: Lab) -> Steps:
    """Replace the member, but leave ``--initial-cluster-state`` at ``new``."""
    _remove(lab)
    lab.member.stop()
    lab.member.delete_data()
    _add(lab, is_learner=True)
    yield None
    lab.member.flags["initial-cluster-token"] = "second"  # or the same URLs would give the same cluster ID
    lab.member.start()
    yield None
    yield verify_log(lab.member, "cluster ID mismatch", 3)


def restart_removed(lab: Lab) -> Steps:
    """Remove the member, and start it with its old data whenever it has ended."""
    yield None
    _remove(lab)
    lab.repeat(lab.member.start, _RESTART_S)
    yield None
    yield verify_log(lab.member, "permanently removed", 4)


# Addresses and firewalls


def move(lab: Lab) -> Steps:
    """Restart the member at another address, with a certificate for it, without ``member update``."""
    member = lab.member
    yield None
    member.stop()
    member.host.set_address(f"{member.host.subnet}.77")
    lab.authority.issue(member.folder, member.name, member.host.address)
    member.listen("https" if lab.incident.tls else "http", member.host.address)
    member.start()
    yield None
    yield verify_log(lab.witness, _UNREACHABLE, 3)


def listen_on_localhost(lab: Lab) -> Steps:
    """Restart the members with a peer listener on the loopback address."""
    yield None
    for member in lab.culprits:
        member.listen("http", "127.0.0.1")
    _restart(lab.culprits)
    yield None
    yield verify_log(lab.witness, "connection refused", 10)


def close_port(lab: Lab, action: str) -> Steps:
    """Restart the members behind their hosts' firewalls, which allow no connections to the peer port."""
    yield None
    for member in lab.culprits:
        member.host.run(f"iptables -A INPUT -p tcp --dport 2380 -j {action}")
    _restart(lab.culprits)
    yield None
    yield verify_log(lab.witness, _UNREACHABLE, 3)


def filter_in_network(lab: Lab) -> Steps:
    """Drop packets to the member's peer port on their way, as a security group does."""
    yield None
    run(f"iptables -A FORWARD -d {lab.member.host.address} -p tcp --dport 2380 -j DROP")
    yield None
    yield verify_log(lab.witness, "i/o timeout", 3)


def break_resolver(lab: Lab) -> Steps:
    """Restart the member on a host that resolves only its own name."""
    yield None
    (lab.member.folder / "hosts").write_text(f"{lab.member.host.address} {lab.member.name}\n")
    _restart([lab.member])
    yield None
    yield verify_log(lab.member, "dial tcp: lookup", 3)


# Links


def _cut(one: Member, other: Member) -> None:
    for source, target in ((one, other), (other, one)):
        run(f"iptables -A FORWARD -s {source.host.address} -d {target.host.address} -j DROP")


def cut_from_leader(lab: Lab) -> Steps:
    """Drop all packets between the member and the leader."""
    yield None
    _cut(lab.member, lab.leader)
    yield None
    yield verify_log(lab.member, "i/o timeout")


def isolate(lab: Lab) -> Steps:
    """Drop all packets from and to the member."""
    yield None
    for other in lab.members:
        _cut(lab.member, other)
    yield None
    yield verify_log(lab.member, "i/o timeout")


def flap(lab: Lab) -> Steps:
    """Take the member's port of the switch down for 4 s in every 10."""

    def drop_link() -> None:
        run(f"ip link set {lab.member.host.port} down")
        time.sleep(4)
        run(f"ip link set {lab.member.host.port} up")

    yield None
    lab.repeat(drop_link, 6.0)
    yield None
    yield verify_log(lab.member, "is starting a new election", 4)


def drop_large(lab: Lab, mtu: int) -> Steps:
    """Drop the member's larger packets without an ICMP message."""
    yield None
    lab.member.host.inbound.mtu = lab.member.host.outbound.mtu = mtu
    yield None
    yield verify_slow(lab.member, 2.9)


def lose(lab: Lab, inbound: float, outbound: float) -> Steps:
    """Lose these shares of the member's packets."""
    yield None
    lab.member.host.inbound.loss = inbound
    lab.member.host.outbound.loss = outbound
    yield None
    yield verify_retransmissions(lab.member)


def _set_delay(lab: Lab, one_way_ms: int) -> None:
    for member in lab.culprits:
        member.host.inbound.delay_s = member.host.outbound.delay_s = one_way_ms / 1000


def delay(lab: Lab, one_way_ms: int) -> Steps:
    """Delay the member's packets in both directions."""
    yield None
    _set_delay(lab, one_way_ms)
    yield None
    yield verify_slow(lab.member, 2 * one_way_ms / 1000)


def narrow(lab: Lab, rate: str) -> Steps:
    """Limit the bandwidth towards the member to less than the writes need."""
    yield None
    run(f"tc qdisc add dev {lab.member.host.port} root tbf rate {rate} burst 16k latency 400ms")
    yield None
    yield verify_slow(lab.member, 0.5)


def break_snapshots(lab: Lab, action: str) -> Steps:
    """Start a member that needs a snapshot, behind a middlebox that ends or drops connections after 500 kB."""
    lab.member.stop()
    lab.fill(150, 10_000)
    yield None
    large = "-m connbytes --connbytes 500000: --connbytes-dir original --connbytes-mode bytes"
    run(f"iptables -A FORWARD -d {lab.member.host.address} -p tcp --dport 2380 {large} -j {action}")
    lab.member.start()
    yield None
    yield verify_log(lab.leader, "failed to send database snapshot", 2)


# TLS


def replace_certificate(lab: Lab, mistake: str) -> Steps:
    """Restart the members with a certificate that has this mistake."""
    yield None
    for member in lab.culprits:
        authority = Authority(uses_rsa=True) if mistake == "other-authority" else lab.authority
        address = "192.168.9.9" if mistake == "other-address" else member.host.address
        name = "controlplane" if mistake == "other-address" else member.name
        days_left = -1 if mistake == "expired" else 300
        authority.issue(member.folder, name, address, days_left=days_left, for_client=mistake != "server-only")
        if mistake == "copied":
            for file in ("peer.crt", "peer.key"):
                shutil.copy(lab.witness.folder / file, member.folder)
    _restart(lab.culprits)
    yield None
    words = {"expired": "has expired", "other-authority": "unknown authority", "server-only": "incompatible key usage"}
    yield verify_log(lab.witness, words.get(mistake, "certificate is valid for"), 3)


def masquerade(lab: Lab) -> Steps:
    """Restart the members behind a router that replaces their source addresses with its own."""
    yield None
    run("iptables -t nat -A POSTROUTING -j MASQUERADE")
    _restart(lab.culprits)
    yield None
    yield verify_log(lab.witness, "does not match any of DNSNames", 3)


def listen_with_tls(lab: Lab) -> Steps:
    """Restart a member of a plain cluster with a TLS listener."""
    yield None
    lab.member.listen("https", lab.member.host.address)
    _restart([lab.member])
    yield None
    yield verify_log(lab.member, "does not look like a TLS handshake", 3)


def advertise_https(lab: Lab) -> Steps:
    """Change the member's peer URL to https, but not its listener."""
    member_id = lab.find_id(lab.member)
    yield None
    url = lab.member.peer_url.replace("http:", "https:")
    retry(lambda: lab.witness.call("cluster/member/update", ID=member_id, peerURLs=[url]))
    yield None
    yield verify_log(lab.witness, "does not look like a TLS handshake", 3)


# Healthy controls


def leave_alone(lab: Lab) -> Steps:
    """Do nothing."""
    yield None
    yield None
    yield verify_healthy(lab)


def spread(lab: Lab, one_way_ms: int) -> Steps:
    """Put the members at a steady distance from the router."""
    _set_delay(lab, one_way_ms)
    return leave_alone(lab)


def use_ordinary_disks(lab: Lab) -> Steps:
    """Let each fsync take as long as on a cloud's SSD."""
    for member in lab.members:
        member.disk.behave(DiskBehaviour(fsync_ms=2, jitter_ms=4))
    return leave_alone(lab)


def move_leader(lab: Lab) -> Steps:
    """Transfer the leadership to the member. etcd drops the writes that arrive meanwhile."""
    yield None
    lab.leader.call("maintenance/transfer-leadership", targetID=lab.find_id(lab.member))
    time.sleep(4)
    lab.failures.clear()
    yield None
    yield verify_healthy(lab, lab.member)


def join(lab: Lab) -> Steps:
    """Add a learner that needs a snapshot, start it at once, and promote it."""
    lab.fill(150, 10_000)
    yield None
    _add(lab, is_learner=True)
    lab.member.flags |= {"initial-cluster": lab.format_cluster(lab.members), "initial-cluster-state": "existing"}
    lab.member.start()
    member_id = lab.find_id(lab.member)
    retry(lambda: lab.leader.call("cluster/member/promote", ID=member_id))
    yield None
    yield verify_healthy(lab)


def defragment(lab: Lab) -> Steps:
    """Compact the history, and defragment one member after the other."""
    lab.fill(150, 10_000)
    yield None
    lab.leader.call("kv/compaction", revision=lab.leader.call("maintenance/status")["header"]["revision"])
    for member in lab.members:
        member.call("maintenance/defragment")
        time.sleep(2)
    yield None
    yield verify_healthy(lab)


def check_ports(lab: Lab) -> Steps:
    """Open and close a connection to each peer port from another address, as a TCP health check does."""

    def check() -> None:
        for member in lab.members:
            socket.create_connection((member.host.address, 2380), 3.0).close()

    run("ip addr add 10.20.0.200/24 dev lan")
    lab.repeat(check, 2.0)
    return leave_alone(lab)
