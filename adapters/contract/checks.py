"""Contract checks that apply to every adapter, one function per promise. Each raises Broken or Skipped with a reason.

A relay between a client and a node can drop responses. The node then executes a request, but the client gets no
response. This distinguishes adapters that retry, or guess the outcome, from correct ones.
"""

from __future__ import annotations

import contextlib
import socket
import threading
import time
from collections.abc import Callable, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import replace
from typing import Any

from raftmon.adapters.base import Client, Definite
from raftmon.adapters.contract.cluster import RELAY, Broken, Context, ContractCluster, Skipped, expect
from raftmon.adapters.contract.operations import (
    OPERATION_CHECKS,
    acknowledged_writes_survive_a_restart,
    dead_or_stopped_node_fails_in_time,
)
from raftmon.adapters.contract_results import CheckResult
from raftmon.adapters.hooks import CRASH, has_local_reads, hooks
from raftmon.adapters.outcomes import must_be_done
from raftmon.setup.plugins.user_code import with_place
from raftmon.setup.topology import Host, Topology

Address = tuple[str, int] | str
_CHUNK = 1 << 16
_BACKLOG = 16
_RECORDED_BYTES = 1 << 20


def _create_socket(address: Address) -> socket.socket:
    stream = socket.socket(socket.AF_UNIX if isinstance(address, str) else socket.AF_INET, socket.SOCK_STREAM)
    if not isinstance(address, str):
        stream.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    return stream


class TcpRelay:
    """Context manager that listens at ``address``, and forwards everything to ``target`` and back.

    After ``mute``, the client's bytes still reach the node, but its responses on the current connections are dropped.
    ``cut`` closes these connections. New connections work, so a retry would succeed. ``asked`` has the first megabyte
    that clients sent.
    """

    def __init__(self, address: Address, target: Address) -> None:
        self.connections = 0
        self.asked = b""
        self._target = target
        self._listener = _create_socket(address)
        self._listener.bind(address)
        self._listener.listen(_BACKLOG)
        self._lock = threading.Lock()
        self._open: dict[socket.socket, socket.socket] = {}  # client's side -> node's side
        self._muted: dict[socket.socket, int] = {}  # how many responses are still forwarded
        self._thread = threading.Thread(target=self._accept, name="relay", daemon=True)

    def __enter__(self) -> TcpRelay:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        with contextlib.suppress(OSError):
            self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()
        self.cut()
        self._thread.join(5)

    def mute(self, after: int = 0) -> None:
        """Drop the node's responses on the current connections, after ``after`` more of them."""
        with self._lock:
            self._muted.update(dict.fromkeys(self._open, after))

    def cut(self) -> None:
        """Close both ends of the current connections."""
        with self._lock:
            # They stay muted, because a pump may have read a response that it has not forwarded yet.
            connections = self._open
            self._open = {}
        for client_side, node_side in connections.items():
            for end in (client_side, node_side):
                with contextlib.suppress(OSError):
                    end.shutdown(socket.SHUT_RDWR)

    def _forwards_response(self, client_side: socket.socket) -> bool:
        """Count one response on a connection, and return whether the client may get it."""
        with self._lock:
            responses_left = self._muted.get(client_side)
            if responses_left:
                self._muted[client_side] = responses_left - 1
        return responses_left is None or responses_left > 0

    def _accept(self) -> None:
        """Connect each new client to the node, with one copying thread per direction, until the listener is closed."""
        while True:
            try:
                client_side, _ = self._listener.accept()
            except OSError:
                return

            node_side = _create_socket(self._target)
            try:
                node_side.connect(self._target)
            except OSError:
                client_side.close()
                node_side.close()
                continue

            with self._lock:
                self.connections += 1
                self._open[client_side] = node_side
            for source, sink in ((client_side, node_side), (node_side, client_side)):
                threading.Thread(
                    target=self._pump, args=(source, sink, client_side), name="relay-pump", daemon=True
                ).start()

    def _pump(self, source: socket.socket, sink: socket.socket, client_side: socket.socket) -> None:
        """Copy one direction of a connection until it ends. Requests are recorded, and muted responses are dropped."""
        is_from_client = source is client_side
        with contextlib.suppress(OSError):
            while data := source.recv(_CHUNK):
                if is_from_client and len(self.asked) < _RECORDED_BYTES:
                    self.asked += data
                if is_from_client or self._forwards_response(client_side):
                    sink.sendall(data)

        with self._lock:
            self._open.pop(client_side, None)
            if not is_from_client:
                self._muted.pop(client_side, None)
        for end in (source, sink):
            with contextlib.suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)
        source.close()  # the other pump may still write to its own end; it ends by the shutdown


_THREADS = 4
_INCREMENTS = 15
_COUNTING_S = 10.0
"""Seconds without any successful cas after which the check fails."""
_LOST_KEY = "contract-lost"
_FORWARDED_RESPONSES = (0, 0, 1, 2, 3, 4)
"""How many answers a client is given before one is lost: a cas may begin by reading. The first is tried twice, as on a
busy machine a client may give its connection up before it has sent anything."""


Check = Callable[[Context], None]


def _expect_failed_cas(client: Client, key: str, expected: Any, new: Any, current: Any) -> None:
    """Check that a cas fails definitely, reports the true value if it reports one, and leaves the value unchanged."""
    cas: Callable[..., object] = client.cas  # it should return nothing
    try:
        must_be_done("cas", cas(key, expected, new))
    except Definite as failure:
        if failure.has_seen:
            expect(failure.seen, current, f"what a cas({expected!r} -> {new!r}) that failed says it saw")
    else:
        raise Broken(f"cas({expected!r} -> {new!r}) succeeded although the key held {current!r}")
    expect(client.read(key), current, "a read after a cas that failed")


def ready_node_says_so(context: Context) -> None:
    """``ready`` returns True for a node that serves requests."""
    for node in context.nodes:
        if not context.adapter.ready(node, context.cluster.topology, context.timeout_s):
            raise Broken(f"ready said that {node.name} does not serve, but it does")


def key_never_written_reads_none(context: Context) -> None:
    """Reading a key that was never written returns None."""
    with context.client() as client:
        expect(client.read("contract-never"), None, "a read of a key that was never written")


def write_is_read_back_through_every_node(context: Context) -> None:
    """A value that is written through one node is read through every node that serves."""
    for number, writer in enumerate(context.serving()):
        with context.client(writer) as client:
            client.write("contract-all", number)
        for reader in context.nodes:
            with context.client(reader) as client:
                try:
                    value = client.read("contract-all")
                except Definite:
                    if reader == writer:
                        raise
                    continue  # a follower may refuse reads
                expect(value, number, f"a read through {reader.name} of {writer.name}'s write")


def values_keep_their_kind(context: Context) -> None:
    """Numbers are read as numbers, and strings as strings."""
    with context.client() as client:
        for value in (0, 17, -3, 2**53 + 1, "", "17", "two words", "ünïcode"):
            client.write("contract-kind", value)
            expect(client.read("contract-kind"), value, f"a read after write({value!r})")


def keys_are_apart(context: Context) -> None:
    """Writing one key changes no other."""
    with context.client() as client:
        for key in ("contract-a", "contract-ab", "contract-b"):
            client.write(key, key)
        for key in ("contract-a", "contract-ab", "contract-b"):
            expect(client.read(key), key, f"a read of {key}")


def cas_sets_what_it_expects_and_nothing_else(context: Context) -> None:
    """A cas succeeds on the value it expects; otherwise it fails definitely and changes nothing."""
    with context.client() as client:
        client.write("contract-cas", 1)
        client.cas("contract-cas", 1, 2)
        expect(client.read("contract-cas"), 2, "a read after cas(1 -> 2)")
        _expect_failed_cas(client, "contract-cas", expected=1, new=3, current=2)
        _expect_failed_cas(client, "contract-cas", expected="2", new=3, current=2)
        client.cas("contract-cas", 2, 2)
        expect(client.read("contract-cas"), 2, "a read after cas(2 -> 2)")


def cas_from_none_creates(context: Context) -> None:
    """A cas that expects None sets a key that was never written, and no other."""
    with context.client() as client:
        _expect_failed_cas(client, "contract-create", expected=1, new=2, current=None)
        client.cas("contract-create", None, 3)
        expect(client.read("contract-create"), 3, "a read after cas(None -> 3)")
        _expect_failed_cas(client, "contract-create", expected=None, new=4, current=3)


def cas_is_atomic(context: Context) -> None:
    """No increment is lost if several threads increment a number by cas, through all nodes."""
    with context.client() as client:
        client.write("contract-count", 0)

    errors: list[str] = []
    nodes = context.serving()
    # Shared by the threads, because on a slow system one of them may lose every race.
    last_success_s = time.monotonic()

    def count(node: Host) -> None:
        """Increment the counter through one node, repeating each refused cas. Failures are added to ``errors``."""
        nonlocal last_success_s
        try:
            with context.client(node) as client:
                done = 0
                while done < _INCREMENTS:
                    try:
                        value = client.read("contract-count")
                        client.cas("contract-count", value, value + 1)
                        done += 1
                        last_success_s = time.monotonic()
                    except Definite as refusal:
                        if time.monotonic() > last_success_s + _COUNTING_S:
                            raise Broken(f"no cas succeeded for {_COUNTING_S:g} s, the last one: {refusal}") from None
        except Broken as broken:
            errors.append(str(broken))
        except Exception as error:
            errors.append(f"on a healthy cluster a client that counted got {with_place(error)}")

    threads = [threading.Thread(target=count, args=(nodes[number % len(nodes)],)) for number in range(_THREADS)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()

    if errors:
        raise Broken(errors[0])
    with context.client() as client:
        expect(client.read("contract-count"), _THREADS * _INCREMENTS, "a counter, after all had counted,")


def lost_answer_is_unknown(context: Context) -> None:
    """A cas whose response was lost is not reported as failed, and is not sent again."""
    port = hooks(context.adapter).client_port
    if port is None:
        raise Skipped("the adapter has no client_port, so nothing can be put between client and node")

    # A cas may need several round trips. Let more and more responses through, until the one to its write is lost.
    for forwarded_responses in _FORWARDED_RESPONSES:
        outcome, passed_relay, value = _lose_an_answer(context, port, forwarded_responses)
        took_effect = value == 2  # the cas changes 1 to 2
        if took_effect:
            break

    if not passed_relay or not took_effect:
        reason = "found another way to the leader, past the relay" if took_effect else "never sent its cas"
        raise Skipped(f"its client {reason}")

    error = outcome.exception()
    if error is None:
        raise Broken("a cas whose answer was lost was reported as done: was it sent again, or never awaited?")
    if isinstance(error, Definite):
        raise Broken(f"a cas whose answer was lost took effect, but was reported as certainly failed: {error}")


def _lose_an_answer(context: Context, port: int, forwarded_responses: int) -> tuple[Future[None], bool, Any]:
    """Send a cas from 1 to 2 through a relay that forwards only ``forwarded_responses`` responses.

    Return the outcome of the cas, whether its request passed the relay, and the key's value afterwards.
    """
    node = context.serving()[0]
    relayed = Host(node.name, RELAY.index, RELAY.net)
    patient = replace(context, timeout_s=_COUNTING_S)  # only the client behind the relay is tested
    with patient.client(node) as witness, TcpRelay((RELAY.address, port), (node.address, port)) as relay:
        witness.write(_LOST_KEY, 1)
        with contextlib.closing(context.connected(relayed, Topology((relayed,)))) as client:
            try:
                expect(client.read(_LOST_KEY), 1, "a read through a relay")
            except Definite as refusal:
                raise Skipped(
                    f"its client does not keep to one address, so nothing can be put between: {refusal}"
                ) from None

            is_plaintext = _LOST_KEY.encode() in relay.asked
            cas_offset = len(relay.asked)
            relay.mute(forwarded_responses)
            # Once a direct client sees the new value, cut the connection on which the cas waits for its response.
            with ThreadPoolExecutor(1) as pool:
                outcome = pool.submit(client.cas, _LOST_KEY, 1, 2)
                while not outcome.done() and witness.read(_LOST_KEY) != 2:
                    continue
                relay.cut()

        # If the protocol does not show keys as text, any bytes from the client count as the cas.
        cas_bytes = relay.asked[cas_offset:]
        passed_relay = _LOST_KEY.encode() in cas_bytes if is_plaintext else bool(cas_bytes)
        return outcome, passed_relay, witness.read(_LOST_KEY)


def close_never_raises(context: Context) -> None:
    """``close`` may be called twice."""
    client = context.connected(context.serving()[0])
    client.read("contract-never")
    try:
        client.close()
        client.close()
    except Exception as error:
        raise Broken(f"close raised {with_place(error)}") from error


CHECKS: tuple[Check, ...] = (
    ready_node_says_so,
    key_never_written_reads_none,
    write_is_read_back_through_every_node,
    values_keep_their_kind,
    keys_are_apart,
    cas_sets_what_it_expects_and_nothing_else,
    cas_from_none_creates,
    cas_is_atomic,
    lost_answer_is_unknown,
    close_never_raises,
    *OPERATION_CHECKS,
    acknowledged_writes_survive_a_restart,
    dead_or_stopped_node_fails_in_time,
)


def _with_deaths(context: Context, sentence: str) -> str:
    """Name the nodes that ended by themselves, as the system and not the adapter is then the likely cause."""
    deaths = context.cluster.deaths() if isinstance(context.cluster, ContractCluster) else []
    return "; ".join((sentence, *deaths))


_NEED_CAS = (cas_sets_what_it_expects_and_nothing_else, cas_from_none_creates, cas_is_atomic, lost_answer_is_unknown)
_ALLOW_STALE_READS = (ready_node_says_so, key_never_written_reads_none, close_never_raises)


def _skip_unclaimed(check: Check, context: Context) -> None:
    """Raise Skipped if a check needs what the system does not claim."""
    declared = hooks(context.adapter)
    client_class = declared.client_class()
    if check in _NEED_CAS and client_class is not None and not hasattr(client_class, "cas"):
        raise Skipped("the system's clients have no cas")
    if check is cas_from_none_creates and not declared.cas_creates:
        raise Skipped("the system's cas cannot create a key")
    if check is acknowledged_writes_survive_a_restart and CRASH not in declared.survives:
        raise Skipped("the system does not promise to survive a crash")
    if check not in _ALLOW_STALE_READS and has_local_reads(context.adapter):
        raise Skipped("the system's reads may be stale; raftmon test sanity allows for that")


def run_contract(
    context: Context, on_result: Callable[[CheckResult], None] = lambda _: None, checks: Sequence[Check] = CHECKS
) -> list[CheckResult]:
    """Run all checks, and call ``on_result`` for each. An unexpected exception is a violation, too."""
    results = []
    for check in checks:
        name = check.__name__
        promise = (check.__doc__ or name).strip()
        try:
            _skip_unclaimed(check, context)
            check(context)
            result = CheckResult(name, promise, True)
        except Skipped as reason:
            result = CheckResult(name, promise, None, str(reason))
        except Broken as broken:
            result = CheckResult(name, promise, False, _with_deaths(context, str(broken)))
        except Exception as error:
            result = CheckResult(name, promise, False, _with_deaths(context, with_place(error)))
        results.append(result)
        on_result(result)
    return results
