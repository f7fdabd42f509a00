"""All that reproduces a run's plan, as one frozen value; it is the ``config.json`` of the run's folder."""

from __future__ import annotations

import dataclasses
import re
from dataclasses import dataclass, field
from typing import Any

from raftmon.driver.run.clients.plan import ARRIVALS, ClientPlan, connect_timeout_s
from raftmon.driver.storage.older_runs.config import read_peers
from raftmon.driver.storage.private_data import leave_out_arguments
from raftmon.driver.storage.run_folder import check_name
from raftmon.monitor.rules.script_options import parse_rule_options
from raftmon.setup.errors import InputError
from raftmon.setup.process.limits import START_S, check_start_timeout
from raftmon.setup.util.mechanisms import DEFAULT_PEERS, Peers, check_peers
from raftmon.setup.util.secret_variables import list_secrets

DEFAULT_FAULTS = "partial-partition@33%..50%,kill-leader@80%..90%"

MOST_NODES = 64  # of a cluster on one host; a link is a pair of them
MOST_CLIENTS = 10_000
MOST_KEYS = 1_000_000
MOST_RATE = 1_000_000  # operations a second


@dataclass(frozen=True, slots=True)
class RunConfig:
    """The user's request. Durations are in seconds, and rates in operations per second of all clients."""

    system: str = "etcd"
    server: str | None = None
    nodes: int = 3
    clients: int = 5
    client_hosts: int = 1
    keys: int = 5
    rate: float | None = None
    faults: str = DEFAULT_FAULTS
    duration_s: float = 20.0
    transparent: bool = False
    seed: str = "0"
    name: str | None = None
    op_timeout_s: float = 2.0
    workload: str = "register"
    pin: str | None = None
    rules: tuple[str, ...] = ()
    scripts: tuple[str, ...] = ()
    strict: bool = False
    monitored: bool = True
    record: bool = True
    server_flags: tuple[str, ...] = ()
    options: dict[str, Any] = field(default_factory=dict)
    workload_options: tuple[str, ...] = ()
    arrival: str = "uniform"
    mtbf_s: float = 5.0
    topology: str = "simple"
    link_latency_ms: float = 0.0
    link_jitter_ms: float = 0.0
    link_loss_percent: float = 0.0
    codecs: tuple[str, ...] = ()
    keep_data: bool = False
    servers: dict[str, str] = field(default_factory=dict)
    start_timeout_s: float = START_S
    leader: str | None = None
    allow_crash: bool = False
    rule_options: tuple[str, ...] = ()
    programs: tuple[str, ...] = ()
    instances: int | None = None
    client_timeout_s: float | None = None
    client_user: str | None = None
    peers: Peers = DEFAULT_PEERS

    def __post_init__(self) -> None:
        for option, count, most in (
            ("--nodes", self.nodes, MOST_NODES),
            ("--clients", self.clients, MOST_CLIENTS),
            ("--client-hosts", self.client_hosts, MOST_NODES),
            ("--keys", self.keys, MOST_KEYS),
        ):
            if not 1 <= count <= most:
                raise InputError(f"{option} is {count}: a run needs at least 1 and takes at most {most:,}")

        for option, value_s, valid, advice in (
            ("--duration", self.duration_s, 1 <= self.duration_s <= 86_400, "1 s to 24 h"),
            ("--mtbf", self.mtbf_s, 0 < self.mtbf_s <= 86_400, "more than 0 s and at most 24 h"),
            ("--op-timeout", self.op_timeout_s, 0 < self.op_timeout_s <= 3600, "more than 0 s and at most 1 h"),
        ):
            if not valid:
                raise InputError(f"{option} is {value_s:g} s: give {advice}")

        self._check_programs()
        if self.client_hosts > self.clients and not self.programs:
            raise InputError(
                f"--client-hosts is {self.client_hosts} but --clients only {self.clients}: "
                "every client host needs at least one client"
            )

        parse_rule_options(self.rule_options, self.scripts)
        check_start_timeout(self.start_timeout_s)
        check_peers("--peers", self.peers)
        if self.rate is not None and not 0 < self.rate <= MOST_RATE:
            raise InputError(f"--rate is {self.rate:g} a second: give more than 0 and at most {MOST_RATE:,}")
        if self.arrival not in ARRIVALS:
            raise InputError(f"unknown --arrival {self.arrival!r} (available: {', '.join(ARRIVALS)})")
        if self.name is not None:
            check_name(self.name)
        check_name(self.run_name)

    def _check_programs(self) -> None:
        if not self.programs and (self.instances is not None or self.client_timeout_s is not None):
            raise InputError("--instances and --client-timeout apply to your own program: give --client COMMAND")
        if not self.programs and self.client_user is not None:
            raise InputError("--client-user applies to your own program: give --client COMMAND")
        if self.instances is not None and not 1 <= self.instances * len(self.programs) <= MOST_NODES:
            raise InputError(f"--instances is {self.instances}: a run has 1 to {MOST_NODES} instances in all")
        if self.client_timeout_s is not None and self.client_timeout_s <= 0:
            raise InputError(f"--client-timeout is {self.client_timeout_s:g} s: give more than 0 s")

    @property
    def instance_commands(self) -> list[str]:
        """The command of the user's program on c1, c2 and so on. Empty if raftmon's clients work."""
        return [command for command in self.programs for _ in range(self.instances or 1)]

    @property
    def run_name(self) -> str:
        """The name of the folder in the store that similar runs share."""
        return self.name or re.sub(r"[^\w.+@-]+", "-", f"{self.system_name}-{self.workload}", flags=re.ASCII)

    @property
    def system_name(self) -> str:
        """The system, without the folder and suffix of a ``.py`` path."""
        return self.system.rsplit("/", 1)[-1].removesuffix(".py").removesuffix(".toml")

    def adapter_options(self) -> dict[str, Any]:
        """Return the options of the adapter, without those that were not given."""
        options = dict(self.options)
        if self.server is not None:
            options["server"] = self.server
        if self.server_flags:
            options["server_flags"] = list(self.server_flags)
        return options

    def client_plan(self) -> ClientPlan:
        """Return the clients' plan. Raises InputError."""
        return ClientPlan(
            system=self.system,
            slots=self.clients,
            seed=self.seed,
            options=self.adapter_options(),
            workload=self.workload,
            parameters=self.workload_parameters(),
            rate=self.rate,
            arrival=self.arrival,
            op_timeout_s=self.op_timeout_s,
            pin=self.pin,
            connect_timeout_s=connect_timeout_s(self.start_timeout_s),
        )

    def workload_parameters(self) -> dict[str, Any]:
        """Return the parameters of the workload. Raises InputError."""
        from raftmon.driver.workloads.registry import parameters_of

        return parameters_of(self.workload, self.workload_options, keys=self.keys)

    def to_json(self) -> dict[str, Any]:
        """Return a JSON object for ``from_json``. If this process has a secret, programs lack their arguments."""
        values = dataclasses.asdict(self)
        return leave_out_arguments(values) if list_secrets() else values

    @classmethod
    def from_json(cls, value: dict[str, Any]) -> RunConfig:
        """Return the configuration in a run's ``config.json``. Unknown names (of a later version) are left out."""
        names = {declared.name for declared in dataclasses.fields(cls)}
        arguments: dict[str, Any] = {
            name: tuple(item) if isinstance(item, list) else item for name, item in value.items() if name in names
        }
        return cls(**{**arguments, "peers": read_peers(value)})
