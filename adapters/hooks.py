"""All optional hooks of an adapter, with their defaults.

A hook is an attribute or a method in addition to those of ``raftmon.adapters.base.Adapter``. Operations of a whole
system or its clients besides read, write and cas are capabilities (``raftmon.adapters.capabilities``), not hooks.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field, fields
from typing import Any, Protocol

from raftmon.adapters.secret_options import hide_secrets

CRASH = "crash"
CRASH_OF_MOST = "crash-of-most"
POWER_CUT = "power-cut"
SURVIVES = (CRASH, CRASH_OF_MOST, POWER_CUT)
"""What a replicated system with a log on disk survives without help."""
_FAULT_PHRASES = {CRASH: "a crash", CRASH_OF_MOST: "a crash of most nodes", POWER_CUT: "a power cut"}
DAMAGE = "damage"
UNCLEAR = "unclear"
"""Other faults: nodes may stop permanently, or it is unknown whether the system has to survive them."""
ASKS_FOR_CREDENTIALS = "the server asks for credentials"
QUOTA_IS_FULL = "the quota that was set is full"
"""The results of ``find_waiver``."""
LOCAL_READS = "local-reads"
"""The checker that replaces ``register`` in the ``promises`` of a system whose reads may be stale."""


class ServerSettings(Protocol):
    """The user's settings of a server, as an adapter has sorted them."""

    def list_values(self) -> Mapping[str, str]:
        """Return the value of each setting that is used."""

    def describe(self) -> str:
        """Say which settings are used, and which are not. May be empty."""

    def record(self) -> Mapping[str, Any]:
        """Return the options that a run records in place of the given ones."""


@dataclass(frozen=True, slots=True)
class AdapterHooks:
    """The optional attributes and methods of an adapter, with their defaults.

    ``nodes_needed``
        False if there are no nodes to start
    ``one_host``
        whether all clients must run in one process
    ``client_port``
        the port for clients; the contract test inserts a relay there, which loses responses
    ``transparent``
        whether nodes can only listen on the address by which their peers know them
    ``peers_talk``
        False if the nodes need no traffic between them, so that silent nodes may still be one cluster
    ``joins_running``
        whether a node must run before it is added to the members
    ``members_fixed_s``
        for how long a new cluster refuses to change its members; a run with such a fault begins that much later
    ``leader_is_asked``
        whether the leader is taken from the nodes' own reports (``Leader``), because the messages also show leaders of
        other groups
    ``promises``
        maps the name of a checker that is too strict for the system to the checker that matches its promises
    ``survives``
        the faults from which the system promises to recover without help, once its nodes are restarted: ``crash`` (of
        a minority), ``crash-of-most`` (also of all at once) and ``power-cut``; by default all three
    ``clean_exit_codes``
        the exit codes with which a node ends normally after SIGTERM, besides 0 and 143; any other makes a run *unknown*
    ``needs_majority``
        whether a leader that reaches less than half of the nodes acknowledges nothing; None means yes if the nodes
        replicate a log by Raft's messages, and unknown for any other system
    ``most_voters``
        how many nodes vote at most, if a larger cluster has nodes that do not; None means that all vote
    ``client_class()``
        the class of ``connect``'s result, so that a workload that needs a missing capability is refused
        before any node starts
    ``speaks``
        the name of a codec (``raftmon list codecs``) that decodes the traffic between nodes; not needed if the codec's
        ``systems`` include the adapter
    ``use_folder(path)``
        called in a client host with the run's folder; with TLS also in the driver, before any node starts
    ``peers_use_tls``, ``clients_use_tls``
        whether that traffic is encrypted; everything that needs to read it is refused before any node starts
    ``environment_prefix``
        the prefix of the environment variables that configure the server (``raftmon.adapters.environment``)
    ``cas_creates``
        False if a cas cannot expect a missing key; tests of that are not applicable
    ``features``
        the ``FeatureSet`` for the script ``features``, or its ``module:name``
    ``replicates_to_all``
        whether every node gets every write; then a run begins only when all nodes have joined the first node's cluster,
        and is *unknown* if they do not
    ``use_codecs(names)``
        called once all nodes are ready, with the codecs that were given or recognized
    ``server_settings``
        the ``ServerSettings``, if the adapter sorts the user's settings
    ``node_flags_option``
        the option that takes the flags with which a test starts one node
    ``forcing_flags``
        the names of the flags with which a node rewrites its log, which Raft forbids
    ``list_alarms(node, timeout_s)``
        the names of the alarms that a node reports
    ``find_waiver(node, error, timeout_s)``
        why a node may refuse the write of the final check with this error: it asks for credentials, or a quota that
        the user has set is full; an empty text for any other error
    ``secret_options``
        an attribute of the class: options that are secret although their names do not say so, such as ``("pin",)``;
        ``"user:password"`` stands for an option ``user`` in which only the part after the colon is secret
    ``has_secrets``
        whether the nodes or clients get a secret that is not an option; then reports and exports lack the logs
    ``login_masks``
        maps the bytes of a login on the wire to as many without the secret, which replace them in a run's recordings
    ``check_settings(topology)``
        raises InputError for settings with which the nodes cannot start; a series of runs calls it before the first
    ``inspect_restored(node, timeout_s)``
        called with one node when a cluster serves the data of a backup, before any client works
    ``has_finished_start(nodes, timeout_s)``
        whether a new cluster has written all entries of its own; the fixture ``raft`` waits for that
    ``log_elections()``
        makes the servers log their elections; ``raftmon run`` calls it
    """

    nodes_needed: bool = True
    one_host: bool = False
    client_port: int | None = None
    transparent: bool = False
    peers_talk: bool = True
    joins_running: bool = False
    members_fixed_s: float = 0.0
    leader_is_asked: bool = False
    promises: Mapping[str, str] = field(default_factory=dict)
    survives: Collection[str] = SURVIVES
    clean_exit_codes: Collection[int] = ()
    needs_majority: bool | None = None
    most_voters: int | None = None
    client_class: Any = lambda: None
    speaks: str = ""
    use_folder: Any = lambda _path: None
    peers_use_tls: bool = False
    clients_use_tls: bool = False
    environment_prefix: str = ""
    cas_creates: bool = True
    features: Any = None
    replicates_to_all: bool = False
    use_codecs: Any = lambda _names: None
    server_settings: ServerSettings | None = None
    node_flags_option: str = "server_flags"
    forcing_flags: Collection[str] = ()
    list_alarms: Any = lambda _node, _timeout_s: ()
    find_waiver: Any = lambda _node, _error, _timeout_s: ""
    secret_options: Collection[str] = ()
    has_secrets: bool = False
    login_masks: Mapping[bytes, bytes] = field(default_factory=dict)
    check_settings: Any = lambda _topology: None
    inspect_restored: Any = lambda _node, _timeout_s: None
    has_finished_start: Any = lambda _nodes, _timeout_s: True
    log_elections: Any = lambda: None


def hooks(adapter: object) -> AdapterHooks:
    """Return the adapter's hooks, with defaults for those that it lacks."""
    defined = {hook.name: getattr(adapter, hook.name) for hook in fields(AdapterHooks) if hasattr(adapter, hook.name)}
    return AdapterHooks(**defined)


def record_options(adapter: object, options: Mapping[str, Any]) -> dict[str, Any]:
    """Return an adapter's options as a run records them: without secrets, and complete enough for a replay."""
    settings = hooks(adapter).server_settings
    return hide_secrets(adapter, {**options, **settings.record()} if settings else options)


def leave_backup_out(options: Mapping[str, Any]) -> dict[str, Any]:
    """Return options without a backup and its user, for a test that must know every entry of the log."""
    left_out = ("backup", "user") if options.get("backup") else ()
    return {name: value for name, value in options.items() if name not in left_out}


def nodes_needed(adapter: object) -> bool:
    """Whether the system has nodes to start. ``memory`` has none."""
    return bool(hooks(adapter).nodes_needed)


def has_local_reads(adapter: object) -> bool:
    """Whether the system promises no more than that a read returns the node's own state."""
    return hooks(adapter).promises.get("register") == LOCAL_READS


def why_not_survived(adapter: object, *faults: str) -> str | None:
    """Return why a test with these faults of ``SURVIVES`` does not apply to a system, or None."""
    missing = [fault for fault in faults if fault not in hooks(adapter).survives]
    return f"the system does not promise to survive {_FAULT_PHRASES.get(missing[0], missing[0])}" if missing else None
