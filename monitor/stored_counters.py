"""The records of ``monitor.json``, which a live monitor's ``stats`` has too (docs/reference/formats.md).

The files of earlier releases lack some fields, and so does the file of a monitor that did not end properly.
"""

from __future__ import annotations

from enum import StrEnum
from typing import Any, NotRequired, TypedDict

COUNTERS_FILE = "monitor.json"


class RuleOwner(StrEnum):
    """Who added a rule. ``SETUP`` stands for ``--leader``, a topology's links, and other rules that need not act."""

    USER = "user"
    FAULT = "fault"
    SETUP = "setup"


class RuleCounts(TypedDict):
    """The counts of the rules with one name; see ``Tallies.stats``."""

    packets: int
    hits: int
    bytes: int
    errors: int
    scripted: NotRequired[bool]
    removed: NotRequired[bool]
    removed_ns: NotRequired[int]
    unable: NotRequired[dict[str, int]]
    changed: NotRequired[int]
    resized: NotRequired[int]
    first_error: NotRequired[str]


class RuleWindowRow(TypedDict):
    """A period in which a rule was active; see ``RuleEngine.windows``."""

    name: str
    rule: str
    start_ns: int
    stop_ns: int | None
    hits: int
    links: list[str]
    leaky: NotRequired[bool]
    hit_links: NotRequired[list[str]]
    hit_kinds: NotRequired[list[str]]
    mechanisms: NotRequired[list[str]]


class RuleHitsRow(TypedDict):
    """When a rule without a window acted; see ``RuleEngine.list_hit_spans``."""

    name: str
    rule: str | None
    first_ns: int
    last_ns: int
    hits: int
    start_ns: NotRequired[int]
    stop_ns: NotRequired[int | None]
    longest_delay_s: NotRequired[float]
    hit_links: NotRequired[list[str]]
    hit_kinds: NotRequired[list[str]]
    mechanisms: NotRequired[list[str]]


class NodeActRow(TypedDict):
    """A signal that a rule sent to a node; see ``NodeAct``."""

    node: str
    what: str
    rule: str
    packet_ns: int
    done_ns: int
    peers: NotRequired[str | None]


class RuleWork(StrEnum):
    """What takes a rule's time: its code, reading messages or their headers, a regular expression, or queueing."""

    CODE = "code"
    MESSAGES = "messages"
    HEADERS = "headers"
    PATTERN = "pattern"
    PACKETS = "packets"


class CostlyRule(TypedDict):
    """A rule that kept the monitor busy. ``call_ms`` is the mean time of its code, if that is the cause."""

    name: str
    work: RuleWork
    call_ms: NotRequired[float]


class Bottleneck(TypedDict):
    """The longest time in which the monitor limited the cluster, and its shares of work and of waits for a CPU."""

    seconds: float
    first_ns: int
    last_ns: int
    busy: float
    starved: float
    wait_ms: dict[str, float]
    rules: list[CostlyRule]


class LoadCounts(TypedDict):
    """The wait in the queue, and the share of the last and of the busiest second in which the loop worked."""

    wait_ms: dict[str, float]
    busy: float
    busy_most: float
    bottleneck: NotRequired[Bottleneck]
    starved_ns: NotRequired[list[tuple[int, int]]]


class StoredCounters(TypedDict, total=False):
    """All counters of a monitor. The last four exist only after its end."""

    # The queue loop (``MonitorCounters``).
    packets: int
    bytes: int
    judged: int
    dropped: int
    absorbed: int
    delayed: int
    copied: int
    modified: int
    injected: int
    inject_failed: int
    unknown_link: int
    malformed: int
    truncated: int
    queue_id_gaps: int
    passed: int
    clock_sets: int
    copies_lost: int
    copies_cut: int
    hold_overflow: int
    comments_cut: int
    connections_reset: int
    own_errors: int
    task_refused: int
    own_time_us: dict[str, float]
    hold_lateness_ms: dict[str, float]

    # The kernel's queue (``QueueCounters``).
    drop_source: str
    queue_length: int | None
    queue_length_most: int | None
    queue_kernel_dropped: int | None
    queue_user_dropped: int | None
    queue_dropped_ns: int | None
    load: LoadCounts
    whole_segments: bool
    socket_limit_bytes: int | None

    # The processes and the traffic.
    stalls_ms: dict[str, float]
    stalls_began_ns: dict[str, float]
    record: bool
    compiled: bool
    links: dict[str, int]
    library: str
    tls: bool
    tcp_congestion_control: str | None
    held: int
    held_most: int
    gap_waited: int
    gap_dropped: int
    recorder_lost_packets: int
    recorder_lost_bytes: int
    recorder_backlog_most_bytes: int
    recorder: dict[str, Any] | None

    # Rules, by name. ``rule_owners`` lists those that are not the user's.
    rules: dict[str, RuleCounts]
    rule_owners: dict[str, str]
    fault_links: dict[str, list[str]]
    message_rules: list[str]
    messages: dict[str, Any]
    node_acts: list[NodeActRow]
    rules_waiting: dict[str, str]
    rules_refused: dict[str, str]
    rules_given: dict[str, str]
    rules_optional: list[str]
    rules_unmet: dict[str, str]
    hooks_failed: dict[str, str]
    reloads_failed: list[str]
    rules_forgotten: int
    rules_spent: list[str]
    rules_hung: list[str]
    rule_warnings: list[str]
    paused: bool
    tasks_finished: int
    tasks_failed: int
    tasks_timed_out: int

    rule_windows: list[RuleWindowRow]
    rule_hits: list[RuleHitsRow]
    finished: bool
    disturbed: list[str]
