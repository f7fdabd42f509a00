"""The table of built-in faults, with parsers of their options.

To add a fault, write its class, and a row in ``FAULTS``. A parser gets the names of the fault and the option, and the
text. It raises InputError if the text is invalid.
"""

from __future__ import annotations

from collections.abc import Callable
from enum import StrEnum
from functools import partial
from typing import Any

from raftmon.adapters.hooks import CRASH, DAMAGE, POWER_CUT, UNCLEAR
from raftmon.driver.quantities import duration_s
from raftmon.driver.run.faults.base import ROLES, SELECTORS, Fault, FaultKind, FaultOption
from raftmon.driver.run.faults.clients import IsolateClients, KillClients, PauseClients, RestartClients
from raftmon.driver.run.faults.clocks import CLOCKS, ClockFault
from raftmon.driver.run.faults.disks import BriefPowerCut, DiskFault, bit_flip, power_cut, wal_damage
from raftmon.driver.run.faults.links import BadLinks, Cut, Halves, Intermittent, Jam, MessageFault, Partition
from raftmon.driver.run.faults.membership import JoinAsLearners, MemberFault
from raftmon.driver.run.faults.nodes import DutyCycle, KillFault, KillN, PauseFault, Restart, StopFault, Throttle
from raftmon.driver.run.faults.versions import ApiFault, EnableDowngrade, RollingDowngrade, RollingUpgrade, Upgrade
from raftmon.setup.disks.disk import OPERATIONS, DiskBehaviour
from raftmon.setup.disks.pages import CutShare, Disk, Loss
from raftmon.setup.errors import InputError
from raftmon.setup.util.mechanisms import check_peers

_SHORTEST_INTERVAL_S = 0.05
_MAX_DIGITS = 30


def seconds(name: str, option: str, text: str) -> float:
    """Parse a duration such as ``500ms``, and return it in seconds. Raises InputError."""
    return duration_s(text, f"--fault {name}({option}=)")


def _parse_every(name: str, text: str) -> float:
    if (every_s := seconds(name, "every", text)) < _SHORTEST_INTERVAL_S:
        raise InputError(f"--fault {name}: every={text} is too often: give 50ms or more")
    return every_s


def whole(name: str, option: str, text: str) -> int:
    """Parse a non-negative integer. Raises InputError."""
    if not text.isdecimal():
        raise InputError(f"--fault {name}: {option}={text} is not a whole number")
    if len(text) > _MAX_DIGITS:
        raise InputError(f"--fault {name}: {option} has {len(text):,} digits: give a smaller number")
    return int(text)


def whole_if_given(name: str, option: str, text: str) -> int | None:
    """Parse a non-negative integer, or return None for an empty text. Raises InputError."""
    return whole(name, option, text) if text else None


def chance(name: str, option: str, text: str) -> float:
    """Parse a probability such as ``0.1`` or ``10%``, and return a number from 0 to 1. Raises InputError."""
    try:
        number = float(text.removesuffix("%")) / (100 if text.endswith("%") else 1)
    except ValueError:
        number = -1.0  # refused below
    if not 0 <= number <= 1:
        raise InputError(f"--fault {name}: {option}={text} is not a probability: give 0 to 1, or a percentage")
    return number


def part(name: str, option: str, text: str) -> float:
    """Parse a share from 1% to below 100%, and return it as a number. Raises InputError."""
    if not 0.01 <= (share := chance(name, option, text)) < 1:
        raise InputError(f"--fault {name}: {option}={text}: give 1% to 99%")
    return share


def _choose_from(choices: type[StrEnum]) -> Callable[[str, str, str], StrEnum]:
    def parse(name: str, option: str, text: str) -> StrEnum:
        if text not in list(choices):
            raise InputError(f"--fault {name}: {option}={text} is unknown (available: {', '.join(choices)})")
        return choices(text)

    return parse


def _parse_is_silence(name: str, _option: str, text: str) -> bool | None:
    return check_peers(f"--fault {name}", text) == "silence" if text else None


def _parse_disk_calls(name: str, text: str) -> tuple[str, ...]:
    calls = tuple(part.strip() for part in text.replace("+", ",").split(","))
    for call in calls:
        if call not in OPERATIONS:
            raise InputError(f"--fault {name}: a disk has no call {call!r} (available: {', '.join(OPERATIONS)})")
    return calls


HOW = {"how": FaultOption("drop", "drop (silence), reject (resets) or drop-at-sender (its own firewall)")}
PEERS = {
    "peers": FaultOption(
        "", "resets (kill -9) or silence (a host fails); default: resets, or as --peers says", parse=_parse_is_silence
    )
}
HOST = {"host": FaultOption("one", "the client host: one, all, holder or its name")}
WHERE = FaultOption("all", "nodes whose links are affected", "nodes")
NODE = {"node": FaultOption("follower", "the affected node", "node")}
DISK = {"node": FaultOption("one", "nodes whose disks are affected", "nodes")}
CLOCK_NODE = {"node": FaultOption("one", "nodes whose clocks are affected", "nodes")}
WHICH_CLOCK = FaultOption("wall", "wall, monotonic or both")
BYTES = FaultOption(
    "", "bytes at the end of the log (default: 256 to truncate, one bit of the last 4096 to flip)", parse=whole_if_given
)
_EVERY = {"every": FaultOption("", "repeat it after this time until the fault ends")}

_VERBS: dict[str, tuple[Callable[..., Fault], str]] = {
    "kill": (KillFault, "SIGKILL, restarted when the fault ends:"),
    "stop": (StopFault, "SIGTERM, restarted when the fault ends:"),
    "pause": (PauseFault, "SIGSTOP, SIGCONT when the fault ends:"),
    "restart": (Restart, "SIGKILL and immediate restart:"),
}
_RANDOM_NODE_FAULTS = ("kill-leader", "kill-one", "pause-leader", "pause-one", "restart-one")


def on_node(fault: Callable[[str, str], Fault], selector: str) -> Callable[..., Fault]:
    """Return a function that creates the fault for the nodes of this selector."""
    return lambda name: fault(name, selector)


def _kill_factory(fault: Callable[..., Fault], selector: str) -> Callable[..., Fault]:
    return lambda name, peers=None: fault(name, selector, host=peers)


def node_kinds(names: tuple[str, ...]) -> dict[str, FaultKind]:
    """Return the faults such as ``kill-leader`` and ``pause-n2``: each verb with each selector and node name."""
    kinds = {}
    for selector in (*SELECTORS, *names):
        needs_leader = selector in ROLES
        for verb, (fault, summary) in _VERBS.items():
            name = f"{verb}-{selector}"
            kills = verb in ("kill", "restart")
            kinds[name] = FaultKind(
                _kill_factory(fault, selector) if kills else on_node(fault, selector),
                f"{summary} {selector}",
                PEERS if kills else {},
                random=name in _RANDOM_NODE_FAULTS,
                leader=needs_leader,
                hard="" if verb == "pause" else CRASH,
            )
        kinds[f"defragment-{selector}"] = FaultKind(
            _api_fault_factory("defragment", selector),
            f"defragments the database: {selector}",
            _EVERY,
            leader=needs_leader,
        )
    return kinds


def on_member(fault: Callable[[str, str], Fault], summary: str) -> FaultKind:
    """Return the row of a fault that changes one member through the leader."""
    return FaultKind(fault, summary, NODE, least_nodes=2, leader=True)


def _api_fault_factory(operation: str, selector: str = "leader") -> Callable[..., Fault]:
    def make(name: str, node: str = selector, every: str = "") -> Fault:
        return ApiFault(name, operation, node, _parse_every(name, every) if every else None)

    return make


def _move_leader(name: str, to: str, every: str) -> Fault:
    if to == "leader":
        raise InputError(f"--fault {name}: to=leader moves nothing: use follower or a node's name")
    return _api_fault_factory("move-leader")(name, to, every)


def api_kind(operation: str, summary: str, node: str | None, selects: str = "node") -> FaultKind:
    """Declare a fault that calls an operation of the system's own API.

    ``node`` is the default of its option ``node``. If that is None, there is no such option, and the leader is asked.
    """
    node_option = {} if node is None else {"node": FaultOption(node, "the node that gets the request", selects)}
    return FaultKind(_api_fault_factory(operation), summary, {**node_option, **_EVERY}, leader=node is None)


def partition(summary: str, *, least_nodes: int = 2, **properties: Any) -> FaultKind:
    """Return the row of a partition from ``PARTITIONS``. ``properties`` are further fields of FaultKind."""
    return FaultKind(Partition, summary, HOW, least_nodes=least_nodes, **properties)


def intermittent(summary: str) -> FaultKind:
    """Declare a partition that comes and goes. ``mtbf`` is the mean time between failures."""
    help = "how long the cut lasts, and the pause before the next; `run` and `sweep` take --mtbf (5 s) as the default"
    options = {"mtbf": FaultOption("1s", help, parse=seconds), **HOW}
    return FaultKind(
        lambda name, mtbf, how: Intermittent(name, mtbf, how), summary, options, least_nodes=2, leader=True
    )


def links(summary: str, action: str, *, where: FaultOption = WHERE, random: bool = False, **options: str) -> FaultKind:
    """Declare a fault that adds a rule to links.

    ``action`` is the rule's action, with the names of options in braces: ``"loss {loss}"``. Each option is given with
    its default and its help: ``loss="10%: the share"``.
    """
    known = {}
    for option, text in options.items():
        default, _, help_text = text.partition(": ")
        known[option] = FaultOption(default, help_text)

    return FaultKind(
        lambda name, where, **values: BadLinks(name, action.format(**values), where),
        summary,
        {**known, "where": where},
        random=random,
        least_nodes=2,
    )


def messages(action: str, summary: str) -> FaultKind:
    """Declare a fault that applies ``action`` (hold or drop) to one kind of Raft message."""
    return FaultKind(
        lambda name, kind, where: MessageFault(name, action, kind, where),
        summary,
        {"kind": FaultOption("MsgAppResp", "the kind, by etcd's name or the Raft paper's"), "where": WHERE},
        least_nodes=2,
        messages=action,
    )


def slow_disk(name: str, node: str, delay: str, jitter: str, calls: str) -> Fault:
    """Return a fault that slows down disk calls, or stalls them until it is healed."""
    if delay == "forever":
        return DiskFault(
            name, node, DiskBehaviour(stall=_parse_disk_calls(name, calls)), f"{calls} hang until the heal"
        )
    delay_ms = seconds(name, "delay", delay) * 1000
    jitter_ms = seconds(name, "jitter", jitter) * 1000
    slowed: dict[str, Any] = {f"{call}_ms": delay_ms for call in _parse_disk_calls(name, calls)}
    behaviour = DiskBehaviour(jitter_ms=jitter_ms, **slowed)
    return DiskFault(name, node, behaviour, f"{calls} take {delay} longer")


def disk_error(name: str, node: str, calls: str, count: int, **options: str) -> Fault:
    """Return a fault that lets disk calls fail with the probability ``chance``."""
    share = options["chance"]
    failing = DiskBehaviour(
        fail=_parse_disk_calls(name, calls), fail_chance=chance(name, "chance", share), fail_count=count
    )
    return DiskFault(name, node, failing, f"{calls} fail ({share})")


def _parse_offset_s(name: str, by: str) -> float:
    sign = -1 if by.startswith("-") else 1
    return sign * seconds(name, "by", by.lstrip("+-"))


def _check_clock(name: str, clock: str, forward: bool) -> str:
    if clock not in CLOCKS:
        raise InputError(f"--fault {name}: clock={clock} is not a clock (available: {', '.join(CLOCKS)})")
    if clock != "wall" and not forward:
        raise InputError(f"--fault {name}: a monotonic clock never goes back: give clock=wall, or a time forward")
    return clock


def clock_jump(name: str, node: str, by: str, clock: str) -> Fault:
    """Return a fault that shifts clocks by a fixed time."""
    offset_s = _parse_offset_s(name, by)
    return ClockFault(name, node, lambda _s: offset_s, f"{offset_s:+g} s", _check_clock(name, clock, offset_s >= 0))


def clock_drift(name: str, node: str, rate: str, clock: str) -> Fault:
    """Return a fault that makes clocks run faster or slower."""
    sign = -1 if rate.startswith("-") else 1
    share = sign * chance(name, "rate", rate.lstrip("+-"))
    words = f"{share:+.3%} of the time that goes by"
    return ClockFault(name, node, lambda _s: 0.0, words, _check_clock(name, clock, forward=share >= 0), rate=share)


def clock_strobe(name: str, node: str, by: str, every: str) -> Fault:
    """Return a fault that makes clocks jump back and forth."""
    offset_s = _parse_offset_s(name, by)
    every_s = _parse_every(name, every)
    words = f"back and forth by {offset_s:+g} s every {every}"

    def offset_at(elapsed_s: float) -> float:
        is_even_period = int(elapsed_s / every_s) % 2 == 0
        return offset_s if is_even_period else 0.0

    return ClockFault(name, node, offset_at, words)


def stutter(name: str, node: str, least: str, most: str, pause: str) -> Fault:
    """Return a fault that stops nodes for between ``least`` and ``most``, with a mean gap of ``pause``."""
    least_s = seconds(name, "least", least)
    most_s = seconds(name, "most", most)
    pause_s = seconds(name, "pause", pause)
    if not 0 < least_s <= most_s or not pause_s > 0:
        raise InputError(f"--fault {name}: give least above 0, most at least as long, and pause above 0")
    return DutyCycle(
        name,
        node,
        off_s=lambda random: random.uniform(least_s, most_s),
        on_s=lambda random: random.expovariate(1 / pause_s),
        words=f"paused for {least} to {most}, about every {pause}",
    )


FAULTS: dict[str, FaultKind] = {
    "mute": partition("drops all packets from the leader, so TCP soon stalls the messages to it too", leader=True),
    "deaf": partition("drops all packets to the leader, so TCP soon stalls its own messages too", leader=True),
    "star": partition("every node reaches only the leader", least_nodes=3, leader=True),
    "chain": partition(
        "every node reaches only its neighbors in a chain; the leader is at one end", least_nodes=3, leader=True
    ),
    "cut": FaultKind(
        Cut,
        "cuts the links that are named; `leader` and `follower` are chosen when it starts",
        {"links": FaultOption("n1<->n2", "n1->n2 one way, leader<->n2 both ways, with + between several"), **HOW},
        least_nodes=1,
    ),
    "jam": FaultKind(
        Jam, "queues every packet and delivers all of them when the fault ends", {"where": WHERE}, least_nodes=2
    ),
    "hold-messages": messages("hold", "holds one kind of Raft message and delivers it when the fault ends"),
    "lose-messages": messages("drop", "loses one kind of Raft message; all others pass"),
    "throttle": FaultKind(
        Throttle,
        "lets a node run only a share of the time (control group, else SIGSTOP and SIGCONT ten times a second)",
        {
            "node": FaultOption("one", "the nodes", "nodes"),
            "share": FaultOption("20%", "of the CPU time", parse=part),
            "by": FaultOption("auto", "cgroup (a quota; where one can be made), signals, or auto"),
        },
    ),
    "stutter": FaultKind(
        stutter,
        "pauses a node at random times for random lengths",
        {
            "node": FaultOption("one", "the nodes", "nodes"),
            "least": FaultOption("10ms", "the shortest pause"),
            "most": FaultOption("500ms", "the longest pause"),
            "pause": FaultOption("500ms", "mean time between pauses"),
        },
    ),
    "clock-jump": FaultKind(
        clock_jump,
        "sets a node's clock forward or back, and restores it when the fault ends",
        {**CLOCK_NODE, "by": FaultOption("1h", "the offset; negative sets it back"), "clock": WHICH_CLOCK},
        hard=UNCLEAR,
    ),
    "clock-shift": FaultKind(
        clock_jump,
        "shifts a node's clock a little, for the whole run",
        {**CLOCK_NODE, "by": FaultOption("500ms", "the offset; negative sets it back"), "clock": WHICH_CLOCK},
        window=(0.0, 1.0),
        hard=UNCLEAR,
    ),
    "clock-drift": FaultKind(
        clock_drift,
        "lets a node's clock run faster or slower",
        {**CLOCK_NODE, "rate": FaultOption("10%", "how much faster; negative is slower"), "clock": WHICH_CLOCK},
        hard=UNCLEAR,
    ),
    "clock-strobe": FaultKind(
        clock_strobe,
        "sets a node's wall clock back and forth",
        {
            **CLOCK_NODE,
            "by": FaultOption("5s", "the offset; negative sets it back"),
            "every": FaultOption("200ms", "time between changes"),
        },
        hard=UNCLEAR,
    ),
    "pause-client": FaultKind(
        lambda name, host: PauseClients(name, host),
        "SIGSTOP of the clients, SIGCONT when the fault ends",
        HOST,
    ),
    "kill-client": FaultKind(KillClients, "SIGKILL of your application, restarted when the fault ends", HOST),
    "restart-client": FaultKind(RestartClients, "SIGKILL and immediate restart of your application", HOST),
    "isolate-client": FaultKind(
        IsolateClients,
        "cuts a client host off from all nodes",
        {**HOST, **HOW, "scope": FaultOption("nodes", "nodes, or all to cut it from the other client hosts too")},
    ),
    "upgrade": FaultKind(
        Upgrade,
        "stops a node and starts another server version on the same data; not undone",
        {"node": FaultOption("one", "the node", "node"), "to": FaultOption("", "the server: etcd@3.5.30", "server")},
        hard=UNCLEAR,
    ),
    "rolling-upgrade": FaultKind(
        RollingUpgrade,
        "rolling upgrade: waits for each node to serve again, and upgrades the leader last",
        {"to": FaultOption("", "the server: etcd@3.5.30", "server")},
        window=(0.2, 0.9),
        hard=UNCLEAR,
    ),
    "downgrade": FaultKind(
        EnableDowngrade,
        "allows a downgrade through the API, so that older servers can take over; cancelled when the fault ends",
        {"to": FaultOption("", "the previous release line: 3.6")},
        hard=UNCLEAR,
    ),
    "rolling-downgrade": FaultKind(
        RollingDowngrade,
        "allows a downgrade, waits until the nodes' data are ready, and puts an older version there, node after node",
        {"to": FaultOption("", "the server: etcd@3.6.17", "server")},
        window=(0.2, 0.9),
        hard=UNCLEAR,
    ),
    "compact": api_kind("compact", "compacts old revisions through the API", "leader"),
    "defragment": api_kind("defragment", "defragments a node's database through the API", "leader", "nodes"),
    "enable-authentication": api_kind("enable-authentication", "enables authentication through the API", None),
    "move-leader": FaultKind(
        _move_leader,
        "asks the leader to hand its leadership to another node",
        {"to": FaultOption("follower", "the new leader", "node"), **_EVERY},
        leader=True,
        least_nodes=2,
    ),
    "snapshot": api_kind("snapshot", "saves a snapshot of a node's store through the API", "one"),
    "full-partition": partition("isolates the leader from all other nodes", random=True, leader=True),
    "full-partition-one": partition("isolates one node from all others"),
    "partial-partition": partition(
        "cuts the leader off from one follower; both still reach the rest", random=True, leader=True
    ),
    "halves": FaultKind(
        Halves,
        "splits the cluster into two halves",
        {**HOW, "leader": FaultOption("any", "the leader's half: any, minority or majority")},
        random=True,
        least_nodes=2,
    ),
    "majority-ring": partition("every node reaches a majority, and each node's majority is different", least_nodes=4),
    "bridge": partition("two halves, connected by one node", least_nodes=3),
    "one-way": partition("the same as `mute`", random=True, leader=True),
    "client-from-node": partition("cuts the clients off from one node", least_nodes=1, client_traffic=True),
    "slow-links": links(
        "delays packets on every link",
        "delay {delay} ±{jitter}",
        random=True,
        delay="100ms: delay",
        jitter="10ms: jitter: ± this much",
    ),
    "lossy-links": links("drops packets at random on every link", "loss {loss}", random=True, loss="10%: the share"),
    "duplicated-packets": links("duplicates packets on every link", "duplicate {share}", share="10%: the share"),
    "reordered-packets": links(
        "reorders packets on every link",
        "reorder {time} {share}",
        share="10%: the share of packets held back",
        time="20ms: how long they are held",
    ),
    "rate-limit": links("limits the bandwidth of every link", "rate {rate}", rate="512kbit: bits a second"),
    "leader": FaultKind(
        _kill_factory(KillFault, "leader"),
        "reckon's: SIGKILL of the leader half-way through the run, never restarted",
        PEERS,
        window=(0.5, 1.0),
        leader=True,
        hard=CRASH,
    ),
    "leader-recovery": FaultKind(
        _kill_factory(KillFault, "leader"),
        "reckon's: SIGKILL of the leader, restarted after a third of the run",
        PEERS,
        leader=True,
        hard=CRASH,
    ),
    "kill-n": FaultKind(
        lambda name, n, peers: KillN(name, n, host=peers),
        "SIGKILL of the first n nodes for the whole run",
        {"n": FaultOption("1", "number of nodes", parse=whole), **PEERS},
        window=(0.0, 1.0),
        hard=CRASH,
    ),
    "intermittent-partial": intermittent("link between the leader and one follower, cut and healed every mtbf"),
    "intermittent-full": intermittent("one follower, isolated and healed every mtbf"),
    "member-add": FaultKind(
        lambda name: MemberFault(name, leaves=False, joins=True),
        "adds a member, removed when the fault ends",
        spares=1,
        leader=True,
    ),
    "member-remove": on_member(MemberFault, "removes a member, added again (empty) when the fault ends"),
    "member-replace": on_member(partial(MemberFault, joins=True), "replaces a member by an empty one"),
    "join-as-learners": FaultKind(
        JoinAsLearners,
        "replaces every follower by an empty member that joins as a learner and is promoted",
        least_nodes=2,
        window=(0.1, 0.7),
        leader=True,
        hard=DAMAGE,
    ),
    "wal-truncate": FaultKind(
        wal_damage, "SIGKILL, truncate the write-ahead log, restart", {**NODE, "bytes": BYTES, **PEERS}, hard=DAMAGE
    ),
    "wal-flip": FaultKind(
        wal_damage,
        "SIGKILL, flip a bit at the end of the write-ahead log, restart",
        {**NODE, "bytes": BYTES, **PEERS},
        hard=DAMAGE,
    ),
    "wal-unsynced": FaultKind(
        lambda name, node: BriefPowerCut(name, node, CutShare()),
        "SIGKILL, drop what the node had not synced, restart",
        NODE,
        disks=True,
        hard=POWER_CUT,
    ),
    "bit-flip": FaultKind(
        bit_flip,
        "SIGKILL, flip one bit of a file in the data folder, restart",
        {
            **NODE,
            "file": FaultOption("*", "file of the data folder; * and ? are wildcards"),
            "byte": FaultOption("", "offset of the byte (by default any that was written)", parse=whole_if_given),
            **PEERS,
        },
        hard=DAMAGE,
    ),
    "power-cut": FaultKind(
        power_cut,
        "kills nodes and loses everything they had not synced",
        {
            **DISK,
            "keep": FaultOption("0", "probability that an unsynced page reached the disk", parse=chance),
            "torn": FaultOption("0", "probability that it did so partially (torn)", parse=chance),
            "lose": FaultOption(
                "scattered",
                "which of a file's unsynced pages: scattered (as keep says), first, or tail (from a random sector on)",
                parse=_choose_from(Loss),
            ),
            "disk": FaultOption(
                "ext4",
                "ext4; renames (also undoes renames and removals until their folder is synced); posix (also creations)",
                parse=_choose_from(Disk),
            ),
            "wait": FaultOption("0s", "wait this long for a sync, and cut the power during it", parse=seconds),
        },
        disks=True,
        hard=POWER_CUT,
    ),
    "slow-disk": FaultKind(
        slow_disk,
        "slows disk operations down, or stalls them",
        {
            **DISK,
            "delay": FaultOption("20ms", "delay, or forever: until the heal"),
            "jitter": FaultOption("0ms", "jitter: ± this much"),
            "calls": FaultOption("write,fsync", "affected operations"),
        },
        disks=True,
    ),
    "full-disk": FaultKind(
        lambda name, node, room: DiskFault(name, node, DiskBehaviour(), "full", room),
        "the disk is full (ENOSPC)",
        {**DISK, "room": FaultOption("0", "bytes of free space left", parse=whole)},
        disks=True,
        hard=DAMAGE,
    ),
    "disk-error": FaultKind(
        disk_error,
        "disk operations fail with EIO",
        {
            **DISK,
            "calls": FaultOption("fsync", "affected operations"),
            "chance": FaultOption("100%", "probability that a call fails"),
            "count": FaultOption("0", "maximum number of failures (0: no limit)", parse=whole),
        },
        disks=True,
        hard=DAMAGE,
    ),
    "slow-node": links(
        "delays packets between one node and the other nodes",
        "delay {delay}",
        where=FaultOption("one", "the affected node", "nodes"),
        delay="100ms: delay",
    ),
}
"""The built-in faults, except those that ``node_kinds`` creates for each node."""
