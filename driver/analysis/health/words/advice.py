"""Checks that several signs share, and the repairs.

A capture cannot show which data is worth keeping. So a check changes nothing, and a repair is never a command.
"""

DEAD = "Check whether the server listens on {member} (`ss -ltn`), and read the end of its log."
CPU = "Check the state of the process on {member}, its CPU limit (nr_throttled in cpu.stat), and swapping."
DISK = "Check {disk_metric}`iostat -x 1 5` on {member}."
LOGS = "Read the log of {member}, and capture on the other members too."
FIREWALL = (
    "Run `ss -ltn 'sport = :{port}'` on {target} to see the address on which it listens. Check the firewalls "
    "(`iptables -S`, `nft list ruleset`) of {target} and {source}."
)
PROXY = "Check whether the server runs on {target}, and what listens on {target_endpoint}."
SCHEMES = "Compare the scheme of {target_endpoint} in `etcdctl member list` with --listen-peer-urls of {target}."
CERTIFICATE = (
    "Run `openssl s_client -connect {endpoint} </dev/null | openssl x509 -noout -dates -issuer -ext "
    "subjectAltName,extendedKeyUsage`. Compare the result with the addresses of {member}, and with the clock and "
    'the trusted authority of {peer}. Search the logs of both for "rejected connection".'
)
MEMBER_LISTS = 'Search the logs of both for "mismatch" and "removed", and compare their `etcdctl member list`.'
ROUTE = "Run `ping -c 3 {target_host}` on {source}. Check the firewalls and the routes between them."
LOSS = (
    "Run `ping -c 100 -i 0.05 {target_host}` on {source}. Then check the drop and error counters on the path (`ip "
    "-s link`, `tc -s qdisc`), and any traffic policer."
)
LATENCY = "Run `mtr --report {target_host}` on {source}, and check whether other traffic fills this path."
BANDWIDTH = (
    "Run `ss -ti dst {target_host}` on {source}, and read the delivery rate of the connection with the largest "
    "Send-Q. Check the bandwidth and other traffic on this path."
)
MTU = (
    "Run `ping -M do -s {ping_bytes} {target_host}` on {source}, also with the largest size that its interface "
    "allows, and compare with a plain ping. Compare the MTU of all interfaces and tunnels on the path."
)
SNAPSHOT = "Check the bandwidth and any proxy's limits on this path, and the free disk space of {member}."
HEARTBEATS = (
    "Check that heartbeats reach {member}, and compare its election timeout with the leader's heartbeat interval."
)
TRANSFER = (
    "Check that {member} is an up-to-date voter and reaches a majority: its log shows whether it got the order, and "
    "which votes."
)
PEER_URL = "Compare the address of {member} with its peer URL in `etcdctl member list`."
QUOTA = "Check `etcdctl alarm list` and `etcdctl endpoint status`."
LESS_LOAD = "Repeat the run with less load on this machine."
DISK_AND_CPU = f"{DISK} {CPU}"

_GUIDE = "https://etcd.io/docs/v3.6/op-guide"


def _describe_repair(remedy: str, page: str) -> str:
    return f"The remedy is to {remedy}. Back up each member's data first, and follow {_GUIDE}/{page}"


REJOIN = _describe_repair("add it as a new member", "runtime-configuration/")
JOIN_THE_DATA = _describe_repair("let the members without your data join those that have it", "runtime-configuration/")
UPDATE_URL = _describe_repair("correct the address or the peer URL", "runtime-configuration/")
FREE_SPACE = _describe_repair("free space or raise the quota, and then to disarm the alarm", "maintenance/#space-quota")
REPLACE_DATA = _describe_repair("restore the member whose data is damaged", "data_corruption/")
