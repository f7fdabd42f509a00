"""The words for each cause, with the check that decides it. ``fields.py`` fills in the names in braces.

A capture cannot show which data is worth keeping. So a check changes nothing, and a repair is never a command.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from raftmon.driver.analysis.health.causes import Cause, CauseRole
from raftmon.driver.analysis.health.explanation.candidates import CAUSES
from raftmon.driver.analysis.health.observations.observation import Sign
from raftmon.driver.analysis.health.record import PossibleCause


class _Wording(NamedTuple):
    claim: str  # empty if the observation says all
    check: str
    repair: str = ""  # advised only if no other cause is left


def _describe_repair(remedy: str, page: str = "runtime-configuration/") -> str:
    guide = "https://etcd.io/docs/v3.6/op-guide"
    return f" The remedy is to {remedy}. Back up each member's data first, and follow {guide}/{page}"


_PROCESS = "Check the state of the process on {member}, its CPU limit (nr_throttled in cpu.stat), and swapping."
_DISK = "Check {disk_metric}`iostat -x 1 5` on {member}."
_LOGS = "Read the log of {member}, and capture on the other members too."
_PROXY = "Check whether the server runs on {target}, and what listens on {target_endpoint}."
_LOSS = "Run `ping -c 100 -i 0.05 {target_host}` on {source}. Then check `ip -s link` and `tc -s qdisc` on the path."
_PATH = "Run `ping -c 3 {target_host}` on {source}. Check the firewalls and the routes between them."
_CERTIFICATE = (
    "Run `openssl s_client -connect {endpoint} </dev/null | openssl x509 -noout -dates -issuer -ext "
    "subjectAltName,extendedKeyUsage`. Compare the result with the addresses of {member}, and with the clock and "
    'the trusted authority of {peer}. Search the logs of both for "rejected connection".'
)
_QUOTA = "Check `etcdctl alarm list` and `etcdctl endpoint status`."
_FREE_SPACE = _describe_repair("free space or raise the quota, and to disarm the alarm", "maintenance/#space-quota")

_WORDINGS = {
    Cause.REMOVED_MEMBER: _Wording(
        "{member} was removed",
        "Look for {member} in `etcdctl member list`, and find out whether it is still wanted.",
        _describe_repair("add it as a new member")),
    Cause.CLUSTER_ID: _Wording(
        "{member} belongs to another cluster than {peer}",
        'Search the logs of both for "cluster ID mismatch". Find out which side has your data: the packets do not show '
        "that.", _describe_repair("let the members without your data join those that have it")),
    Cause.VERSION: _Wording(
        "the versions of {member} and {peer} are incompatible",
        'Search the logs for "version compatibility": the line has the versions of both.'),
    Cause.ALARM: _Wording(
        "the database of {owner} has reached its quota, so the cluster accepts no put", _QUOTA, _FREE_SPACE),
    Cause.UNRESOLVED: _Wording(
        "{source} cannot resolve the name in the peer URL of {target}",
        'Run `getent hosts NAME` on {source} with the names in `etcdctl member list`. Search its log for "dial tcp".'),
    Cause.MOVED: _Wording(
        "{member} has moved, or its address is wrong",
        "Compare the address of {member} with its peer URL in {member_list}."),
    Cause.TLS_MISMATCH: _Wording(
        "one end expects HTTPS, and the other plain HTTP",
        "Compare the scheme of {target_endpoint} in {member_list} with the one on which {target} listens."),
    Cause.CERTIFICATE: _Wording(
        "{peer} rejects the certificate of {member}, which is expired, of another authority, or for another name",
        _CERTIFICATE),
    Cause.DEAD: _Wording(
        "the process of {member} is down",
        "Check whether the server listens on {member} (`ss -ltn`), and read the end of its log."),
    Cause.REFUSED: _Wording(
        "a firewall blocks the peer port between {member} and {peer}, or the server listens elsewhere",
        "Check the firewalls of both (`iptables -S`, `nft list ruleset`), and `ss -ltn` on {target}."),
    Cause.NARROW_LINK: _Wording(
        "the link from {source} to {target} is too narrow for its traffic",
        "Run `ss -ti dst {target_host}` on {source}, and read the delivery rate of the connection with the largest "
        "Send-Q. Check the bandwidth and other traffic on this path."),
    Cause.MTU: _Wording(
        "large packets from {source} to {receiver} vanish (an MTU black hole)",
        "Run `ping -M do -s {ping_bytes} {target_host}` on {sender}, also with the largest size that its interface "
        "allows, and compare with a plain ping. Compare the MTU of all interfaces and tunnels on the path."),
    Cause.PACKET_LOSS: _Wording("packets between {member} and {peer} are lost", _LOSS),
    Cause.ONE_WAY_LOSS: _Wording(
        "packets between {source} and {target} are lost in one direction",
        "Capture on both, and look whose packets do not arrive."),
    Cause.UNREACHABLE: _Wording(
        "the host of {target} is down, or cut off from {sender}",
        "Run `ping -c 3 {target_host}` on {sender}, and on another host."),
    Cause.RESET: _Wording(
        "a firewall, a NAT or a proxy ends the connections",
        'Search the logs of both for "connection reset by peer". Check what lies between them, and its limits.'),
    Cause.REJECTED: _Wording(
        "{target}, or a proxy in front of it, does not accept {source}",
        'Search the logs of both for "mismatch" and "removed", and compare their member lists. ' + _PROXY),
    Cause.SLOW_LINK: _Wording(
        "the link between {member} and {peer} is slow", "Run `mtr --report {target_host}` on {source}."),
    Cause.INJECTED: _Wording("", "List them with `raftmon messages --where 'action = {action}'`."),
    Cause.INJECTED_PACKETS: _Wording("", "List the messages with `raftmon messages --where 'action ~ packet'`."),
    Cause.SLOW_LEADER_DISK: _Wording("the disk of the leader {member} is slow", _DISK),
    Cause.SLOW_DISK: _Wording("the disk of {member} is slow", _DISK),
    Cause.PAUSED: _Wording("the process of {member} is paused or frozen", _PROCESS),
    Cause.SLOW_PROCESS: _Wording("the process of {member} is slow", _PROCESS),
    Cause.CLOCK: _Wording("the clock of {member} is wrong", "Compare `date -u` on the members."),
    Cause.SNAPSHOT: _Wording(
        "the snapshot that {source} sends to {member} does not complete",
        "Check the bandwidth and any proxy's limits on this path, and the free disk space of {member}."),
    Cause.LEARNER: _Wording(
        "the learner {member} does not catch up", "Compare the write rate with its bandwidth and its disk."),
    Cause.NO_ENTRIES: _Wording(
        "the leader has stopped replicating",
        "Read the log of {source}: it may wait for {member} to install a snapshot, or be backing off. "
        "hashicorp/raft also has such a deadlock: https://github.com/hashicorp/raft/issues/612"),
    Cause.TRANSFER: _Wording(
        "the leadership transfer from {peer} to {member} failed",
        "Check that {member} is an up-to-date voter and reaches a majority: its log shows whether it got the order."),
    Cause.ELECTIONS: _Wording(
        "the election timer of {member} keeps expiring",
        "Check that {member} reaches a majority, and that a leader's heartbeats reach it."),
}  # fmt: skip
_BY_SIGN = {
    Sign.CORRUPT_ALARM: _Wording(
        "the data of {owner} differs from that of its peers, so the cluster refuses requests",
        "Compare `etcdctl endpoint hashkv --cluster`.",
        _describe_repair("restore the member whose data is damaged", "data_corruption/")),
    Sign.ALARM_SIZED_ENTRIES: _Wording("the database has reached its quota, unless these are tiny puts", _QUOTA),
    Sign.LEADER_REMOVED: _Wording(
        "", "If a leader hands over before its removal, the others need not wait for their election timeout."),
    Sign.OTHER_ADDRESS_DIALLED: _Wording("{former} has probably moved to {member}", _WORDINGS[Cause.MOVED].check),
    Sign.ALL_PEERS_UNHEARD: _Wording(
        "{source} is cut off, or the hosts of {peers} are all down", _WORDINGS[Cause.UNREACHABLE].check),
    Sign.CLIENT_CERTIFICATE_REJECTED: _Wording(
        "{peer} rejects the certificate of {member}, which is expired, of another authority, not meant for clients, or "
        "not for the address from which the connections arrive", _CERTIFICATE),
    Sign.MUTUAL_CERTIFICATE_REJECTION: _Wording(
        "the certificates have different authorities, or all have expired, or a clock is wrong", _CERTIFICATE),
    Sign.HELLO_REJECTED: _Wording(
        "they have no version of TLS or no cipher in common, or {target} cannot load its certificate",
        'Compare the versions and ciphers that both allow, and search their logs for "rejected connection".'),
    Sign.HANGS_UP_IN_SILENCE: _Wording("{target} is down behind a proxy that still listens", _PROXY),
    Sign.NEVER_RESPONDS: _Wording(
        "the server of {member} accepts no connection, as when it runs out of file descriptors",
        'Search the log of {member} for "too many open files", and read the Recv-Q of its port in `ss -ltn`.'),
    Sign.BLACKOUT: _Wording("{member} is cut off from {peer}", _PATH),
    Sign.LOSS_ONE_WAY: _Wording("packets from {source} to {target} are lost", _LOSS),
    Sign.BLACKOUT_ONE_WAY: _Wording("all packets from {source} to {target} are lost", _PATH),
    Sign.CAMPAIGNS_BETWEEN_HEARTBEATS: _Wording(
        "the election timeout of {member} is too short for that",
        "Compare --heartbeat-interval and --election-timeout of all members: etcd logs both when it starts."),
}  # fmt: skip
"""What some signs add to their likeliest cause."""


def write_possible_causes(causes: Sequence[Cause], sign: Sign, fields: Mapping[str, object]) -> Iterator[PossibleCause]:
    """Yield the causes in words, without one that only restates the observation."""
    causes = [each for each in causes if each.traits.role is not CauseRole.UNKNOWN] or causes
    for cause in causes:
        wording = _BY_SIGN.get(sign) if cause is CAUSES[sign][0] else None
        claim, check, repair = wording or _WORDINGS.get(cause, _Wording("unknown", _LOGS))
        yield PossibleCause(cause, claim.format_map(fields), check.format_map(fields) + repair * (len(causes) == 1))
