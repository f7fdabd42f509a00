"""The result of a detector: an observation. It cites packets, and is true whatever happened out of their sight."""

from __future__ import annotations

from dataclasses import KW_ONLY, dataclass
from enum import Enum, unique

from raftmon.driver.analysis.health.columns.series import Citation, Interval
from raftmon.driver.analysis.health.members.roster import Link
from raftmon.driver.analysis.health.observations.waits import Waits

_REFUSAL = "port {port} of {member} refuses connections from {peer} ({seen})"
_ABSENCE = "no packet is from or to {stated}, the address that --node gives for {member}"
_HANG_UPS = "connections from {source} to {target} are accepted and closed at once"
_HANDSHAKES = "TLS handshakes from {source} to {target} fail ({seen})"
_RETRANSMISSIONS = "{source} retransmits to {target} without an acknowledgement ({seen})"
_ROUND_TRIP = "TCP's round trip takes {delay}{instead} ({seen})"
_STALLS = "{member} stalls for {delay}, while its kernel acknowledges in time ({seen})"


@unique
class Sign(Enum):
    """A kind of observation. Its value states it, and names no cause. ``../words/fields.py`` fills in the braces."""

    # silences.py
    SILENCE_AFTER_EXIT = "{member} closed its connections (packet {packet}), and then sent nothing"
    REFUSES_AFTER_EXIT = "{member} closed its connections (packet {proof}), and " + _REFUSAL
    REFUSES_WITHOUT_EXIT = "{member} falls silent without closing a connection, and " + _REFUSAL
    REFUSES_IN_SILENCE = "{member} sends nothing, and " + _REFUSAL
    SILENCE = "{member} sends nothing, while its kernel acknowledges data ({seen})"
    NO_ROUTE = "{source} gets the ICMP error that {target} cannot be reached ({seen})"
    NOTHING_LEAVES = "no packet leaves the host of {target}, and " + _RETRANSMISSIONS
    PEER_UNHEARD = "no packet of {target_host} reaches {source}, and " + _RETRANSMISSIONS
    ALL_PEERS_UNHEARD = "no packet of any peer reaches {source}"
    NO_PACKETS = "the capture has no packet of {member} in that time"
    UNHEARD = "no packet of {target_host} reaches {source}, which keeps running"

    # statements.py
    LOGGED_DOWNTIME = "{member} had no process"
    LOGGED_CUT = "{source} drops its packets to {target}"
    LOGGED_PAUSE = "the process of {member} stands still"
    NOSPACE_ALARM = "the alarm NOSPACE is in the log ({seen})"
    CORRUPT_ALARM = "the alarm CORRUPT is in the log ({seen})"
    ALARM_SIZED_ENTRIES = "most encrypted entries have the size of the alarm NOSPACE ({seen})"
    CLOCK = "the time in the responses of {member} to probes is {delay} {stated} that of its peers ({seen})"
    HELD_MESSAGES = "a rule {acted} {stated} from {source} to {target} ({seen})"
    HELD_PACKETS = "the monitor {acted} packets from {source} to {target} ({seen})"  # step 4 measures them

    # membership.py
    OTHER_ADDRESS_DIALLED = "{member} keeps connections to {peer} (packet {packet}), which dials {former} in vain"
    DIALS_NO_PEER = "{source} accepts the connections of {target} (packet {packet}), but opens none"
    NOT_DIALLED = "{target} keeps connections to {source} (packet {packet}), but no peer dials {target}"
    ABSENT = _ABSENCE
    PERHAPS_OUT_OF_SIGHT = _ABSENCE + ", but {here} need not talk to it"
    REMOVED = "{member} was removed"
    NO_LONGER_DIALLED = "{member} is no longer dialled"
    LEADER_REMOVED = "{member} led until it was removed"

    # connections.py
    REFUSES_WHILE_RUNNING = _REFUSAL + ", although {member} is running (packet {proof})"
    SHUTS_DOWN = _REFUSAL + ", and then {member} closes its connections (packet {proof})"
    PORT_IGNORES = "connections from {source} to port {port} of {target} get no response ({seen}), while others work"
    DIALS_FAIL = "connections from {source} to {target} fail ({seen})"
    RESETS = "open connections between {source} and {target} are reset ({seen})"
    CLUSTER_ID_ERROR = '{target} rejects the cluster ID of {source} with "{stated}" ({seen})'
    REMOVED_ERROR = '{target} rejects the member {source} with "{stated}" ({seen})'
    VERSION_ERROR = '{target} rejects the version of {source} with "{stated}" ({seen})'
    OTHER_ERROR = '{target} rejects the requests of {source} with "{stated}" ({seen})'

    # handshakes.py
    SERVER_CERTIFICATE_REJECTED = _HANDSHAKES + " after the certificate of the server"
    CLIENT_CERTIFICATE_REJECTED = _HANDSHAKES + " after the certificate of the client"
    MUTUAL_CERTIFICATE_REJECTION = _HANDSHAKES + ", and each end gives up after the other's certificate"
    HELLO_REJECTED = "{target} answers the first message of TLS from {source} with an alert ({seen})"
    ANSWERS_IN_HTTP = "{source} speaks HTTPS to {target}, which answers in plain HTTP ({seen})"
    ANSWERS_IN_TLS = "{source} speaks plain HTTP to {target}, which answers in HTTPS ({seen})"
    HANGS_UP_IN_SILENCE = _HANG_UPS + ", without a response ({seen}), and {target} sends nothing"
    HANGS_UP_ON_HTTP = "plain " + _HANG_UPS + ", without a response ({seen}), although {target} runs (packet {proof})"
    HANGS_UP_WHILE_RUNNING = _HANG_UPS + ", without a response ({seen}), although {target} runs (packet {proof})"
    HANGS_UP_AFTER_RESPONSE = _HANG_UPS + ", after one encrypted response ({seen})"
    NEVER_RESPONDS = "{member} answers no new connection of {source} ({seen}), although old ones work (packet {proof})"
    UNKNOWN_CALLER = "{peer} answers {member} and closes the connection ({seen}), and never dials {member}"

    # losses.py
    BLACKOUT_ONE_WAY = _RETRANSMISSIONS + ", while the other direction works (packet {proof})"
    BLACKOUT = _RETRANSMISSIONS
    LOSS_ONE_WAY = "{source} retransmits about {loss} of its packets to {target} ({seen}), and {target} far fewer"
    LOSS = "{source} retransmits about {loss} of its packets to {target} ({seen})"
    LOSS_OR_REORDERING = "{source} retransmits about {loss} of its packets to {target} ({seen}), and some are overtaken"
    LARGE_GAPS = "large gaps in the stream are not filled ({seen}), while small packets arrive"
    LARGE_RETRANSMISSIONS = "packets of {size} are retransmitted without success ({seen}), while smaller ones arrive"

    # latency.py
    SLOW_ONE_WAY = _ROUND_TRIP + ", mostly on the way from {source} to {target}"
    SLOW_ROUND_TRIP = _ROUND_TRIP
    STEADY_DISTANCE = "the round trip between {source} and {target} is a steady {delay}, below the heartbeat interval"
    QUEUE = "the link carries about {rate}, and packets queue for {delay} ({seen})"
    POLICER = "the link carries a constant {rate}, and drops the rest ({seen})"

    # lateness.py
    BRIEF_SILENCE = "{member} sends nothing, although a message is due ({seen})"
    FOLLOWER_STOPS = "the process of {member} runs (packet {proof}), but its Raft is silent from packet {packet} on"
    LEADER_STOPS = "{member} runs (packet {proof}), but its heartbeats stop at the write of an entry (packet {packet})"
    COMMITS_STOP = "a majority has acknowledged entries, but the commit index stands still for {delay} ({seen})"
    STALLS_WITHOUT_DISK = _STALLS + ", also with messages that wait for no disk"
    STALLS_AT_WRITES = _STALLS + ", and the stalls begin at writes"
    STALLS = _STALLS
    LATE_DELIVERIES = "messages between {source} and {target} are under way for {delay} ({seen})"
    STRAY_WAITS = "{member} was late by up to {delay} ({seen}), perhaps for {holdup}"

    # elections.py
    CAMPAIGNS = "{member} asks for votes ({seen})"
    CAMPAIGNS_AGAINST_LEADER = "{member} asks for votes ({seen}), although {peer} leads"
    CAMPAIGNS_BETWEEN_HEARTBEATS = "{peer} sends a heartbeat every {usual}, and {member} campaigns in between ({seen})"
    TRANSFER_LOST = "{stated} is in packet {packet}, but {member} asked for votes and did not win"
    TRANSFER_IGNORED = "{stated} is in packet {packet}, but no vote request of {member} followed"
    NO_LEADER = "no follower answers a leader"
    NO_LEADER_HERE = "{member} hears no leader, and no follower answers it"

    # lag.py
    LEARNER_BEHIND = "{member} lacks committed entries, although the leader has sent to it since packet {packet}"
    ONLY_HEARTBEATS = "{source} sends only heartbeats ({seen}), although {member} answers and lacks committed entries"
    NO_MESSAGES = "{member} sends {peer} neither heartbeats nor replies from packet {packet} on"
    LACKS_ENTRIES = "{member} acknowledges committed entries late or never, from packet {packet} on"
    SNAPSHOT_UNACKNOWLEDGED = "all {size} are sent ({seen}), but {member} does not acknowledge them"
    SNAPSHOT_INCOMPLETE = "its transfer begins ({seen}), and stops{after_size}"
    REPEATED_UPLOADS = "{source} begins one large transfer after another ({seen})"
    SNAPSHOT_FLOWS = "{source} sends {member} a snapshot, which keeps flowing"


SILENCES = {
    Sign.SILENCE_AFTER_EXIT: "it closed its connections",
    Sign.REFUSES_AFTER_EXIT: "it closed its connections, and its port refused new ones",
    Sign.REFUSES_WITHOUT_EXIT: "it closed no connection, and its port refused new ones",
    Sign.REFUSES_IN_SILENCE: "its port refused connections",
    Sign.SILENCE: "its kernel acknowledged data",
    Sign.NO_ROUTE: "ICMP reported no route to it",
    Sign.NOTHING_LEAVES: "it acknowledged nothing, and closed no connection",
    Sign.PEER_UNHEARD: "it acknowledged nothing, and closed no connection",
    Sign.NO_PACKETS: "no packet of its host was seen",
    Sign.UNHEARD: "no packet of its host was seen",
}
"""The signs of a member that wrote nothing, and what its host did meanwhile."""
EXITS = (Sign.SILENCE_AFTER_EXIT, Sign.REFUSES_AFTER_EXIT, Sign.SHUTS_DOWN)


@dataclass(frozen=True, slots=True, eq=False)
class Observation:
    """Something that was seen of a member or a link. With only a ``link``, step 4 decides which end to name."""

    sign: Sign
    period: Interval
    evidence: Citation | None = None
    _: KW_ONLY

    # Where
    member: str = ""
    link: Link | None = None
    is_directed: bool = True  # whether the direction of ``link`` is known
    others: tuple[str, ...] = ()  # further members of which it was seen
    peers: tuple[str, ...] = ()  # members that are involved, such as the leader
    witness: str = ""  # another member, whose own problem would distort the measurement
    former_name: str = ""  # under which a member that has moved is still dialled

    # Its size. An injection that is much smaller does not explain it.
    delay_s: float = 0.0  # the median, if something is late again and again
    usual_s: float = 0.0  # what that is compared with
    loss: float = 0.0  # the share of the link's packets
    size_bytes: int = 0
    bytes_per_s: float = 0.0

    # Further evidence
    waits: Waits | None = None  # of which it consists
    proof: int = 0  # a packet that rules out a cause
    port: int = 0
    stated: str = ""  # what a server, a rule or the user stated, such as an error or the kind of a message
    action: str = ""  # of a rule

    @property
    def is_logged(self) -> bool:
        """Whether the period is exact, because it is from a run's log."""
        return self.sign in (Sign.LOGGED_DOWNTIME, Sign.LOGGED_PAUSE)

    @property
    def ends(self) -> set[str]:
        """The members that have it, and the ends of its link."""
        return {self.member, *self.others, *(self.link or ())} - {""}
