"""The record of ``monitor.json``. A live monitor's ``stats`` has the same fields (docs/reference/formats.md).

The monitor's parts count in plain integers, because they count on the packets' path. Only a reader pays for a record.
Every field of ``Counters`` has the value that means "nothing happened" as its default, so that a reader needs no
special case for a run without a monitor. Such a record is not ``finished``, and so proves nothing about the recording.
"""

from __future__ import annotations

from collections.abc import Mapping
from enum import StrEnum
from typing import Any

import msgspec
from msgspec import UNSET, Struct, UnsetType

from raftmon.setup.util.records import convert_intact_parts

COUNTERS_FILE = "monitor.json"
RESIZED_ADVICE = (
    "changed the length of TCP segments, which damages their stream: keep the length, or return rewrite(key=...) or "
    "rewrite(value=...) from message(view)"
)
"""What to tell the author of a rule whose counter ``resized`` is not 0."""


class RuleOwner(StrEnum):
    """Who added a rule. ``SETUP`` stands for ``--leader``, a topology's links, and other rules that need not act."""

    USER = "user"
    FAULT = "fault"
    SETUP = "setup"


class Percentiles(Struct, frozen=True):
    """The distribution of a time. The name of the field that holds it has the unit."""

    p50: float = 0.0
    p99: float = 0.0
    max: float = 0.0


class RuleCounts(Struct, frozen=True, omit_defaults=True):
    """The counts of the rules with one name; see ``Tallies.stats``."""

    packets: int
    hits: int
    bytes: int
    errors: int
    unable: dict[str, int] = {}
    changed: int = 0
    first_change_ns: int = 0
    resized: int = 0
    first_error: str = ""
    scripted: bool = False
    removed: bool = False
    removed_ns: int | None = None


class RuleWindowRow(Struct, frozen=True, omit_defaults=True):
    """A period in which a rule was active; see ``RuleEngine.windows``."""

    name: str
    rule: str
    start_ns: int
    stop_ns: int | None
    hits: int
    links: list[str]
    leaky: bool = False
    """Whether packets could bypass the rule, because it was paused or came after an ``accept``."""
    fault_id: str = ""
    """The fault that the rule carries out. Empty for other rules, and for that which silences a dead node's host."""
    delay_s: float | None = None
    hit_links: list[str] | None = None
    hit_kinds: list[str] = []
    mechanisms: list[str] | None = None


class RuleHitsRow(Struct, frozen=True, omit_defaults=True):
    """When a rule without a window acted; see ``RuleEngine.list_hit_spans``."""

    name: str
    rule: str | None
    first_ns: int
    last_ns: int
    hits: int
    start_ns: int
    stop_ns: int | None
    ends_with_hit: bool = False
    """It is not known when the rule was in force, so the two times above are those of its first and last hit."""
    fault_id: str = ""
    delay_s: float | None = None
    longest_delay_s: float | None = None
    hit_links: list[str] | None = None
    hit_kinds: list[str] = []
    mechanisms: list[str] | None = None


class NodeActRow(Struct, frozen=True):
    """A signal that a rule sent to a node; see ``NodeAct``."""

    node: str
    what: str
    rule: str
    packet_ns: int
    done_ns: int
    peers: str | None = None


class RuleWork(StrEnum):
    """What takes a rule's time: its code, reading messages or their headers, a regular expression, or queueing."""

    CODE = "code"
    MESSAGES = "messages"
    HEADERS = "headers"
    PATTERN = "pattern"
    PACKETS = "packets"


class CostlyRule(Struct, frozen=True, omit_defaults=True):
    """A rule that kept the monitor busy. ``call_ms`` is the mean time of its code, if that is the cause."""

    name: str
    work: RuleWork
    call_ms: float | None = None


class Bottleneck(Struct, frozen=True):
    """The longest time in which the monitor limited the cluster, and its shares of work and of waits for a CPU."""

    seconds: float
    first_ns: int
    last_ns: int
    busy: float
    starved: float
    wait_ms: Percentiles
    rules: list[CostlyRule]


class LoadCounts(Struct, frozen=True, omit_defaults=True):
    """The wait in the queue, and the share of the last and of the busiest second in which the loop worked."""

    wait_ms: Percentiles
    busy: float
    busy_most: float
    starved_ns: list[tuple[int, int]] = []
    """The latest periods in which the monitor was stalled, or packets waited for it although it was not busy."""
    bottleneck: Bottleneck | None = None


class MessageCounts(Struct, frozen=True):
    """What the rules on messages could read and deliver; see ``MessageRules.stats`` and its overrides."""

    undeliverable: int = 0
    edits_refused: int = 0
    """Edits that were left out, because too much of their stream was unacknowledged."""
    held: int = 0
    gathered: int = 0
    """Packets that waited for the rest of their message, and then passed."""
    gathered_in_vain: int = 0
    """Packets that waited likewise, and whose bytes the monitor then took over."""
    links: dict[str, dict[str, int]] = {}
    """The fields of each link's ``Reach``."""
    lateness_ms: Percentiles = Percentiles()
    observer_overruns: int = 0
    """How often the decoding of copies fell too far behind, and started again."""
    one_way: bool = True
    sent: int = 0
    failed: int = 0
    overrun: int = 0
    errors: list[str] = []
    codec_failures: int = 0
    codec_failure: str = ""


class RecorderCounts(Struct, frozen=True):
    """The recorder's last report; see ``Recorder.report``. Its counts are final only if it has ``finished``."""

    packets: int = 0
    bytes: int = 0
    lag_ms: Percentiles = Percentiles()
    heads_lag_ms: Percentiles = Percentiles()
    """How far the recorder lags in knowing the leader."""
    waiting_bytes: int = 0
    most_waiting_bytes: int = 0
    incomplete_bytes: int = 0
    errors: list[str] = []
    sinks: dict[str, dict[str, Any]] = {}
    finished: bool = False


class Counters(Struct, frozen=True):
    """All counters of a monitor. The record is false if it is empty, as for a run without a monitor."""

    # The queue loop (``MonitorCounters``).
    packets: int = 0
    bytes: int = 0
    judged: int = 0
    dropped: int = 0
    absorbed: int = 0
    """Acknowledgements of bytes that the monitor itself had sent."""
    delayed: int = 0
    copied: int = 0
    modified: int = 0
    injected: int = 0
    inject_failed: int = 0
    unknown_link: int = 0
    """Packets from unknown addresses."""
    malformed: int = 0
    truncated: int = 0
    """Packets that arrived truncated. Packet rules see zeros for the rest, and can only drop or delay them."""
    queue_id_gaps: int = 0
    passed: int = 0
    clock_sets: int = 0
    """How often the wall clock was stepped."""
    copies_lost: int = 0
    """Packets that the kernel forwarded, and whose copy for the monitor was lost."""
    copies_cut: int = 0
    hold_overflow: int = 0
    """Packets that were sent without their delay, because too many were already held."""
    comments_cut: int = 0
    """Packets with more actions on messages than their comment holds."""
    connections_reset: int = 0
    """Edited connections that an attached monitor reset when it ended."""
    own_errors: int = 0
    task_refused: int = 0
    own_time_us: Percentiles = Percentiles()
    hold_lateness_ms: Percentiles = Percentiles()

    # The kernel's queue (``QueueCounters``). None stands for a count that is not known.
    drop_source: str = ""
    """Where the counts come from. Without root it is ``socket``, and ``queue_kernel_dropped`` is None."""
    queue_length: int | None = None
    queue_length_most: int | None = None
    queue_kernel_dropped: int | None = None
    queue_user_dropped: int | None = None
    queue_dropped_ns: int | None = None
    """When the monitor last noticed a drop."""
    load: LoadCounts | None = None

    # The processes and the traffic.
    stalls_ms: dict[str, float] = {}
    stalls_began_ns: dict[str, int] = {}
    whole_segments: bool = False
    socket_limit_bytes: int | None = None
    """``net.core.rmem_max`` if it limited the monitor's sockets."""
    record: bool = False
    compiled: bool = False
    links: dict[str, int] = {}
    library: str = ""
    """The codec that was detected from the first bytes, if a TOML file names none."""
    tls: bool = False
    tcp_congestion_control: str | None = None
    held: int = 0
    held_most: int = 0
    gap_waited: int = 0
    """Segments that waited behind a lost one. ``gap_dropped`` counts those for which no room was left."""
    gap_dropped: int = 0
    recorder_lost_packets: int = 0
    recorder_lost_bytes: int = 0
    recorder_backlog_most_bytes: int = 0
    recorder: RecorderCounts | None = None

    # Rules, by name.
    rules: dict[str, RuleCounts] = {}
    rule_owners: dict[str, RuleOwner] = {}
    """The rules that are not the user's."""
    fault_links: dict[str, list[str]] = {}
    """The links on which each active rule of a fault has acted."""
    message_rules: list[str] | None = None
    """The rules that count messages instead of packets. None if that is not known."""
    messages: MessageCounts = msgspec.field(default_factory=MessageCounts)
    node_acts: list[NodeActRow] = []
    """Only the latest signals, and both ends of series of equal ones. ``events.jsonl`` has all."""
    rules_waiting: dict[str, str] = {}
    rules_refused: dict[str, str] = {}
    rules_given: dict[str, str] = {}
    """The line or file of each rule that the monitor was started with."""
    rules_optional: list[str] = []
    rules_unmet: dict[str, str] = {}
    hooks_failed: dict[str, str] = {}
    reloads_failed: list[str] = []
    rules_forgotten: int = 0
    """Removed rules that are too old to be kept in ``rules``."""
    rules_spent: list[str] = []
    rules_hung: list[str] = []
    rules_overtaken: list[str] = []
    """Those of ``rules_hung`` that packets could overtake meanwhile."""
    rule_warnings: list[str] = []
    paused: bool = False
    tasks_finished: int = 0
    tasks_failed: int = 0
    tasks_timed_out: int = 0

    # The answer to ``windows``, and what is known only at the end.
    rule_windows: list[RuleWindowRow] = []
    rule_hits: list[RuleHitsRow] = []
    rule_texts: dict[str, str] = {}
    finished: bool = False
    disturbed: list[str] = []

    damage: str | UnsetType = UNSET
    """Why the file, or a part of it, could not be read. A count of 0 then proves nothing."""

    def __bool__(self) -> bool:
        return self != _EMPTY

    @property
    def decoded(self) -> dict[str, Any]:
        """The decoder's final counters, which ``messages.sqlite`` has too. Empty until the recorder has finished."""
        return self.recorder.sinks.get("messages", {}) if self.recorder else {}

    @property
    def bottleneck(self) -> Bottleneck | None:
        """The time in which the monitor limited the cluster, or None if it never did."""
        return self.load.bottleneck if self.load else None

    def is_message_rule(self, name: str) -> bool:
        """Whether the rule with this name is known to count messages."""
        return name in (self.message_rules or ())


_EMPTY = Counters()


def parse_counters(content: Mapping[str, Any]) -> Counters:
    """Return the record for a monitor's ``stats``, or for the content of today's ``monitor.json``."""
    try:
        return msgspec.convert(content, Counters)
    except msgspec.ValidationError as error:
        return msgspec.structs.replace(convert_intact_parts(content, Counters, COUNTERS_FILE), damage=str(error))
