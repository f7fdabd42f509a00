"""The record of a run's ``config.json``: what was asked for, and all else that a verdict needs to know beforehand.

A verdict is made from the folder alone, perhaps years later, and without loading the system's adapter, which may be a
user's code. So the file also has what the adapter declared when the run was made.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any

import msgspec

from raftmon.driver.storage.run_folder import CONFIG, RunFolder
from raftmon.setup.process.limits import START_S
from raftmon.setup.util.format_versions import RUN_FORMAT
from raftmon.setup.util.mechanisms import DEFAULT_PEERS, Peers
from raftmon.setup.version import read_version

DEFAULT_FAULTS = "partial-partition@33%..50%,kill-leader@80%..90%"


@dataclass(frozen=True, slots=True)
class Settings:
    """The options of ``raftmon run``. Durations are in seconds, and rates in operations per second of all clients."""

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
    fail_over: bool = False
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
    max_outage_s: float | None = None


@dataclass(frozen=True, slots=True)
class StoredSettings(Settings):
    """The settings of any run. A test, a scenario and an attached monitor have no planned load, duration or faults."""

    system: str = ""
    nodes: int = 0
    clients: int = 0
    keys: int = 0
    faults: str = ""
    duration_s: float = 0.0
    seed: str = ""

    disks: bool = False
    spares: int = 0
    attached: bool = False
    """Whether a monitor was attached to a cluster that raftmon did not start."""
    arguments_left_out: bool = False
    """Whether ``programs`` has only names. Earlier releases also recorded the arguments."""


class ScheduledFault(msgspec.Struct, frozen=True):
    """A fault of the plan, in seconds of the workload. With ``when``, it waits for that trigger."""

    name: str
    start_s: float
    stop_s: float
    options: dict[str, str] = {}
    when: str | None = None


class RepeatCommand(msgspec.Struct, frozen=True):
    """The words of the command that repeats a test, and the ``folder`` to run it in. Empty if they are unknown."""

    title: str
    command: tuple[str, ...] = ()
    folder: str = ""


class Config(msgspec.Struct, frozen=True, kw_only=True):
    """The content of ``config.json``. A recording without that file has the defaults."""

    format: int = 1
    raftmon_version: str = ""
    settings: StoredSettings = msgspec.field(name="config", default_factory=StoredSettings)
    shown_settings: tuple[str, ...] | None = msgspec.field(name="settings", default=None)
    """The system's options that the user gave, for headings, if raftmon has added further ones."""

    # The plan.
    nodes: dict[str, tuple[str, str | None]] = {}
    """Each node's address, and the address that its peers see."""
    client_hosts: dict[str, str] = {}
    faults: tuple[ScheduledFault, ...] = ()
    links: tuple[str, ...] = ()
    sites: dict[str, str] = {}
    workload: dict[str, Any] | None = None
    """The parameters of the workload, also those with their defaults."""
    calls_sha256: str = ""

    # One moment on both clocks, and the time zone in which many servers log.
    monotonic_ns: int | None = None
    wall_ns: int | None = None
    utc_offset_s: int | None = None

    # What the adapter declared. None means that it is unknown.
    promises: dict[str, str] = {}
    survives: tuple[str, ...] | None = None
    needs_majority: bool | None = None
    most_voters: int | None = None
    peers_talk: bool | None = None
    election_timeout_s: float | None = None
    reads: str | None = None

    # The test, scenario or experiment that steered the run.
    test: RepeatCommand | None = None
    thorough: bool = False
    scenario: str | None = None
    where: str = ""
    """The file or the name from which the scenario was loaded."""
    control: bool = False
    call: str | None = None
    """Identifies the call of ``raftmon reproduce`` that made this attempt."""
    experiment: str | None = None
    release: str | None = msgspec.field(name="server", default=None)
    """The server of a scenario or an experiment, as it was asked for."""

    # A history that was made from the traffic of the user's programs.
    capture_gap: str = ""
    """Why that history is incomplete."""
    clients_connected: bool | None = None
    """Whether programs without any operation spoke the system's protocol at all."""

    # What must not be executed, and what must not be shared.
    names_code: bool = False
    has_secret: bool = False
    has_program: bool = False
    """Whether ``cluster.on``, ``cluster.endpoints`` or ``raftmon exec`` let the user's code reach the nodes."""
    from_backup: bool = False
    shared_copy: str = ""
    """What a shared copy of a private run lacks."""


def save_config(folder: RunFolder, config: Config) -> None:
    """Write the ``config.json`` of a new run."""
    stamped = msgspec.structs.replace(config, format=RUN_FORMAT, raftmon_version=read_version() or "")
    folder.save(CONFIG, msgspec.to_builtins(stamped, enc_hook=str))


def update_config(folder: RunFolder, **fields: Any) -> None:
    """Set fields of ``Config`` that become known during a run. All other content of the file stays as it is."""
    names = {field.name: field.encode_name for field in msgspec.structs.fields(Config)}
    changes = {names[name]: msgspec.to_builtins(value, enc_hook=str) for name, value in fields.items()}
    folder.save(CONFIG, folder.read(CONFIG) | changes)


def update_settings(folder: RunFolder, **settings: Any) -> None:
    """Set fields of ``StoredSettings`` that become known during a run, as ``update_config`` does."""
    update_config(folder, settings=folder.read(CONFIG)["config"] | settings)
