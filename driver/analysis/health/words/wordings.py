"""The sentences for each sign. ``fields.py`` fills in the names in braces."""

from __future__ import annotations

from dataclasses import dataclass

from raftmon.driver.analysis.health.symptoms.symptom import Sign
from raftmon.driver.analysis.health.words import advice


@dataclass(frozen=True, slots=True, kw_only=True)
class Wording:
    """A finding reads "MEMBER effect from … to …", then "cause: claim: fact. remark", then "next: check repair"."""

    fact: str  # what was observed. It stands alone if a run knows the cause better
    claim: str = ""
    remark: str = ""
    check: str = ""  # it must change nothing
    repair: str = ""  # one of those in ``advice``
    effect: str = ""  # by default, that of the cause


_REFUSAL = "port {port} of {member} refuses connections from {peer} ({seen})"
_ABSENCE = "no packet is from or to {stated}, the address that --node gives for {member}"
_ERROR = '{target} rejects the requests of {source} with "{stated}" ({seen})'
_HANDSHAKES = "TLS handshakes from {source} to {target} fail ({seen})"
_HANG_UPS = (
    "connections from {source} to {target} are accepted and closed at once, without a response ({seen}), although "
    "{target} is running (packet {proof})"
)
_RETRANSMISSIONS = "{source} retransmits without an acknowledgement ({seen})"
_ROUND_TRIP = "TCP's round trip takes {delay}{instead} ({seen})"
_STALLS = "{member} stalls for {delay}, while its kernel acknowledges in time ({seen})"
_CALLS = "{target} keeps connections to {source} (packet {packet}), but gets none from {source}"
_TRANSFER = "the leadership transfer from {peer} to {member} failed"
_BLACK_HOLE = "large packets from {source} to {target} vanish (an MTU black hole)"
_SNAPSHOT = "the snapshot that {source} sends to {member} does not complete"

WORDINGS = {
    Sign.LOGGED_DOWNTIME: Wording(fact="{member} had no process", check=advice.DEAD),
    Sign.LOGGED_CUT: Wording(fact="{source} drops its packets to {target}", check="Check the firewall of {source}."),
    Sign.LOGGED_PAUSE: Wording(fact="the process of {member} stands still", check=advice.CPU),
    Sign.NOSPACE_ALARM: Wording(
        effect="logged the alarm NOSPACE",
        claim="the database of {owner} has reached its quota, so the cluster accepts only reads and deletes",
        fact="the alarm NOSPACE is in the log ({seen})",
        check=advice.QUOTA,
        repair=advice.FREE_SPACE,
    ),
    Sign.CORRUPT_ALARM: Wording(
        effect="logged the alarm CORRUPT",
        claim="the data of {owner} differs from that of its peers, so the cluster refuses requests",
        fact="the alarm CORRUPT is in the log ({seen})",
        check="Compare `etcdctl endpoint hashkv --cluster`.",
        repair=advice.REPLACE_DATA,
    ),
    Sign.ALARM_SIZED_ENTRIES: Wording(
        effect="kept logging what looks like an alarm",
        claim="the database has probably reached its quota",
        fact="most entries have the size of the alarm NOSPACE ({seen})",
        remark="TLS hides their content, and puts of about ten bytes would look the same.",
        check=advice.QUOTA,
        repair=advice.FREE_SPACE,
    ),
    Sign.CLOCK: Wording(
        claim="the clock of {member} is {delay} {stated} that of its peers",
        fact="its responses to probes state the time ({seen})",
        check="Compare `date -u` on the members, and check the time service of {member}.",
    ),
    Sign.HELD_MESSAGES: Wording(
        effect="had {stated} {acted} on its link with {peer}",
        fact="a rule {acted} {stated} from {source} to {target} ({seen})",
        check="List them with `raftmon messages --where 'action = {action}'`.",
    ),
    Sign.HELD_PACKETS: Wording(
        effect="had packets {acted} on its link with {peer}",
        fact="the monitor {acted} packets from {source} to {target} ({seen})",
        check="List the messages with `raftmon messages --where 'action ~ packet'`.",
    ),
    Sign.NO_ROUTE: Wording(
        claim="{target} is unreachable, so its host is down or cut off",
        fact="{source} gets the ICMP error that {target} cannot be reached ({seen})",
        check="Check that the host of {target} is up. Run `ip route get {target_host}` and `ip neighbour show "
        "{target_host}` on {source}.",
    ),
    Sign.NO_PACKETS: Wording(
        fact="the capture has no packet of {member} in that time",
        remark="It may be cut off, or it and the capturing member may stand still.",
        check="Check `ip -s link` and the kernel's log on {member}, and its port on the switch.",
    ),
    Sign.UNHEARD: Wording(
        fact="no packet of {target} reaches {source}, which keeps running",
        check=advice.ROUTE,
    ),
    Sign.LEADER_REMOVED: Wording(
        effect="left the cluster without a leader",
        fact="{member} led until it was removed",
        check="If a leader hands over before its removal, the others need not wait for their election timeout.",
    ),
    Sign.STATES_OTHER_ADDRESS: Wording(
        claim="{member} has moved",
        fact="it states {stated} in its peer URL ({seen}), where nothing answers, but sends from another address",
        check=advice.PEER_URL,
        repair=advice.UPDATE_URL,
    ),
    Sign.OTHER_ADDRESS_DIALLED: Wording(
        claim="{former} has probably moved to {member}",
        fact="{member} keeps connections to {peer} (packet {packet}), but gets none from {peer}, which dials "
        "{former} in vain",
        check=advice.PEER_URL,
    ),
    Sign.DIALS_NOBODY: Wording(
        fact=_CALLS,
        remark="Either {member} cannot resolve the names in the peer URLs, or a firewall drops its connections.",
        check="Run `getent hosts NAME` on {member} with the names in `etcdctl member list`, and search its log for "
        '"dial tcp".',
    ),
    Sign.NOT_DIALLED: Wording(
        fact=_CALLS,
        remark="Either its peer URL has a wrong address or a name that {peer} cannot resolve, or a firewall drops "
        "these connections.",
        check="Look up the peer URL of {member} with `etcdctl member list`, and connect to it from {peer}.",
    ),
    Sign.ABSENT: Wording(
        fact=_ABSENCE,
        remark="Its host is down or cut off, it is not a member, or the address is wrong.",
        check="Check the address with `etcdctl member list`, and that the host is up. Capture with `-i any` and `or "
        "icmp or icmp6` to see the errors that its peers get.",
    ),
    Sign.PERHAPS_OUT_OF_SIGHT: Wording(fact=_ABSENCE),
    Sign.REFUSES_WHILE_RUNNING: Wording(
        fact=_REFUSAL + ", although {member} is running (packet {proof})",
        check=advice.FIREWALL,
    ),
    Sign.REFUSES_AFTER_EXIT: Wording(
        claim="{member} closed its connections (packet {proof}) and went down", fact=_REFUSAL, check=advice.DEAD
    ),
    Sign.SHUTS_DOWN: Wording(
        claim="{member} closed its port, and then its connections (packet {proof})", fact=_REFUSAL, check=advice.DEAD
    ),
    Sign.REFUSES_WITHOUT_EXIT: Wording(
        fact=_REFUSAL,
        remark="{member} did not close its connections, so a firewall is likelier than a dead process.",
        check="Check whether the server listens on {member} (`ss -ltn`), and the firewalls (`iptables -S`, `nft list "
        "ruleset`) of {member} and {peer}.",
    ),
    Sign.REFUSES_IN_SILENCE: Wording(
        claim="{member} sends nothing, so it is down, or a firewall rejects its traffic in both directions",
        fact=_REFUSAL,
        check=advice.DEAD,
    ),
    Sign.PORT_IGNORES: Wording(
        fact="connections from {source} to port {port} of {target} get no response ({seen}), although other "
        "connections between them work",
        check="Look for a firewall rule (`iptables -S`, `nft list ruleset`) that drops packets from {source} to this "
        "port.",
    ),
    Sign.DIALS_FAIL: Wording(
        claim="unknown", fact="connections from {source} to {target} fail ({seen})", check=advice.LOGS
    ),
    Sign.RESETS: Wording(
        fact="open connections between {source} and {target} are reset ({seen})",
        check='Search the logs of both for "connection reset by peer". Check firewalls, NAT and proxies between '
        "them, and their limits on connections.",
    ),
    Sign.CLUSTER_ID_ERROR: Wording(
        fact=_ERROR,
        check='Search the logs of both for "cluster ID mismatch". Find out which side has your data: the packets do '
        "not show that.",
        repair=advice.JOIN_THE_DATA,
    ),
    Sign.REMOVED_ERROR: Wording(
        fact=_ERROR,
        check="Look for {member} in `etcdctl member list`, and find out whether it is still wanted.",
        repair=advice.REJOIN,
    ),
    Sign.VERSION_ERROR: Wording(
        fact=_ERROR,
        check='Search the logs for "version compatibility": the line has the versions of both. They may differ by '
        "one minor version.",
    ),
    Sign.OTHER_ERROR: Wording(fact=_ERROR, check=advice.MEMBER_LISTS),
    Sign.SERVER_CERTIFICATE_REJECTED: Wording(
        claim="{peer} rejects the certificate of {member}",
        fact=_HANDSHAKES,
        remark="It is expired, of another authority, or for another name or address.",
        check=advice.CERTIFICATE,
    ),
    Sign.CLIENT_CERTIFICATE_REJECTED: Wording(
        claim="{peer} rejects the certificate of {member}",
        fact=_HANDSHAKES,
        remark="It is expired, of another authority, not meant for clients, or not for the address from which the "
        "connections arrive, as behind NAT.",
        check=advice.CERTIFICATE,
    ),
    Sign.BOTH_CERTIFICATES_REJECTED: Wording(
        claim="each rejects the other's certificate",
        fact=_HANDSHAKES,
        remark="They have different authorities, or both have expired.",
        check=advice.CERTIFICATE,
    ),
    Sign.ALL_CERTIFICATES_REJECTED: Wording(
        effect="had their certificates rejected",
        claim="the certificate of every member is rejected",
        fact=_HANDSHAKES,
        remark="Either all have expired, or {here} has another authority or a wrong clock.",
        check=advice.CERTIFICATE,
    ),
    Sign.HELLO_REJECTED: Wording(
        fact="{target} answers the first message of TLS from {source} with an alert ({seen})",
        remark="They have no version or cipher in common, or it cannot load its certificate.",
        check="Compare --tls-min-version, --tls-max-version and --cipher-suites of both, and search their logs for "
        '"rejected connection".',
    ),
    Sign.ANSWERS_IN_HTTP: Wording(
        claim="the schemes differ",
        fact="{source} speaks HTTPS to {target}, which answers in plain HTTP ({seen})",
        check=advice.SCHEMES,
    ),
    Sign.ANSWERS_IN_TLS: Wording(
        claim="the schemes differ",
        fact="{source} speaks plain HTTP to {target}, which answers in HTTPS ({seen})",
        check=advice.SCHEMES,
    ),
    Sign.HANGS_UP_IN_SILENCE: Wording(
        claim="{target} is down behind a proxy, or a published port, that still listens",
        fact="connections from {source} are accepted and closed at once, without a response ({seen}), and {target} "
        "sends nothing",
        check=advice.PROXY,
    ),
    Sign.HANGS_UP_ON_HTTP: Wording(
        fact=_HANG_UPS,
        remark="Either it expects HTTPS and gets plain HTTP, or a proxy in front of it cannot reach it.",
        check=advice.SCHEMES,
    ),
    Sign.HANGS_UP_WHILE_RUNNING: Wording(
        fact=_HANG_UPS, remark="A proxy in front of it may not reach it.", check=advice.PROXY
    ),
    Sign.HANGS_UP_AFTER_RESPONSE: Wording(
        fact="connections from {source} to {target} are accepted and closed at once ({seen})",
        remark="The certificates are accepted, and TLS hides the response: the cluster ID or the version differs, or "
        "one is not a member of the other's cluster.",
        check=advice.MEMBER_LISTS,
    ),
    Sign.NEVER_RESPONDS: Wording(
        effect="answered no new connection of {peer}",
        fact="the kernel of {member} accepts new connections from {source}, but its server answers none ({seen}), "
        "although its old ones work (packet {proof})",
        remark="It may have run out of file descriptors.",
        check='Search the log of {member} for "too many open files", and read the Recv-Q of its port in `ss -ltn`.',
    ),
    Sign.UNKNOWN_CALLER: Wording(
        effect="was not accepted as a member by {peer}",
        claim="{member} was removed, or belongs to another cluster",
        fact="{peer} answers the requests of {member} and closes the connection ({seen}), and never dials {member}",
        check=advice.MEMBER_LISTS,
    ),
    Sign.BLACKOUT_ONE_WAY: Wording(
        claim="all packets from {source} to {target} are lost, and the other direction works (packet {proof})",
        fact=_RETRANSMISSIONS,
        check=advice.ROUTE,
    ),
    Sign.BLACKOUT: Wording(
        claim="packets between {source} and {target} are lost", fact=_RETRANSMISSIONS, check=advice.ROUTE
    ),
    Sign.NOTHING_LEAVES: Wording(
        claim="packets of {source} reach the host of {target}, but none leaves it",
        fact=_RETRANSMISSIONS,
        check="Check the firewall and the routes of {target}.",
    ),
    Sign.PEER_UNHEARD: Wording(
        claim="no packet of {target} reaches {source}",
        fact=_RETRANSMISSIONS,
        remark="Either the host of {target} is down or cut off, or a firewall drops its traffic, or only the "
        "direction from {target} to {source} is lost.",
        check="Run `ping -c 3 {target_host}` on {source}. If {target} is up, capture there: if packets of {source} "
        "arrive, one direction is lost.",
    ),
    Sign.MOST_PEERS_UNHEARD: Wording(
        claim="{source} is probably cut off, by the network or a firewall, unless {peers} are down at the same time",
        fact="no packet of {target} arrives",
        check="Run `ping -c 3 {target_host}` on {source} and on another host. If it fails only on {source}, check "
        "the link, the routes and the firewall of {source}.",
    ),
    Sign.MOST_PEERS_REFUSE: Wording(
        claim="a firewall probably rejects the traffic of {source}, for {peers} refuse it at the same time",
        fact="port {port} of {target} refuses connections from {source} ({seen})",
        check=advice.FIREWALL,
    ),
    Sign.LOSS_ONE_WAY: Wording(
        claim="about {loss} of the packets from {source} to {target} are lost",
        fact="{source} has to retransmit ({seen})",
        check=advice.LOSS,
    ),
    Sign.LOSS: Wording(
        claim="about {loss} of the packets between {source} and {target} are lost",
        fact="{source} has to retransmit ({seen})",
        check=advice.LOSS,
    ),
    Sign.LOSS_OR_REORDERING: Wording(
        claim="packets between {source} and {target} are lost, or so late that others overtake them",
        fact="{source} retransmits about {loss} of its packets ({seen})",
        check=advice.LOSS,
    ),
    Sign.LARGE_GAPS: Wording(
        claim=_BLACK_HOLE,
        fact="large gaps in the stream are not filled ({seen}), while small packets arrive",
        check=advice.MTU,
    ),
    Sign.LARGE_RETRANSMISSIONS: Wording(
        claim=_BLACK_HOLE,
        fact="packets of {size} are retransmitted without success ({seen}), while smaller ones arrive",
        check=advice.MTU,
    ),
    Sign.SLOW_ONE_WAY: Wording(
        claim="the link from {source} to {target} is slow", fact=_ROUND_TRIP, check=advice.LATENCY
    ),
    Sign.SLOW_ROUND_TRIP: Wording(
        claim="the link between {source} and {target} is slow", fact=_ROUND_TRIP, check=advice.LATENCY
    ),
    Sign.STEADY_DISTANCE: Wording(
        fact="the round trip between {source} and {target} is a steady {delay}",
        remark="That is below a heartbeat interval of {usual}, and usual between zones or regions.",
    ),
    Sign.QUEUE: Wording(
        claim="the link from {source} to {target} is too narrow",
        fact="it carries about {rate}, and packets queue for {delay} ({seen})",
        check=advice.BANDWIDTH,
    ),
    Sign.POLICER: Wording(
        claim="the link from {source} to {target} is too narrow",
        fact="it carries a constant {rate}, and drops the rest ({seen})",
        check=advice.BANDWIDTH,
    ),
    Sign.SILENCE: Wording(
        claim="the process of {member} is paused or frozen",
        fact="{member} sends nothing, while its kernel acknowledges data ({seen})",
        check=advice.CPU,
    ),
    Sign.BRIEF_SILENCE: Wording(
        claim="the process of {member} is paused or frozen, or waits for its disk",
        fact="{member} sends nothing, although a message is due ({seen})",
        check=advice.DISK_AND_CPU,
    ),
    Sign.SILENCE_AFTER_EXIT: Wording(
        claim="{member} went down",
        fact="it closed its connections (packet {packet}), and then sent nothing",
        check=advice.DEAD,
    ),
    Sign.FOLLOWER_STOPS: Wording(
        effect="did not answer its leader",
        claim="the disk of {member} probably stalls",
        fact="its process keeps running (packet {proof}), but its Raft is silent from packet {packet} on",
        check=advice.DISK,
    ),
    Sign.LEADER_STOPS: Wording(
        claim="the disk of the leader {member} stalls",
        fact="its heartbeats stop at the write of an entry (packet {packet}), while its process keeps running "
        "(packet {proof})",
        check=advice.DISK,
    ),
    Sign.LATE_DELIVERIES: Wording(
        effect="waited for its link with {peer}",
        fact="messages between {source} and {target} are under way for {delay} ({seen})",
        check=advice.LATENCY,
    ),
    Sign.STRAY_WAITS: Wording(
        fact="{member} was late by up to {delay} ({seen})", remark="The longest wait was for {holdup}."
    ),
    Sign.STALLS_WITHOUT_DISK: Wording(
        effect="kept responding late",
        claim="the process of {member} is slow",
        fact=_STALLS,
        remark="It is also late with messages that wait for no disk.",
        check=advice.CPU,
    ),
    Sign.STALLS_AT_WRITES: Wording(
        effect="kept responding late",
        claim="the disk of {member} is slow",
        fact=_STALLS,
        remark="The stalls begin at writes, and messages that wait for no disk are in time.",
        check=advice.DISK,
    ),
    Sign.STALLS: Wording(
        effect="responded late",
        claim="the disk or the CPU of {member} is slow",
        fact=_STALLS,
        check=advice.DISK_AND_CPU,
    ),
    Sign.SNAPSHOT_UNACKNOWLEDGED: Wording(
        claim=_SNAPSHOT,
        fact="all {size} are sent ({seen}), but {member} does not acknowledge them",
        check=advice.SNAPSHOT,
    ),
    Sign.SNAPSHOT_INCOMPLETE: Wording(
        claim=_SNAPSHOT,
        fact="its transfer begins ({seen}), and stops{after_size}",
        check=advice.SNAPSHOT,
    ),
    Sign.REPEATED_UPLOADS: Wording(
        claim=_SNAPSHOT,
        fact="{source} begins one large transfer after another ({seen}), and only snapshots are sent that way",
        check=advice.SNAPSHOT,
    ),
    Sign.SNAPSHOT_FLOWS: Wording(fact="{source} sends {member} a snapshot, which keeps flowing"),
    Sign.CAMPAIGNS: Wording(
        claim="the election timer of {member} keeps expiring",
        fact="it asks for votes ({seen})",
        check=advice.HEARTBEATS,
    ),
    Sign.CAMPAIGNS_AGAINST_LEADER: Wording(
        claim="the election timer of {member} keeps expiring, although {peer} leads",
        fact="it asks for votes ({seen})",
        check=advice.HEARTBEATS,
    ),
    Sign.CAMPAIGNS_BETWEEN_HEARTBEATS: Wording(
        effect="had too short an election timeout",
        claim="the timers differ",
        fact="{peer} sends a heartbeat every {usual}, and {member} asks for votes between two of them ({seen})",
        check="Compare --heartbeat-interval and --election-timeout of all members: etcd logs both when it starts. "
        "The timeout should be ten times the interval.",
    ),
    Sign.RARE_HEARTBEATS: Wording(
        fact="the leader sends a heartbeat only every {usual}",
        remark="A member with the default election timeout of 1 s starts elections whenever nothing is written.",
    ),
    Sign.TRANSFER_LOST: Wording(
        claim=_TRANSFER,
        fact="{stated} is in packet {packet}, but {member} asked for votes and did not win",
        check=advice.TRANSFER,
    ),
    Sign.TRANSFER_IGNORED: Wording(
        claim=_TRANSFER,
        fact="{stated} is in packet {packet}, but no vote request of {member} followed",
        check=advice.TRANSFER,
    ),
    Sign.NO_LEADER: Wording(
        claim="unknown",
        fact="no follower answers a leader",
        check="Read the logs of all members, and compare their member lists.",
    ),
    Sign.NO_LEADER_HERE: Wording(
        claim="unknown", fact="{member} hears no leader, and no follower answers it", check=advice.LOGS
    ),
    Sign.LEARNER_BEHIND: Wording(
        claim="the learner {member} does not catch up",
        fact="it has not acknowledged committed entries, although the leader has sent to it since packet {packet}",
        check="Compare the write rate with the bandwidth and the disk of {member}.",
    ),
    Sign.ONLY_HEARTBEATS: Wording(
        claim="the leader has stopped replicating",
        fact="{source} sends {member} only heartbeats ({seen}), although {member} answers them and has not "
        "acknowledged committed entries",
        check="Read the log of {source}: it may wait for {member} to install a snapshot, or be backing off. "
        "hashicorp/raft also has such a deadlock: https://github.com/hashicorp/raft/issues/612",
    ),
    Sign.NO_MESSAGES: Wording(
        effect="did not answer {peer}",
        claim="unknown",
        fact="{member} sends {peer} neither heartbeats nor replies from packet {packet} on",
        check=advice.LOGS,
    ),
    Sign.LACKS_ENTRIES: Wording(
        claim="unknown",
        fact="{member} acknowledges committed entries late or never, from packet {packet} on",
        check=advice.LOGS,
    ),
}
