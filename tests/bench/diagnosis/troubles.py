"""The troubles and the healthy controls.

Each is a generator with three parts, separated by ``yield``: prepare the cluster, inject the trouble, and verify its
effect on the servers. The last part yields what it observed, or raises NoEffect.
"""

from __future__ import annotations

import contextlib
import shutil
import time
from collections.abc import Iterator

from raftmon.adapters.etcd.api import EtcdRefused
from raftmon.setup.disks.disk import Behaviour
from tests.bench.diagnosis.lab import TIMEOUT_S, Lab, require

Steps = Iterator[str | None]


def _verify_behind(lab: Lab) -> str:
    lag = (lab.read_applied(lab.leader) or 0) - (lab.read_applied(lab.member) or 0)
    return require(lag >= 5, f"{lab.member} has applied {lag} entries fewer than {lab.leader}")


def _verify_slow(lab: Lab, least_ms: float) -> str:
    took_ms = lab.time_write_ms()
    return require(took_ms >= least_ms, f"a write through {lab.member} takes {took_ms:.0f} ms")


def _verify_silent(lab: Lab) -> str:
    applied = lab.read_applied(lab.member)
    return require(applied is None, f"{lab.member} answers {'no' if applied is None else 'a'} status request")


def _verify_log(lab: Lab, node: str, words: str, least: int) -> str:
    count = lab.count_in_log(node, words)
    return require(count >= least, f"{node} logged {words!r} {count} times")


def _verify_healthy(lab: Lab) -> str:
    nodes = lab.cluster.alive()
    serving = [node for node in nodes if lab.cluster.serves(node, 5.0)]
    applied = lab.read_applied(lab.member)
    return require(serving == nodes, f"{len(serving)} of {len(nodes)} running members serve, at index {applied}")


def kill(lab: Lab, with_host: bool) -> Steps:
    """Kill the member's process, or its whole host."""
    yield None
    lab.cluster.kill(lab.member, host=with_host)
    yield None
    yield _verify_silent(lab)


def pause(lab: Lab, duration_s: float | None) -> Steps:
    """Stop the member with SIGSTOP, for some seconds or to the end."""
    yield None
    lab.cluster.pause(lab.member)
    effect = _verify_silent(lab)  # takes a second
    if duration_s is not None:
        time.sleep(duration_s - 1)
        lab.cluster.resume(lab.member)
    yield None
    yield effect


def refuse(lab: Lab, only_leader: bool) -> Steps:
    """Have the member's own firewall reject connections to its peer port."""
    yield None
    source = f"-s {lab.host(lab.leader).address}" if only_leader else ""
    lab.run_on_member(*f"iptables -A INPUT {source} -p tcp --dport 2380 -j REJECT --reject-with tcp-reset".split())
    yield None
    yield _verify_log(lab, lab.leader, "connection refused", 1)


def reset(lab: Lab, age: str) -> Steps:
    """Reset the member's connections at that age, as a middlebox does."""
    yield None
    lab.add_rules(f"{{member}}<->* age > {age} reject")
    yield None
    yield _verify_log(lab, lab.member, "connection reset by peer", 3)


def lose(lab: Lab, link: str, percent: int) -> Steps:
    """Drop packets in one direction."""
    yield None
    sender = lab.leader if link.startswith("{leader}") else lab.member
    before = lab.count_retransmissions(sender)
    lab.add_rules(f"{link} loss {percent}%")
    yield None
    count = lab.count_retransmissions(sender) - before
    yield require(count >= 10, f"the kernel of {sender} retransmitted {count} segments")


def drop_large(lab: Lab, mtu: int) -> Steps:
    """Drop the member's packets above a size, without an ICMP message."""
    yield None
    lab.add_rules(f"{{member}}<->* size > {mtu} drop")
    yield None
    yield _verify_behind(lab)


def delay(lab: Lab, link: str, delay_ms: int) -> Steps:
    """Delay packets in one direction."""
    yield None
    lab.add_rules(f"{link} delay {delay_ms}ms")
    yield None
    yield _verify_slow(lab, delay_ms)


def narrow(lab: Lab, link: str, rate: str) -> Steps:
    """Limit the bandwidth in one direction to less than the writers need."""
    yield None
    lab.add_rules(f"{link} rate {rate}")
    yield None
    yield _verify_slow(lab, 100)


def slow_disk(lab: Lab, fsync_ms: int) -> Steps:
    """Delay each fsync of the member."""
    metrics = [f"etcd_disk_wal_fsync_duration_seconds_{part}" for part in ("sum", "count")]
    yield None
    lab.cluster.disk(lab.member).behave(Behaviour(fsync_ms=fsync_ms))
    before = {name: lab.read_metric(lab.member, name) for name in metrics}
    yield None
    total_s, count = (lab.read_metric(lab.member, name) - before[name] for name in metrics)
    mean_ms = 1000 * total_s / max(count, 1)
    yield require(mean_ms >= 0.9 * fsync_ms, f"{lab.member} reports {mean_ms:.0f} ms per fsync of its log")


def change_cluster_id(lab: Lab, alone: bool) -> Steps:
    """Start the member with no data and another token, with the same peers or as a cluster of its own."""
    flags = ["--initial-cluster-token=other"]
    if alone:
        flags.append(f"--initial-cluster={lab.member}=http://{lab.host(lab.member).address}:2380")
    yield None
    lab.cluster.kill(lab.member, host=False)
    shutil.rmtree(lab.cluster.log_folder(lab.member))
    lab.cluster.start_as(lab.member, None, flags)
    yield None
    yield _verify_log(lab, lab.leader, "cluster ID mismatch", 1)


def start_removed(lab: Lab, starts: int) -> Steps:
    """Start a member that was removed while it was down. It exits each time."""
    lab.cluster.kill(lab.member, host=False)
    lab.retry(lambda: lab.etcd.remove_member(lab.host(lab.leader), lab.host(lab.member), TIMEOUT_S))
    yield None
    for _ in range(starts):
        lab.cluster.kill(lab.member, host=False)
        lab.cluster.start(lab.member)
        time.sleep(3)
    yield None
    yield _verify_log(lab, lab.member, "permanently removed", 1)


def announce_version(lab: Lab, header: str, major: int) -> Steps:
    """Restart the member, and rewrite the version that it announces: all releases of etcd 3 accept each other."""
    yield None
    lab.cluster.kill(lab.member, host=False)
    lab.add_rules(f'{{member}}->* rewrite "{header}: 3." to "{header}: {major}."')
    lab.cluster.start(lab.member)
    yield None
    yield _verify_log(lab, lab.leader, "version is too low", 3)


def break_snapshots(lab: Lab, action: str) -> Steps:
    """Start a member that needs a snapshot, and reset or stall each transfer after a part of it."""
    lab.cluster.kill(lab.member, host=False)
    lab.fill(150, 10_000)
    yield None
    transfer = "{leader}->{member} dialled by {leader}"
    lab.add_rules(f"{transfer} payload > 1000 age > 700ms {action}", f"{transfer} rate 4mbit queue 4000kB")
    lab.cluster.start(lab.member)
    yield None
    yield f"{_verify_log(lab, lab.leader, 'sending database snapshot', 1)}; {_verify_behind(lab)}"


def shorten_timeout(lab: Lab, election_ms: int) -> Steps:
    """Restart the member with an election timeout below the leader's heartbeat interval."""
    yield None
    lab.cluster.kill(lab.member, host=False)
    lab.cluster.start_as(lab.member, None, ["--heartbeat-interval=5", f"--election-timeout={election_ms}"])
    yield None
    yield _verify_log(lab, lab.member, "is starting a new election", 5)


def _start_learner(lab: Lab) -> None:
    lab.retry(lambda: lab.etcd.add_learner(lab.host(lab.leader), lab.host(lab.member), TIMEOUT_S))
    lab.cluster.start_fresh(lab.member, [*lab.cluster.topology.node_names(), lab.member])


def starve_learner(lab: Lab, rate: str) -> Steps:
    """Add a learner that receives entries more slowly than they are written."""
    yield None
    lab.add_rules(f"{{leader}}->{{member}} rate {rate}")
    _start_learner(lab)
    yield None
    yield _verify_behind(lab)


def fail_transfer(lab: Lab, rule: str) -> Steps:
    """Request a leadership transfer to the member, and drop a message that the transfer needs."""
    yield None
    lab.add_rules(rule)
    time.sleep(0.5)
    with contextlib.suppress(EtcdRefused):
        lab.etcd.move_leader(lab.host(lab.leader), lab.host(lab.member), TIMEOUT_S)
    yield None
    leader = lab.cluster.leader()
    request = _verify_log(lab, lab.leader, "sends MsgTimeoutNow", 1)
    yield require(leader not in (None, lab.member), f"{request}; {leader} is the leader")


def leave_alone(lab: Lab) -> Steps:
    """Control: do nothing."""
    yield None
    yield None
    yield _verify_healthy(lab)


def fail_over(lab: Lab) -> Steps:
    """Control: kill the leader, and restart it after the election."""
    yield None
    lab.cluster.kill(lab.leader, host=False)
    time.sleep(4)
    lab.cluster.start(lab.leader)
    yield None
    leader = lab.cluster.leader()
    yield require(leader != lab.leader, f"{leader} is the leader; {_verify_healthy(lab)}")


def restart_in_turn(lab: Lab) -> Steps:
    """Control: restart each member with SIGTERM, and wait until it serves."""
    yield None
    for node in lab.cluster.topology.nodes:
        lab.cluster.stop(node.name)
        lab.cluster.start(node.name)
        lab.cluster.wait_ready(nodes=[node])
        time.sleep(1)
    yield None
    yield _verify_healthy(lab)


def join(lab: Lab) -> Steps:
    """Control: add a learner, and promote it."""
    yield None
    _start_learner(lab)
    time.sleep(2)
    lab.retry(lambda: lab.etcd.promote(lab.host(lab.leader), lab.host(lab.member), TIMEOUT_S))
    yield None
    yield _verify_healthy(lab)
