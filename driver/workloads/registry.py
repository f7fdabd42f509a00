"""Registry of workloads: a row and a class each, entry points of ``raftmon.workloads``, or a ``.py`` file.

It also checks that a system has what a workload needs, before the run if no connection is necessary for that.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any

from raftmon.adapters.base import Adapter, open_client
from raftmon.adapters.hooks import hooks
from raftmon.driver.workloads import coordination, deliveries, values
from raftmon.driver.workloads.base import Workload
from raftmon.driver.workloads.base import hooks as workload_hooks
from raftmon.setup.errors import InputError
from raftmon.setup.plugins.registry import first_line, kinds_of
from raftmon.setup.shipped_files import locate
from raftmon.setup.topology import NODE_NET, Host, Topology


def members_of(kind: type) -> list[str]:
    """Return the names that a Protocol requires."""
    names = [name for name, value in vars(kind).items() if callable(value) and not name.startswith("_")]
    return sorted({*names, *vars(kind).get("__annotations__", {})})


def _lacks(client: Any, kind: type) -> bool:
    return not all(hasattr(client, name) for name in members_of(kind))


def leave_out(workload: Workload, client: Any) -> list[str]:
    """Disable optional parts of a workload that the system's clients do not support. Describe each of them."""
    declared = workload_hooks(workload)
    sentences = []
    for capability, fallback in declared.optional.items():
        if _lacks(client, capability):
            declared.leave_out(capability)
            sentences.append(f"the system's clients have no {', '.join(members_of(capability))}: {fallback}")
    return sentences


def omit_missing_cas(name: str, parameters: Collection[str], client: Any) -> dict[str, Any]:
    """Return the parameter that turns cas off in the workload ``register`` if a client (or its class) has none.

    Empty if the user has given ``cas`` among the ``parameters``, or if the client is None because it is not known.
    """
    lacks_cas = name == "register" and client is not None and not hasattr(client, "cas")
    return {"cas": 0} if lacks_cas and "cas" not in parameters else {}


def check_client(workload: Workload, client: Any, system: str = "this system") -> None:
    """Raise InputError if a client (or its class) lacks what the workload needs."""
    lacking = [kind for kind in workload_hooks(workload).needs if _lacks(client, kind)]
    if lacking:
        missing_methods = "; ".join(f"{kind.__name__.lower()} ({', '.join(members_of(kind))})" for kind in lacking)
        raise InputError(
            f"the workload {workload.name} cannot run on {system}: its client lacks {missing_methods}. "
            "The workloads register and uniform need read, write and cas alone, and set does if a cas can create a key"
        )

    # The workload calls these methods unless the user sets an option to 0.
    for verb, option in workload_hooks(workload).verbs.items():
        if not hasattr(client, verb):
            raise InputError(
                f"the workload {workload.name} cannot run on {system}: its client has no method {verb}; "
                f"--workload-option {option}=0 does without"
            )


def check_fail_over(workload: Workload) -> None:
    """Raise InputError unless the workload's clients can change their node between any two calls."""
    if not workload_hooks(workload).can_fail_over:
        raise InputError(
            f"the clients of the workload {workload.name} cannot fail over, because their calls may depend on one "
            "connection: let them stay on their nodes, or choose a workload such as register "
            f"({locate('docs/reference/workloads.md')})"
        )


def fit_to_system(workload: Workload, adapter: Adapter) -> None:
    """Keep a workload from planning calls that the system's clients would refuse without sending them."""
    if not hooks(adapter).cas_creates:
        workload_hooks(workload).avoid_creating_cas()


def check_needs(workload: Workload, adapter: Adapter) -> None:
    """Raise InputError if the system's clients lack a method that the workload calls.

    An adapter can name the class of its clients (``client_class``). If it does not, and the system has
    nodes, nothing is checked here: ``check_client`` checks the first client that is connected.
    """
    fit_to_system(workload, adapter)
    if not workload_hooks(workload).needs and not workload_hooks(workload).verbs:
        return

    declared = hooks(adapter)
    client_class = declared.client_class()
    if client_class is not None:
        check_client(workload, client_class, adapter.name)
    elif not declared.nodes_needed:
        # A system without nodes can make a client right now, before any cluster runs.
        placeholder_node = Host(adapter.name, 0, NODE_NET)
        client = open_client(adapter, placeholder_node, 1.0, Topology((placeholder_node,)))
        check_client(workload, client, adapter.name)


@dataclass(frozen=True, slots=True)
class WorkloadKind:
    """The entry that registers a workload."""

    make: Callable[..., Workload]
    """The workload's class. Its keyword parameters are the options, with the types of their defaults."""
    summary: str
    """The clients' operations, in one line."""
    options: Mapping[str, str] = field(default_factory=dict)
    """The meaning of each parameter."""

    def parameters(self) -> Mapping[str, inspect.Parameter]:
        """Return the parameters of ``make``, with their defaults."""
        return inspect.signature(self.make).parameters


_COMMON = {
    "keys": "number of keys",
    "prefix": "prefix of every key",
    "choice": "distribution of keys: uniform, zipf or hot",
    "skew": "skew of zipf or hot",
    "session_s": "duration of one watch in seconds",
}
"""The meaning of parameters that several workloads have."""


def _declare(make: Callable[..., Workload], summary: str, **options: str) -> WorkloadKind:
    """Return the row of one of raftmon's own workloads. ``options`` are further meanings of parameters."""
    meanings = _COMMON | options
    return WorkloadKind(make, summary, {name: meanings[name] for name in inspect.signature(make).parameters})


WORKLOADS: dict[str, WorkloadKind] = {
    "register": _declare(
        values.RegisterWorkload,
        "reads, writes and compare-and-set on registers",
        reads="weight of reads",
        writes="weight of writes",
        cas="weight of cas",
    ),
    "uniform": _declare(
        values.UniformWorkload,
        "reckon's: reads and writes at scheduled times",
        max_key="largest key (keys are 0 to this)",
        payload_size="size of written values in bytes",
        write_ratio="fraction of writes",
    ),
    "set": _declare(
        values.SetWorkload,
        "adds elements to sets and reads whole sets",
        size="elements of a set before the next is started",
        sets="maximum number of sets",
        reads="fraction of reads",
        at_once="sets filled at the same time: this many elements have a key of their own",
    ),
    "append": _declare(
        values.AppendWorkload,
        "transactions of appends to and reads of lists",
        keys="number of lists in use at a time",
        most="maximum operations in a transaction",
        length="maximum length of a list",
    ),
    "bank": _declare(
        values.BankWorkload,
        "transfers between accounts and reads of all balances",
        accounts="number of accounts",
        balance="initial balance of each account",
        most="maximum amount of a transfer",
        reads="fraction of reads",
    ),
    "lock": _declare(
        coordination.LockWorkload,
        "read-modify-write of sets under the system's lock",
        locks="number of locks, each guarding one set",
        guard="fenced (sets in the system, written if the lock is held), stored, or memory (of the client host)",
        ttl_s="time to live of a lock's lease in seconds",
        hold_ms="pause between reading a set and writing it",
        long="fraction of holds that last twice the time to live (none with guard=memory)",
    ),
    "watch": _declare(
        deliveries.WatchWorkload,
        "writers, and watchers that resume where they stopped",
        slow="fraction of watches whose client reads slowly",
        slow_ms="pause of a slow watcher after each response",
    ),
    "lease": _declare(
        coordination.LeaseWorkload,
        "keys attached to leases that are renewed, revoked or expire",
        leases="leases a client holds at a time",
        ttl_s="requested time to live in seconds",
        renewals="rounds of keep-alives in the life of a lease",
        pause_ms="pause between two operations of a client",
        revoked="fraction of leases that are revoked",
    ),
    "kubernetes": _declare(
        deliveries.KubernetesWorkload,
        "lists, watches, changes by mod revision and compaction, as Kubernetes does",
        objects="number of objects",
        page="items in a page of a list",
        compact_s="time between compactions in seconds",
        leased="fraction of objects under leases",
    ),
    "txn": _declare(
        coordination.TxnWorkload,
        "random small transactions with comparisons on value, version and revision",
        most="maximum comparisons, and steps of a branch",
    ),
    "queue": _declare(
        deliveries.QueueWorkload,
        "producers and consumers of queues, drained at the end",
        queues="number of queues",
        enqueues="fraction of enqueues",
        ack="manual (acknowledged by the consumer: at least once) or auto (at most once)",
    ),
    "log": _declare(
        deliveries.LogWorkload,
        "records sent to and polled from logs, one by one or in transactions",
        logs="number of logs",
        sends="fraction of sends; the others poll",
        transactions="records of a transaction (0: none)",
        aborts="fraction of transactions that the client gives up",
    ),
    "reads": _declare(
        values.ReadsWorkload,
        "writes, and reads: linearizable, at a past revision, of a node's own store",
        writes="weight of writes",
        reads="weight of linearizable reads",
        past="weight of reads at a past revision",
        local="weight of reads of the node's own store",
        far="maximum age of a past read, in revisions",
    ),
    "mixed": _declare(
        deliveries.MixedWorkload,
        "registers, transactions and watches on the same keys",
        transactions="fraction of transactions",
        watchers_every="one in this many clients watches",
    ),
}


def _declare_user_class(_name: str, workload_class: Any) -> WorkloadKind:
    kind = WorkloadKind(workload_class, first_line(workload_class))
    kind.parameters()  # raises if it has no parameters, because it is then not a workload
    return kind


_VERBS = ("parameters", "slot", "perform")
_KINDS = kinds_of(WorkloadKind, "raftmon.workloads", "docs/reference/workloads.md", _VERBS, _declare_user_class)


def workload_names() -> list[str]:
    """Return the names that ``workload`` knows, built-in ones first."""
    return _KINDS.names(WORKLOADS)


def workload_kinds() -> dict[str, WorkloadKind]:
    """Return every workload's row by name, including those of installed packages."""
    return _KINDS.rows(WORKLOADS)


def workload_kind(name: str) -> WorkloadKind:
    """Return the row of a workload, by name or ``.py`` path. Raises InputError with the available names."""
    return _KINDS.find(name, WORKLOADS)


def workload(name: str, parameters: Mapping[str, Any] | None = None) -> Workload:
    """Return a new workload. Raises InputError if the name or a parameter is unknown."""
    kind = workload_kind(name)
    known = list(kind.parameters())
    for given in parameters or {}:
        if given not in known:
            raise InputError(f"the workload {name} has no parameter {given!r}; it has {', '.join(known)}")

    try:
        return kind.make(**(parameters or {}))
    except TypeError as error:
        raise InputError(f"the workload {name} was given a parameter it cannot use: {error}") from error


def parameters_of(name: str, options: Iterable[str] = (), **common: Any) -> dict[str, Any]:
    """Return a workload's parameters from texts ``name=value``, converted to the type of the parameter's default.

    ``common`` are options that the command line has for all workloads (``keys``). Those that this workload lacks are
    left out, and ``options`` override them. Raises InputError if a text is not a parameter.
    """
    known = workload_kind(name).parameters()
    parameters = {key: value for key, value in common.items() if key in known}
    for option in options:
        key, has_value, text = option.partition("=")
        key = key.strip().replace("-", "_")
        if not has_value or key not in known:
            raise InputError(
                f"--workload-option {option!r} is not understood: write NAME=VALUE; {name} has {', '.join(known)}"
            )
        parameters[key] = _convert_option(text.strip(), known[key].default, option)
    return parameters


def _convert_option(text: str, default: Any, option: str) -> Any:
    """Convert the text of an option to the type of its default. Raises InputError."""
    kind = type(default)
    if kind is str:
        return text
    try:
        return int(text) if kind is int else float(text)
    except ValueError:
        wanted = "a whole number" if kind is int else "a number"
        raise InputError(f"--workload-option {option!r}: {text!r} is not {wanted}") from None
