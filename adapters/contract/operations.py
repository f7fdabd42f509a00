"""Contract checks for cluster operations, which are skipped if the system lacks them, and for nodes that fail."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable
from typing import Any

from raftmon.adapters.base import Client, Definite
from raftmon.adapters.capabilities import (
    Compact,
    Defragment,
    Leader,
    Members,
    MoveLeader,
    NodeClock,
    Snapshot,
    capability,
)
from raftmon.adapters.contract.cluster import SERVES_S, Broken, Context, Skipped, expect
from raftmon.adapters.hooks import hooks
from raftmon.adapters.readiness import Readiness
from raftmon.setup.plugins.user_code import with_place
from raftmon.setup.topology import Host
from raftmon.setup.util.numeric_order import sort_numerically
from raftmon.setup.util.waiting import NotInTime, eventually, retry, until

_CALL_S = 10.0
_ELECTION_S = 15.0
_MEMBERS_S = 90.0  # nats-server elects its own group's leader anew when a member goes, and refuses everything meanwhile
_CLOCK_TOLERANCE_S = 1.6  # an HTTP date has whole seconds
_KEYS = 20


def _require_capability(context: Context, kind: type) -> Any:
    implementation = capability(context.adapter, kind)
    if implementation is None:
        raise Skipped(f"the adapter has no capability {kind.__name__}")
    context.needs_nodes()
    return implementation


def _await_single_leader(context: Context, system: Any) -> Host:
    leaders: list[Host] = []

    def one_leads() -> bool:
        statuses = {node: system.leadership(node, 1.0) for node in context.nodes}
        leaders[:] = [node for node, status in statuses.items() if status is not None and status.leads]
        return len(leaders) == 1

    if not until(one_leads, _ELECTION_S):
        raise Broken(
            f"in {_ELECTION_S:g} s there was never exactly one node that reported being the leader, but {len(leaders)}"
        )
    return leaders[0]


def one_node_leads(context: Context) -> None:
    """In a healthy cluster, exactly one node reports that it is the leader."""
    _await_single_leader(context, _require_capability(context, Leader))


def nodes_tell_the_time(context: Context) -> None:
    """Every node reports the time of its own clock."""
    system = _require_capability(context, NodeClock)
    for node in context.nodes:
        before_s = time.time()
        node_time_s = system.node_time(node, _CALL_S)
        if node_time_s is None:
            raise Broken(f"{node.name} serves and did not report its time")
        if not before_s - _CLOCK_TOLERANCE_S <= node_time_s <= time.time() + _CLOCK_TOLERANCE_S:
            raise Broken(f"{node.name} reported a time that is {node_time_s - before_s:+.1f} s off")


def _keeps_every_key(context: Context, kind: type, operate: Callable[[Any, Host], str]) -> None:
    """Check that ``operate``, an operation of the capability ``kind``, loses no key when each node runs it."""
    system = _require_capability(context, kind)
    name = kind.__name__.lower()
    with context.client() as client:
        for number in range(_KEYS):
            client.write(f"contract-{name}-{number}", number)

        for node in context.nodes:
            client.write(f"contract-{name}", node.name)  # something new, or there may be nothing to do
            description = operate(system, node)
            if not isinstance(description, str) or not description:
                raise Broken(f"{name} of {node.name} did not say what it did, but {description!r}")

        for number in range(_KEYS):
            value = client.read(f"contract-{name}-{number}")
            if value != number:
                raise Broken(f"after {name} a key that held {number} reads {value!r}")


def compact_keeps_every_key(context: Context) -> None:
    """A compaction through each node loses no key."""
    _keeps_every_key(context, Compact, lambda system, node: system.compact(node, _CALL_S))


def defragment_keeps_every_key(context: Context) -> None:
    """Defragmenting every node's database loses no key."""
    _keeps_every_key(context, Defragment, lambda system, node: system.defragment(node, _CALL_S))


def snapshot_keeps_every_key(context: Context) -> None:
    """Every node saves a snapshot and continues to serve."""
    _keeps_every_key(context, Snapshot, lambda system, node: system.snapshot(node, _CALL_S))


def leader_hands_over(context: Context) -> None:
    """The leader hands over its leadership on request. Another node becomes the leader, and writes succeed."""
    system = _require_capability(context, MoveLeader)
    if len(context.nodes) < 2:
        raise Skipped("a cluster of one node has no other node to hand its leadership to")

    leader = _await_single_leader(context, system)
    other = next(node for node in context.nodes if node != leader)
    for _ in range(2):  # a busy node may give a transfer up
        system.move_leader(leader, other, _CALL_S)
        if until(lambda: _await_single_leader(context, system) != leader, _ELECTION_S):
            break
    else:
        raise Broken(f"{leader.name} was asked twice to hand over and leads still after {_ELECTION_S:g} s")

    with context.client(other) as client:
        try:
            retry(lambda: client.write("contract-moved", leader.name), _ELECTION_S)
        except Exception as error:
            raise Broken(f"no write was served after the leader had handed over: {error}") from error


def _until(done: Callable[[], bool], what: str) -> None:
    """Repeat a call until it returns true. Errors in the meantime are reported only if it never does."""
    try:
        eventually(done, what, _MEMBERS_S, not_yet=(Exception,))
    except NotInTime as error:
        raise Broken(str(error)) from error


def member_leaves_and_joins(context: Context) -> None:
    """Every node lists all members. A removed member joins again with an empty disk, and then serves all data."""
    system = _require_capability(context, Members)
    if len(context.nodes) < 3:
        raise Skipped("a cluster of fewer than three nodes has no majority while one of them is away")

    leader = None if capability(context.adapter, Leader) is None else _await_single_leader(context, system)
    leaving = next(node for node in reversed(context.nodes) if node != leader)  # some leaders do not remove themselves
    staying = next(node for node in context.nodes if node != leaving)
    names = {node.name for node in context.nodes}

    def members(through: Host) -> set[str]:
        return set(system.members(through, _CALL_S))

    for node in context.nodes:
        _until(lambda node=node: members(node) == names, f"{node.name} names {', '.join(sorted(names))} as members")  # type: ignore[misc]

    def try_remove() -> bool:
        if leaving.name in members(staying):
            system.remove_member(staying, leaving, _CALL_S)
        return leaving.name not in members(staying)

    def try_add() -> bool:
        if leaving.name not in members(staying):
            system.add_member(staying, leaving, _CALL_S)
        if len(current := members(staying)) == len(names):
            return True
        raise Broken(f"the members are {', '.join(sort_numerically(current))}")

    # Remove the member, and write a key that it does not receive.
    _until(try_remove, f"{staying.name} removes {leaving.name}")
    context.cluster.kill(leaving)
    with context.client(staying) as client:

        def try_write() -> bool:
            client.write("contract-member", leaving.name)
            return True

        _until(try_write, "the others serve a write")

    # Add it again. Some systems add only a node that runs, and others must add it before it starts.
    if hooks(system).joins_running:
        context.cluster.start_empty(leaving)
        _until(try_add, f"{staying.name} adds {leaving.name}, which runs already")
    else:
        _until(try_add, f"{staying.name} adds {leaving.name}")
        context.cluster.start_empty(leaving)
    context.cluster.wait_ready(leaving)
    with context.client(leaving) as client:
        _until(lambda: client.read("contract-member") == leaving.name, f"{leaving.name} serves what it never saw")


def cut_off_node_acknowledges_nothing(context: Context) -> None:
    """A leader that is isolated from all other nodes acknowledges no write."""
    context.needs_nodes()
    if len(context.nodes) < 3:
        raise Skipped("in a cluster of fewer than three nodes a single one may be the majority")
    promised = hooks(context.adapter).needs_majority
    if promised is False:
        raise Skipped("the adapter says that a node acknowledges writes which no majority has (needs_majority = False)")

    if isinstance(context.adapter, Leader):
        node = _await_single_leader(context, context.adapter)
    else:
        node = context.serving()[0]

    with context.cluster.cut_off(node), context.client(node) as client:
        try:
            client.write("contract-cut-off", node.name)
        except Exception:  # refused, or no answer in time: as it should be
            acknowledged = False
        else:
            acknowledged = True
        if acknowledged:  # perhaps by another node, which the client found
            try:
                expect_elsewhere(context, node, "contract-cut-off", node.name, f"a write on {node.name}, cut off,")
            except Definite:
                failure = Broken if promised else Skipped
                raise failure(
                    f"{node.name} was cut off from all others and acknowledged a write, which no other node can read; "
                    "if the system promises a majority, that is a fault: give needs_majority = True, or else False"
                ) from None
    context.cluster.wait_ready(node)


SLACK_S = 1.0  # beyond a time-out, for a machine that is busy
RECOVERY_S = 5.0


def _write_until_acknowledged(client: Client, key: str, value: Any, timeout_s: float) -> None:
    """Write until it is acknowledged. After a fault, the outcome may be unknown before the cluster serves again."""
    try:
        retry(lambda: client.write(key, value), SERVES_S + timeout_s)
    except Exception as error:
        raise Broken(f"a healed cluster acknowledged no write: {with_place(error)}") from error


def dead_or_stopped_node_fails_in_time(context: Context) -> None:
    """An operation on a dead or stopped node ends within its timeout. It is ok only if another node executed it."""
    context.needs_nodes()
    node = context.nodes[-1]
    kill = (context.cluster.kill, context.cluster.start)
    pause = (context.cluster.pause, context.cluster.resume)
    for state, (inject, heal) in {"dead": kill, "stopped": pause}.items():
        with context.client(node) as client, context.client() as writer:
            _write_until_acknowledged(writer, "contract-dead", state, context.timeout_s)
            with contextlib.suppress(Definite):  # it is connected now, as far as the node serves
                client.read("contract-dead")

            inject(node)
            try:
                _check_unavailable_node(context, node, client, state)
            finally:
                heal(node)


def _check_unavailable_node(context: Context, node: Host, client: Client, state: str) -> None:
    """Check that a node is not ready, and that each operation of its client fails in time or succeeds elsewhere.

    ``state`` is "dead" or "stopped". It is also the current value of the key.
    """
    if Readiness(context.adapter, context.cluster.topology).ask(node, min(context.timeout_s, 1.0)):
        raise Broken(f"ready said that a {state} node serves")

    for name, call, value_afterwards in (
        ("read", lambda: client.read("contract-dead"), state),
        ("write", lambda: client.write("contract-dead", "x"), "x"),
        ("cas", lambda: client.cas("contract-dead", "x", "y"), "y"),
    ):
        if _done_in_time(f"{name} on a {state} node", call, context.timeout_s):
            expect_elsewhere(context, node, "contract-dead", value_afterwards, f"a {name} on a {state} node")


def _done_in_time(what: str, call: Callable[[], Any], timeout_s: float) -> bool:
    """Return whether a call succeeds. Raises Broken if it fails later than its timeout allows."""
    began = time.monotonic()
    try:
        call()
    except Exception:
        took_s = time.monotonic() - began
        if took_s > timeout_s + SLACK_S:
            raise Broken(f"a {what} took {took_s:.1f} s to fail; its time-out is {timeout_s:g} s") from None
        return False
    return True


def expect_elsewhere(context: Context, node: Host, key: str, value: Any, what: str) -> None:
    """Check an operation that succeeded although ``node`` was unavailable. ``what`` describes it.

    That is correct only if the client used another node. Raises Broken unless another node reads ``value``.
    """
    if len(context.nodes) < 2:
        raise Broken(f"{what} came back as done")
    with context.client(context.serving(but=node)[0]) as witness:
        # A read may fail while the cluster finds out which node is out of reach.
        actual = retry(lambda: witness.read(key), RECOVERY_S + context.timeout_s, Definite)
    if actual != value:
        raise Broken(f"{what} came back as done, and another node reads {actual!r}")


def acknowledged_writes_survive_a_restart(context: Context) -> None:
    """An acknowledged write survives a crash of the node, and a client from before the crash reconnects by itself."""
    context.needs_nodes()
    node = context.serving()[0]
    with context.client(node) as client:
        _write_until_acknowledged(client, "contract-kept", "kept", context.timeout_s)
        context.cluster.kill(node)
        context.cluster.start(node)

        try:
            value = retry(lambda: client.read("contract-kept"), RECOVERY_S + context.timeout_s)
        except Exception as error:
            if isinstance(error, Definite) and node not in context.serving():
                with context.client() as witness:  # the node is no longer the leader, and refuses reads
                    value = retry(lambda: witness.read("contract-kept"), SERVES_S)
            else:
                try:  # the restart may have begun a long election
                    value = retry(lambda: client.read("contract-kept"), SERVES_S)
                except Exception as last:
                    raise Broken(f"a client did not find its restarted node again: {last}") from last
        expect(value, "kept", "a read after the node was killed and restarted")


OPERATION_CHECKS: tuple[Callable[[Context], None], ...] = (
    one_node_leads,
    nodes_tell_the_time,
    compact_keeps_every_key,
    defragment_keeps_every_key,
    snapshot_keeps_every_key,
    leader_hands_over,
    member_leaves_and_joins,
    cut_off_node_acknowledges_nothing,
)
