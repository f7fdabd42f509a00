"""Draws a legal run from a seed: nothing in it damages data, forges a message or moves a clock."""

from __future__ import annotations

import enum
import shlex
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from random import Random
from typing import Any, NamedTuple

from tests.tools.soak_verdicts import user_files


class Effect(enum.Flag):
    """What a fault or a rule does to the members that it names."""

    NONE = 0
    KILL = enum.auto()
    PAUSE = enum.auto()
    CPU = enum.auto()
    DISK = enum.auto()
    DROP = enum.auto()  # of packets
    DROP_LARGE = enum.auto()
    REJECT = enum.auto()
    DELAY = enum.auto()
    NARROW = enum.auto()
    SHUFFLE = enum.auto()  # packets are duplicated or reordered
    MESSAGES = enum.auto()  # are dropped, held, delayed or duplicated
    MAINTENANCE = enum.auto()
    TRANSFER = enum.auto()
    MEMBERS = enum.auto()
    CLIENTS = enum.auto()


class Template(NamedTuple):
    """A fault or a rule. ``{a}`` and ``{b}`` are two nodes, and the other fields are keys of ``_CHOICES``."""

    text: str
    effect: Effect
    needs_etcd: bool = False


_CHOICES = {
    "who": ("leader", "leader", "follower", "minority", "majority", "all"),
    "node": ("leader", "follower", "all"),
    "kind": ("MsgApp", "MsgAppResp", "MsgHeartbeat", "MsgHeartbeatResp", "MsgVote", "MsgPreVoteResp"),
    "delay": ("30ms", "100ms", "300ms", "1500ms"),
    "share": ("5%", "20%", "50%"),
}
CUTS = (
    "full-partition",
    "full-partition-one",
    "partial-partition",
    "halves",
    "bridge",
    "mute",
    "deaf",
    "star",
    "chain",
)
FAULTS = (
    *[Template("kill-{who}", Effect.KILL)] * 2,
    *[Template("kill-{who}(peers=silence)", Effect.KILL)] * 2,
    *[Template("pause-{who}", Effect.PAUSE)] * 3,
    Template("restart-{who}", Effect.KILL),
    *(Template(name, Effect.DROP) for name in CUTS),
    Template("full-partition(how=reject)", Effect.REJECT),
    Template("cut(links={a}<->{b},how=reject)", Effect.REJECT),
    Template("intermittent-partial(mtbf=1s)", Effect.DROP),
    Template("jam", Effect.DELAY | Effect.DROP),  # until the heal, nothing tells a queued packet from a lost one
    Template("jam(where=leader)", Effect.DELAY | Effect.DROP),
    Template("slow-links(delay={delay})", Effect.DELAY),
    Template("slow-node(delay={delay})", Effect.DELAY),
    Template("lossy-links(loss={share})", Effect.DROP),
    Template("duplicated-packets(share={share})", Effect.SHUFFLE),
    Template("reordered-packets(share={share})", Effect.SHUFFLE | Effect.DELAY),
    Template("rate-limit(rate=128kbit)", Effect.NARROW | Effect.DELAY),
    Template("stutter(node={a})", Effect.PAUSE | Effect.CPU),
    Template("throttle(node={a},share=5%)", Effect.PAUSE | Effect.CPU),
    Template("pause-client", Effect.CLIENTS),
    *[Template("slow-disk(node={node},delay={delay})", Effect.DISK, needs_etcd=True)] * 3,
    Template("slow-disk(node={a},delay=6s,calls=fsync)", Effect.DISK, needs_etcd=True),
    Template("power-cut(node={a})", Effect.KILL, needs_etcd=True),
    *[Template("lose-messages(kind={kind})", Effect.MESSAGES, needs_etcd=True)] * 2,
    *[Template("hold-messages(kind={kind})", Effect.MESSAGES, needs_etcd=True)] * 2,
    *[Template("compact(every=500ms)", Effect.MAINTENANCE, needs_etcd=True)] * 2,
    Template("defragment", Effect.MAINTENANCE, needs_etcd=True),
    Template("snapshot", Effect.MAINTENANCE, needs_etcd=True),
    *[Template("move-leader", Effect.TRANSFER, needs_etcd=True)] * 2,
)
RULES = (
    Template("{a}->{b} drop", Effect.DROP),
    Template("{a}<->{b} drop", Effect.DROP),
    Template("{a}->* loss {share}", Effect.DROP),
    Template("{a}->* payload > 300 drop", Effect.DROP_LARGE | Effect.DROP),
    Template("{a}<->{b} reject", Effect.REJECT),
    Template("{a}<->{b} delay {delay}", Effect.DELAY),
    Template("{a}->* rate 64kbit", Effect.NARROW | Effect.DELAY),
    Template("{a}->* duplicate 2", Effect.SHUFFLE),
    *[Template("leader->* MsgHeartbeat drop", Effect.MESSAGES, needs_etcd=True)] * 2,
    *[Template("leader->* MsgApp delay {delay}", Effect.MESSAGES, needs_etcd=True)] * 2,
    Template("MsgApp delay 4s", Effect.MESSAGES, needs_etcd=True),
    Template("{kind} drop every 3", Effect.MESSAGES, needs_etcd=True),
    Template("{a}->* {kind} hold", Effect.MESSAGES, needs_etcd=True),
    Template("MsgAppResp duplicate", Effect.MESSAGES, needs_etcd=True),
)
MEMBER_FAULTS = (
    Template("member-add", Effect.MEMBERS | Effect.KILL),  # a node that leaves is killed
    Template("member-remove", Effect.MEMBERS | Effect.KILL),
    Template("member-remove(node=leader)", Effect.MEMBERS | Effect.KILL),
    Template("member-replace", Effect.MEMBERS | Effect.KILL),
)
_ELECTION_FAULTS = (
    *(Template(name, Effect.DROP) for name in ("full-partition", "partial-partition", "halves", "deaf", "mute")),
    *(Template(name, Effect.DROP) for name in ("full-partition-one", "star")),
    Template("kill-leader", Effect.KILL),
    Template("pause-leader", Effect.PAUSE),
    Template("move-leader", Effect.TRANSFER),
)
_OUTAGE_FAULTS = (
    *(each for each in _ELECTION_FAULTS if each.effect is not Effect.TRANSFER),
    *[Template("stop-{who}", Effect.KILL)] * 4,
    Template("kill-{who}", Effect.KILL),
    Template("intermittent-full(mtbf=1s)", Effect.DROP),
)
PYTHON_RULES = (
    Template("{a}<->{b}: drop()", Effect.DROP),
    Template("{a}->*: loss(0.3)", Effect.DROP),
    Template("{a}<->{b}: reject()", Effect.REJECT),
    Template("{a}->*: delay(150)", Effect.DELAY),
    Template("{a}->*: duplicate()", Effect.SHUFFLE),
    Template("*->{a} MsgApp: drop()", Effect.MESSAGES, needs_etcd=True),
    Template("MsgHeartbeat: drop()", Effect.MESSAGES, needs_etcd=True),
    Template("MsgAppResp: delay(300)", Effect.MESSAGES, needs_etcd=True),
)
"""The ``match`` of a rules file, and what its function returns."""
NULL_KEYS = "null-keys.py"
ETCD_RELEASES = ("etcd@3.4.23", "etcd@3.5.30", "etcd@3.5.30", "etcd@3.6.17", "etcd@3.6.17", "etcd@3.7.4")
OTHER_SYSTEMS = {
    "nats": 4.0, "consul": 1.0, "hashicorp-raft": 1.0, "kafka": 2.0, "pysyncobj": 0.5, "rabbitmq": 5.0, "ovsdb": 1.0,
    "redis": 1.0, "dqlite": 3.0, "galera": 1.0, "zookeeper": 2.0, "antietcd": 1.0,
}  # fmt: skip
"""The shortest election timeout of each, in seconds."""
WITH_FIXED_MEMBERS = ("consul", "rabbitmq", "redis", "galera", "antietcd")
REDIRECTING = "examples/my-raft/my-raft.toml"
"""Its followers send their clients to the leader."""
SERIES = 1000
"""From each multiple of this on, the first seeds are the default runs of etcd and the other systems."""
_DEFAULT_FAULTS = (("partial-partition", Effect.DROP, 6.6, 10), ("kill-leader", Effect.KILL, 16, 18))
_ONLY_WORKLOADS = {"rabbitmq": "queue"}
_ETCD_WORKLOADS = (
    "register", "register", "uniform", "set", "append", "bank", "lock", "watch", "lease", "lease", "kubernetes", "txn",
    "reads", "mixed",
)  # fmt: skip
_WITH_PREFIX = ("register", "set", "txn")
_KEY_PREFIXES = ("job\t/", "café/", "a b", '"\\', "%s{0}", "a\nb", "\x01\x7f", "k" * 200)
_RULE_NAMES = ("dead-links", "fault-1", "slow start", "leader", "rule")
_FILE_NAMES = ("mine", "loss-10", "fault-2")
_RUN_NAMES = ("a b", "café", "[red]", "<b>&", "100%")
_TIMERS_MS = ((1000, 100), (1000, 100), (1000, 100), (500, 50), (2000, 100), (3000, 100), (5000, 500))


@dataclass(frozen=True, slots=True)
class Injection:
    """A drawn fault or rule. A rule without ``start_s`` acts while the cluster forms; without ``stop_s`` it stays.

    ``nodes`` are those at the ends of a rule's links. They are empty if it may reach any, and for a fault. A rule in
    Python has the name of its ``function``, and after the run the times of its first and last act.
    """

    name: str
    text: str
    effect: Effect
    start_s: float | None
    stop_s: float | None
    nodes: tuple[str, ...] = ()
    function: str = ""
    acted_ns: tuple[int, ...] = ()

    @property
    def window(self) -> str:
        if self.start_s is None:
            return ""
        return f"@{self.start_s:g}s.." + ("" if self.stop_s is None else f"{self.stop_s:g}s")


@dataclass(frozen=True, slots=True)
class Plan:
    """A run. ``options`` are the arguments of ``raftmon run`` that no other field gives."""

    seed: int
    server: str
    workload: str
    duration_s: int
    election_s: float
    options: tuple[str, ...] = ()
    faults: tuple[Injection, ...] = ()
    rules: tuple[Injection, ...] = ()

    @property
    def size(self) -> tuple[int, ...]:
        return len(self.faults) + len(self.rules), self.duration_s

    def describe(self) -> str:
        return f"raftmon run {shlex.join(self.list_arguments())}"

    def to_json(self) -> dict[str, Any]:
        injections = {
            part: [asdict(each) | {"effect": [effect.name for effect in each.effect]} for each in getattr(self, part)]
            for part in ("faults", "rules")
        }
        return asdict(self) | injections

    @classmethod
    def from_json(cls, value: dict[str, Any]) -> Plan:
        def read_injection(row: dict[str, Any]) -> Injection:
            effect = Effect(sum(Effect[name].value for name in row["effect"]))
            tuples = {key: tuple(each) for key, each in row.items() if isinstance(each, list)}
            return Injection(**row | tuples | {"effect": effect})

        injections = {part: tuple(map(read_injection, value[part])) for part in ("faults", "rules")}
        return cls(**value | injections | {"options": tuple(value["options"])})

    def write_sources(self) -> dict[str, str]:
        """Return the text of each Python file that the arguments name."""
        sources = {NULL_KEYS: user_files.NULL_KEYS} if self.workload == NULL_KEYS else {}
        for rule in self.rules:
            if rule.function:
                match, action = rule.text.split(": ")
                sources[f"{rule.name}.py"] = user_files.RULE.format(match=match, action=action, **asdict(rule))
        return sources

    def list_arguments(self, folder: Path = Path()) -> list[str]:
        """Return the arguments of ``raftmon run``. ``folder`` has the files of ``write_sources``."""
        workload = str(folder / NULL_KEYS) if self.workload == NULL_KEYS else self.workload
        server = str(Path(__file__).parents[3] / REDIRECTING) if self.server == REDIRECTING else self.server
        arguments = ["--server" if "@" in self.server else "--system", server, "--workload", workload]
        arguments += ["--duration", str(self.duration_s), "--seed", str(self.seed), *self.options]
        arguments += ["--fault", ",".join(fault.text + fault.window for fault in self.faults) or "none"]
        for rule in self.rules:
            if rule.function:
                arguments += ["--rules", str(folder / f"{rule.name}.py")]
            else:
                # A drawn rule may name a kind of message, or a link, that the run does not use.
                words = (f'"{rule.name}":', rule.text, rule.window, "optional")
                arguments += ["--rule", " ".join(filter(None, words))]
        return arguments


def draw_plan(seed: int) -> Plan:
    """Return the run of a seed. Each dimension has its own generator, so that a change of one keeps the others."""
    if seed % SERIES <= len(OTHER_SYSTEMS):
        return _plan_default_run(seed)

    cluster, clients, faults, rules = (Random(f"{seed}/{part}") for part in ("cluster", "clients", "faults", "rules"))
    is_etcd = cluster.random() >= 0.1
    server = cluster.choice(ETCD_RELEASES if is_etcd else list(OTHER_SYSTEMS))
    nodes = [f"n{number + 1}" for number in range(cluster.choice((3, 3, 3, 3, 4, 5)))]
    duration_s = cluster.choice((6, 8, 10, 12))
    options = ["--nodes", str(len(nodes))]
    if cluster.random() < 0.15:
        options += ["--name", cluster.choice(_RUN_NAMES)]

    election_s = OTHER_SYSTEMS.get(server, 0.0)
    has_tls = is_etcd and cluster.random() < 0.12
    if is_etcd:
        election_ms, heartbeat_ms = cluster.choice(_TIMERS_MS)
        election_s = election_ms / 1000
        settings = [f"election_ms={election_ms}", f"heartbeat_ms={heartbeat_ms}", "log_level=info"]
        settings += ["snapshot_count=20"] if cluster.random() < 0.2 else []
        settings += [f"tls={cluster.choice(('peers', 'all'))}"] if has_tls else []
        options += [word for setting in settings for word in ("--system-option", setting)]

    workload = clients.choice(_ETCD_WORKLOADS if is_etcd else ("register", "uniform"))
    workload = _ONLY_WORKLOADS.get(server, workload)
    if is_etcd and Random(f"{seed}/null").random() < 0.04:
        workload = NULL_KEYS
    options += _draw_client_options(clients, workload, is_etcd=is_etcd)

    def usable(templates: tuple[Template, ...]) -> list[Template]:
        hidden = Effect.MESSAGES if has_tls else Effect.NONE
        return [each for each in templates if (is_etcd or not each.needs_etcd) and not each.effect & hidden]

    chosen_faults = faults.sample(usable(FAULTS), faults.choice((0, 1, 1, 1, 2, 2, 2, 3)))
    chosen_rules = rules.sample(usable(RULES), rules.choice((0, 0, 0, 1, 1, 2) if chosen_faults else (0, 1, 1, 1)))
    odd_names = rules.sample(_RULE_NAMES, len(chosen_rules))
    names = [name if rules.random() < 0.4 else f"r{number}" for number, name in enumerate(odd_names, 1)]
    drawn_faults = [_draw_fault(faults, template, nodes, duration_s) for template in chosen_faults]
    drawn_rules = [_draw_rule(rules, *pair, nodes, duration_s) for pair in zip(names, chosen_rules, strict=True)]

    members, python = Random(f"{seed}/members"), Random(f"{seed}/python")
    can_change = server not in WITH_FIXED_MEMBERS and duration_s >= 10  # etcd refuses a change in its first 5 s
    if can_change and members.random() < 0.12:
        drawn_faults.append(_draw_fault(members, members.choice(MEMBER_FAULTS), nodes, duration_s))
    if python.random() < 0.1:
        drawn_rules.append(_draw_python_rule(python, python.choice(usable(PYTHON_RULES)), nodes, duration_s))
    return Plan(seed, server, workload, duration_s, election_s, tuple(options), tuple(drawn_faults), tuple(drawn_rules))


def draw_election_plan(seed: int) -> Plan:
    """Return a short run of etcd that changes roles. Consecutive seeds have each fault with and without pre-vote."""
    random = Random(f"{seed}/elections")
    lap, position = divmod(seed, len(_ELECTION_FAULTS))
    text, effect, _ = _ELECTION_FAULTS[position]
    stop_s = random.randint(30, 75) / 10  # etcd replaces a connection that is silent for 5 s
    faults = [Injection(text, text, effect, 1, stop_s)]
    if random.random() < 0.25:
        text, effect, _ = random.choice([each for each in _ELECTION_FAULTS if each.text != text])
        faults.append(Injection(text, text, effect, round(stop_s + 1), round(stop_s + 3)))

    options = ["--nodes", random.choice("335"), "--rate", "30", "--system-option", "log_level=info"]
    options += ["--system-option", f"pre_vote={'true' if (lap + position) % 2 else 'false'}"]
    rules = []
    if random.random() < 0.3:
        rules.append(Injection("far", f"all delay {random.choice((10, 40, 80))}ms", Effect.DELAY, None, None))
    duration_s = round(stop_s) + 3 + len(faults)
    return Plan(seed, "etcd@3.5.30", "register", duration_s, 1.0, tuple(options), tuple(faults), tuple(rules))


def draw_incident_plan(seed: int) -> Plan:
    """Return a run with an outage and time to recover. Even seeds have etcd, and odd ones each other system in turn."""
    random = Random(f"{seed}/incidents")
    is_etcd = seed % 2 == 0
    others = [(REDIRECTING, 0.5), *OTHER_SYSTEMS.items()]
    server, election_s = (random.choice(ETCD_RELEASES[1:]), 1.0) if is_etcd else others[seed // 2 % len(others)]
    nodes = [f"n{number + 1}" for number in range(random.choice((3, 3, 4, 5)) if is_etcd else 3)]
    options = ["--nodes", str(len(nodes)), "--rate", random.choice(("10", "30", "60"))]
    if is_etcd:
        for setting in ("log_level=info", f"pre_vote={random.choice(('true', 'false'))}"):
            options += ["--system-option", setting]

    def choose(templates: tuple[Template, ...]) -> Template:
        return random.choice([each for each in templates if is_etcd or not each.needs_etcd])

    troubled_s = 7
    templates = [choose(_OUTAGE_FAULTS), choose(FAULTS)][: random.choice((1, 2))]
    faults = tuple(_draw_fault(random, each, nodes, troubled_s) for each in templates)
    rules = (_draw_python_rule(random, choose(PYTHON_RULES), nodes, troubled_s),) if random.random() < 0.35 else ()
    workload = _ONLY_WORKLOADS.get(server, "register")
    return Plan(seed, server, workload, 2 * troubled_s, election_s, tuple(options), faults, rules)


def _plan_default_run(seed: int) -> Plan:
    """Return ``raftmon run --system NAME``, at a rate that leaves room for other runs."""
    system, election_s = [("etcd@3.5.30", 1.0), *OTHER_SYSTEMS.items()][seed % SERIES]
    faults = tuple(Injection(name, name, effect, start_s, stop_s) for name, effect, start_s, stop_s in _DEFAULT_FAULTS)
    workload = _ONLY_WORKLOADS.get(system, "register")
    return Plan(seed, system, workload, duration_s=20, election_s=election_s, options=("--rate", "60"), faults=faults)


def _draw_client_options(random: Random, workload: str, *, is_etcd: bool) -> list[str]:
    is_idle = workload == "uniform" and random.random() < 0.6  # only heartbeats show how an idle cluster is
    options = ["--clients", "1", "--rate", "0.2"] if is_idle else ["--rate", random.choice(("20", "30", "60"))]
    if is_etcd and workload in _WITH_PREFIX and random.random() < 0.5:
        options += ["--workload-option", f"prefix={random.choice(_KEY_PREFIXES)}"]
    if workload == "uniform" and random.random() < 0.5:
        options += ["--workload-option", "payload_size=3000"]
    return options


def _fill(random: Random, template: Template, nodes: list[str]) -> tuple[str, tuple[str, str]]:
    """Return the template's text with drawn values, and the nodes that stand for ``{a}`` and ``{b}``."""
    a, b = random.sample(nodes, 2)
    return template.text.format(a=a, b=b, **{key: random.choice(values) for key, values in _CHOICES.items()}), (a, b)


def _draw_period(random: Random, duration_s: int) -> tuple[float, float]:
    """Return a start and a stop. About a third of the periods last until the clients stop."""
    start_s = random.randint(2, 2 * duration_s - 4) / 2
    return start_s, min(start_s + random.choice((1, 2, 3, 4, 5, 8)), duration_s)


def _draw_fault(random: Random, template: Template, nodes: list[str], duration_s: int) -> Injection:
    text, _ = _fill(random, template, nodes)
    return Injection(text.partition("(")[0], text, template.effect, *_draw_period(random, duration_s))


def _draw_rule(random: Random, name: str, template: Template, nodes: list[str], duration_s: int) -> Injection:
    text, pair = _fill(random, template, nodes)
    ends = pair if "{b}" in template.text else ()
    start_s, stop_s = _draw_period(random, duration_s)
    if random.random() < (0.3 if template.effect & Effect.DROP_LARGE else 0.04):
        return Injection(name, text, template.effect, None, None, ends)
    return Injection(name, text, template.effect, start_s, None if stop_s == duration_s else stop_s, ends)


def _draw_python_rule(random: Random, template: Template, nodes: list[str], duration_s: int) -> Injection:
    rule = _draw_rule(random, random.choice(_FILE_NAMES), template, nodes, duration_s)
    start_s, stop_s = _draw_period(random, duration_s)
    function = "message" if template.effect & Effect.MESSAGES else "packet"
    return replace(rule, start_s=start_s + 1, stop_s=stop_s + 1, function=function)
