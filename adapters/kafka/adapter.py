"""Adapter for Kafka 4 with KRaft: each node is a broker and a controller. Logs have one partition, on every node."""

from __future__ import annotations

import base64
import contextlib
import json
import os
import secrets
import socket
import struct
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple

from raftmon.adapters.base import Client, NodeCommand, clients_are
from raftmon.adapters.capabilities import Leadership
from raftmon.adapters.hooks import CRASH, CRASH_OF_MOST
from raftmon.adapters.kafka.client import REGISTERS, KafkaClient, import_library
from raftmon.adapters.kafka.codec_layouts import METADATA, FieldReader
from raftmon.adapters.kafka.server import CLUSTER, FIRST_METADATA, LIBRARIES
from raftmon.adapters.options import Options, program
from raftmon.adapters.polling import ask_until
from raftmon.setup.errors import InputError, RaftmonError
from raftmon.setup.topology import Host, Topology

_METADATA = 3
_INIT_PRODUCER_ID = 22
DESCRIBE_QUORUM = 55
_MAX_RESPONSE_BYTES = 1 << 24
METADATA_LOG = b"\x02\x13__cluster_metadata\x02" + bytes(7)
"""The cluster's metadata in a request: a list of one topic with one partition."""
_REPLICAS = "[ node:i directory:u/2 end:q fetched:q/1 caught_up:q/1 ]"
QUORUM = (
    "error:h message:s/2 topics:[ topic:s parts:[ part:i error:h message:s/2 leader:i epoch:i high:q "
    f"voters:{_REPLICAS} observers:{_REPLICAS} ] ] nodes:[/2 node:i listeners:[ name:s host:s port:h ] ]"
)


class LogState(NamedTuple):
    """The leader of a log, its epoch, and the nodes in sync, by their numbers. A leader of -1 means none."""

    leader: int
    epoch: int
    in_sync: tuple[int, ...]


def ask_node(
    address: str, port: int, api: int, version: int, body: bytes, layout: str, timeout_s: float
) -> dict[str, Any]:
    """Send one request on a separate connection, and return the response. Raises OSError or ValueError."""
    with socket.create_connection((address, port), timeout_s) as connection:
        connection.settimeout(timeout_s)
        name = b"raftmon"
        # The header has the API key, its version, a correlation id, the client's name, and no tagged fields.
        request = struct.pack(">hhih", api, version, 1, len(name)) + name + b"\0" + body
        connection.sendall(struct.pack(">i", len(request)) + request)

        with connection.makefile("rb") as file:
            size = int.from_bytes(file.read(4), "big")
            if not 4 < size < _MAX_RESPONSE_BYTES:
                raise ValueError("no answer")
            reader = FieldReader(file.read(size), 4)  # after the request's number

    try:
        reader.tags()
        return reader.read(layout, version)
    except (ValueError, IndexError, struct.error) as error:
        raise ValueError("the answer ends early") from error


def log_state(address: str, port: int, log: str, timeout_s: float) -> LogState:
    """Return the state of partition 0 of ``log``, as known to this node. Raises OSError or ValueError."""
    # Each structure ends with a zero byte, for no tagged fields.
    topics = compact_list([compact_text(log.encode()) + b"\0"])
    body = topics + bytes(3) + b"\0"  # three flags that are false
    response = ask_node(address, port, _METADATA, version=9, body=body, layout=METADATA, timeout_s=timeout_s)
    for topic in response["topics"]:
        for part in topic["parts"]:
            return LogState(part["leader"], part["epoch"], tuple(part["isr"]))
    raise ValueError(f"the node knows no log {log}")


def gives_producer_ids(address: str, port: int, timeout_s: float) -> bool:
    """Whether the node gives an idempotent producer its id.

    A node gets a block of ids from the controller at the first request. From then on it needs no controller for them.
    Raises OSError or ValueError if it does not answer.
    """
    body = b"\0" + struct.pack(">i", 60_000) + b"\0"  # no transactional id, a timeout, no tagged fields
    layout = "throttle:i error:h producer:q epoch:h"
    response = ask_node(address, port, _INIT_PRODUCER_ID, version=2, body=body, layout=layout, timeout_s=timeout_s)
    return not response["error"]


def quorum_leader(address: str, port: int, timeout_s: float) -> tuple[int, int]:
    """Return (number of the metadata log's leader, its epoch). Others refuse. Raises OSError or ValueError."""
    response = ask_node(address, port, DESCRIBE_QUORUM, 0, METADATA_LOG, QUORUM, timeout_s)
    if response["error"] or not response["topics"]:
        raise ValueError("refused")
    partition = response["topics"][0]["parts"][0]
    leader = -1 if partition["error"] else partition["leader"]
    return leader, partition["epoch"]


class KafkaNative:
    """Makes clients of ``confluent_kafka``. Settings are librdkafka's, with ``_`` for each dot."""

    def __init__(self, address: str, timeout_s: float, libraries: str) -> None:
        self.module = import_library("confluent_kafka", libraries)
        self._libraries = libraries
        self._clients: list[Any] = []
        self._common = {"bootstrap.servers": address, "log_level": 0, "socket.timeout.ms": round(timeout_s * 1000)}

    def admin(self, **settings: Any) -> Any:
        """Return an ``AdminClient``."""
        return self._keep_alive(
            import_library("confluent_kafka.admin", self._libraries).AdminClient(self._merge_settings(settings))
        )

    def producer(self, **settings: Any) -> Any:
        """Return a ``Producer``."""
        return self._keep_alive(self.module.Producer(self._merge_settings(settings)))

    def consumer(self, group: str, **settings: Any) -> Any:
        """Return a ``Consumer`` of a group, which reads from the beginning unless ``auto_offset_reset`` says more."""
        consumer_settings = {"group_id": group, "auto_offset_reset": "earliest", **settings}
        return self._keep_alive(self.module.Consumer(self._merge_settings(consumer_settings)))

    def _keep_alive(self, client: Any) -> Any:
        """Keep a reference to a client, because it would otherwise be freed before its responses arrive."""
        self._clients.append(client)
        return client

    def close(self) -> None:
        """Free the clients in this thread.

        librdkafka crashes if one is freed in its own thread, where Python's garbage collector may run.
        """
        self._clients.clear()

    def _merge_settings(self, settings: dict[str, Any]) -> dict[str, Any]:
        return {**self._common, **{name.replace("_", "."): value for name, value in settings.items()}}


_UPDATE_FEATURES = 57
_DESCRIBE_CLUSTER = 60
_ADD_VOTER = 80
_REMOVE_VOTER = 81
_FEATURE = b"kraft.version"
_UPGRADE = 1
_DYNAMIC = 1
_UNKNOWN_DIRECTORY = bytes(16)
"""The directory of each voter as long as they are fixed."""
_STATUS_LAYOUT = "throttle:i error:h message:s"
_CLUSTER = f"{_STATUS_LAYOUT} type:b cluster:s leader:i nodes:[ node:i host:s port:i rack:s ] allowed:i"
Controller = tuple[str, int]
"""The address and port of a controller, as its peers know it."""


class Quorum:
    """The voters of a cluster's metadata log, which can change while it runs (KIP-853).

    ``controller`` is any running controller. It reports the leader, which gets the requests: brokers wait up to 30 s
    for a leader that has died. All methods raise RaftmonError if the leader refuses, does not answer or is not known.
    """

    def __init__(self, controller: Controller, timeout_s: float) -> None:
        self._timeout_s = timeout_s
        self._leader = controller  # gets the first request, which finds the actual leader
        list_controllers = b"\0\x02\0"  # no authorized operations, endpoint type 2, no tagged fields
        cluster = self._ask(_DESCRIBE_CLUSTER, version=1, body=list_controllers, layout=_CLUSTER)
        leaders = [
            (node["host"].decode(), node["port"]) for node in cluster["nodes"] if node["node"] == cluster["leader"]
        ]
        if not leaders:
            raise RaftmonError("the cluster's metadata have no leader")
        self._leader = leaders[0]

    def _ask(self, api: int, version: int, body: bytes, layout: str = _STATUS_LAYOUT) -> dict[str, Any]:
        try:
            response = ask_node(*self._leader, api, version, body, layout, self._timeout_s)
        except (OSError, ValueError) as error:
            raise RaftmonError(f"the controller {self._leader[0]} does not answer: {error!r}") from error
        _raise_if_error(response)
        return response

    def replicas(self) -> tuple[dict[int, bytes], dict[int, bytes]]:
        """Return the voters, and the nodes that only copy the log: number -> id of the directory with the log."""
        response = self._ask(DESCRIBE_QUORUM, version=2, body=METADATA_LOG, layout=QUORUM)
        partition = response["topics"][0]["parts"][0]
        _raise_if_error(partition)
        voters = {replica["node"]: replica["directory"] for replica in partition["voters"]}
        observers = {replica["node"]: replica["directory"] for replica in partition["observers"]}
        return voters, observers

    def add(self, number: int, controller: Controller) -> None:
        """Give a vote to a running node that has copied the log."""
        _, observers = self._enable_voter_changes()
        directory = observers.get(number)
        if directory is None:
            raise RaftmonError(f"node {number} has not copied the cluster's metadata yet")

        host, port = controller
        listener = compact_text(b"CONTROLLER") + compact_text(host.encode()) + struct.pack(">Hx", port)
        voter = struct.pack(">ii", round(self._timeout_s * 1000), number) + directory + compact_list([listener])
        self._ask(_ADD_VOTER, version=0, body=b"\0" + voter + b"\0")  # no cluster id before it, no tags after it

    def remove(self, number: int) -> None:
        """Take the vote of a node."""
        voters, _ = self._enable_voter_changes()
        directory = voters.get(number)
        if directory is None:
            raise RaftmonError(f"node {number} has no vote")
        voter = struct.pack(">i", number) + directory
        self._ask(_REMOVE_VOTER, version=0, body=b"\0" + voter + b"\0")  # no cluster id before it, no tags after it

    def _enable_voter_changes(self) -> tuple[dict[int, bytes], dict[int, bytes]]:
        """Upgrade the feature ``kraft.version``, so that voters can change. Return (voters, observers) after that."""
        update = compact_text(_FEATURE) + struct.pack(">hb", _DYNAMIC, _UPGRADE) + b"\0"
        body = struct.pack(">i", round(self._timeout_s * 1000)) + compact_list([update]) + b"\0\0"
        layout = f"{_STATUS_LAYOUT} results:[ name:s error:h message:s ]"
        response = self._ask(_UPDATE_FEATURES, version=1, body=body, layout=layout)
        for feature in response["results"]:
            _raise_if_error(feature)

        voters, observers = self.replicas()
        if _UNKNOWN_DIRECTORY in voters.values():
            raise RaftmonError("the voters of this cluster are fixed, which only Kafka 4.1 and newer can change")
        return voters, observers


def _raise_if_error(response: Mapping[str, Any]) -> None:
    if response["error"]:
        raise RaftmonError(f"Kafka's error {response['error']}: {response['message'].decode(errors='replace')}")


def _encode_compact_size(count: int) -> bytes:
    """Encode the size of a compact string or list, which is one more than ``count`` and less than 16,384."""
    high, low = divmod(count + 1, 128)
    return bytes([low | 128, high] if high else [low])


def compact_text(data: bytes) -> bytes:
    """Encode a string of a request."""
    return _encode_compact_size(len(data)) + data


def compact_list(items: Sequence[bytes]) -> bytes:
    """Encode a list of a request."""
    return _encode_compact_size(len(items)) + b"".join(items)


CLIENT_PORT = 9092
"""Clients', and the brokers' that copy partitions."""
PEER_PORT = 9093
"""The controllers', who keep the cluster's metadata by Raft."""
FIRST_LOG = "k0"
_ASK_AGAIN_S = 0.2
_LONGEST_CALL_S = 2.0
_CONTROLLER = "controller"
_PARTITION = "partition"  # selects the first log
_ALL = "all"
_AT_LEAST_ONCE = {"kafka": "kafka:duplicates=allowed"}
"""What a producer promises that is not idempotent: each record at least once."""
_CLIENT_CHOICES = {
    "acks": (_ALL, "1", "0"),
    "client": ("librdkafka", "java"),
    "isolation": ("read_committed", "read_uncommitted"),
    "reads": ("log", "end"),
}


class KafkaAdapter:
    """A cluster of Kafka, with the settings that its documentation recommends for durability.

    Options of the cluster (Kafka's own default in brackets): ``min_isr`` 2 [1], ``flush`` 0 [0] (1: every record is
    synced before it is acknowledged), ``unclean`` false, ``session_ms`` 6000 [9000], ``lag_ms`` 3000 [30000], ``logs``
    2 (``k0``, ``k1`` …), ``heap_mb`` 300, ``log_dirs`` 1, ``extra`` (``setting=value;setting=value``), ``server`` (the
    launcher that ``raftmon servers install kafka`` makes), ``leads`` (which leader a fault targets: a log's name such
    as ``k1``, ``kv`` for registers, or ``controller`` for the metadata; default ``k0``).

    Options of the clients: ``client`` (``librdkafka``, or ``java``: Kafka's own), ``acks`` all, ``idempotent`` (true
    with ``acks=all``, as in Kafka's own client; without it a record may be appended twice, which then is not an
    anomaly), ``isolation`` read_committed, ``request_ms`` 2000 [60000] (after that a request counts as lost), ``reads``
    (``log``: a read is a record of the log itself; ``end``: read up to the end that the leader reports, which may be
    stale).
    """

    name = "kafka"
    survives = (CRASH, CRASH_OF_MOST)  # by default the logs of its partitions are not synced
    needs_majority = False  # a partition needs its replicas in sync, which may be one
    transparent = True  # brokers listen on the address that the cluster tells, and clients go there
    joins_running = True  # a controller votes once it has the metadata
    leader_is_asked = True  # the wire has the controllers' and each partition's
    client_port = CLIENT_PORT
    client_class = clients_are(KafkaClient)

    def __init__(self, options: Mapping[str, Any] | None = None) -> None:
        given = Options(self.name, options)
        self._server = given.text("server", None)
        self._min_isr = given.number("min_isr", 2, least=1)
        self._flush = given.number("flush", 0)
        self._unclean = bool(given.flag("unclean", False))
        self._session_ms = given.number("session_ms", 6000, least=100) or 0
        self._lag_ms = given.number("lag_ms", 3000, least=100) or 0
        self._heap_mb = given.number("heap_mb", 300, least=100)
        self._log_dirs = int(given.number("log_dirs", 1, least=1, most=9) or 1)
        self._extra = given.text("extra", "") or ""
        self._logs = int(given.number("logs", 2, least=1, most=1000) or 1)

        chosen = {name: given.choice(name, *words) for name, words in _CLIENT_CHOICES.items()}
        self._reads = chosen["reads"]
        self._client = {
            **chosen,
            "idempotent": bool(given.flag("idempotent", chosen["acks"] == _ALL)),
            "request_ms": given.number("request_ms", 2000, least=10),
        }
        if self._client["idempotent"] and chosen["acks"] != _ALL:
            raise InputError(
                f"kafka: idempotent=true needs acks=all, not acks={chosen['acks']}: leave one of the two options out"
            )
        self.promises = {} if self._client["idempotent"] else _AT_LEAST_ONCE

        leads = given.choice("leads", _PARTITION, _CONTROLLER, *self._log_names())
        self._leads = FIRST_LOG if leads == _PARTITION else leads
        given.done()
        if any("=" not in part for part in self._extra.split(";") if part):
            raise InputError(f"kafka: extra={self._extra!r} is not understood: write setting=value;setting=value")

    def _log_names(self) -> list[str]:
        return [*(f"k{number}" for number in range(self._logs)), REGISTERS]

    def _launcher(self) -> Path:
        return Path(program(self._server, "kafka", self.name)).resolve()

    def command(self, node: Host, topology: Topology, folder: Path) -> NodeCommand:
        """``server.properties`` goes to the node's folder; new storage is formatted as ``kafka-storage`` does."""
        launcher = self._launcher()
        data = folder / "data"
        if "," in str(data):
            raise InputError(f"Kafka takes no comma in the path of its data, {data}: choose another --name or --store")

        data.mkdir(parents=True, exist_ok=True)
        settings = folder / "server.properties"
        log_dirs = [data] if self._log_dirs == 1 else [data / str(number) for number in range(self._log_dirs)]
        lines = [f"{name}={value}\n" for name, value in self._settings(node, topology, log_dirs).items()]
        settings.write_text("".join(lines))

        for number, log_dir in enumerate(log_dirs):
            _format_storage(log_dir, launcher.parent, node.index, topology.established, further=number > 0)
        heap = f"-Xmx{self._heap_mb}m -XX:+UseSerialGC -XX:TieredStopAtLevel=1"
        return NodeCommand((str(launcher), str(settings)), data, {"JVMFLAGS": heap, "LOG_DIR": str(folder)})

    def _settings(self, node: Host, topology: Topology, log_dirs: Sequence[Path]) -> dict[str, Any]:
        voters = ",".join(f"{host.index}@{host.presented}:{PEER_PORT}" for host in topology.nodes)
        return {
            "process.roles": "broker,controller",
            "node.id": node.index,
            "controller.quorum.voters": voters,
            "listeners": f"PLAINTEXT://{node.address}:{CLIENT_PORT},CONTROLLER://{node.address}:{PEER_PORT}",
            "controller.listener.names": "CONTROLLER",
            "log.dirs": json.dumps(",".join(map(str, log_dirs)))[1:-1],  # properties have the same escapes
            "auto.create.topics.enable": "false",
            "min.insync.replicas": self._min_isr,
            "default.replication.factor": len(topology.nodes),
            "unclean.leader.election.enable": str(self._unclean).lower(),
            "log.flush.interval.messages": self._flush or 2**63 - 1,
            "offsets.topic.num.partitions": 1,
            "transaction.state.log.num.partitions": 1,
            "transaction.state.log.replication.factor": len(topology.nodes),
            "transaction.state.log.min.isr": self._min_isr,
            # Readers stop at a transaction whose client has gone, until the broker looks again: every 10 s by default.
            "transaction.abort.timed.out.transaction.cleanup.interval.ms": 1000,
            # How soon a silent broker counts as gone, and a slow replica as out of sync: its defaults outlast a fault.
            "broker.session.timeout.ms": self._session_ms,
            "broker.heartbeat.interval.ms": max(100, round(self._session_ms / 3)),
            "replica.lag.time.max.ms": self._lag_ms,
            "replica.socket.timeout.ms": max(1000, self._lag_ms),
            "replica.fetch.backoff.ms": 200,
            # Several nodes share this machine.
            "log.cleaner.dedupe.buffer.size": 4 << 20,
            "log.index.size.max.bytes": 1 << 20,
            "num.io.threads": 4,
            "num.network.threads": 2,
            "background.threads": 2,
            **dict(part.split("=", 1) for part in self._extra.split(";") if part),
        }

    def ready(self, node: Host, topology: Topology, timeout_s: float) -> bool:
        """See ``Adapter``. Missing logs are created. Each needs enough replicas, and producers need their ids."""
        native = self.native(node, _LONGEST_CALL_S)
        kafka = native.module
        admin = native.admin(reconnect_backoff_max_ms=200)
        names = self._log_names()
        replicas = [host.index for host in topology.nodes]

        def serves(left_s: float) -> bool:
            """Whether all brokers are known, and each log has a leader and enough replicas. Creates missing logs."""
            try:
                metadata = admin.list_topics(timeout=min(left_s, _LONGEST_CALL_S))
                if len(metadata.brokers) < len(replicas):
                    return False
                missing = [name for name in names if name not in metadata.topics]
                if missing:
                    topics = [kafka.admin.NewTopic(name, 1, replica_assignment=[replicas]) for name in missing]
                    for creation in admin.create_topics(topics).values():
                        creation.exception(_LONGEST_CALL_S)  # only wait: another node may have created the topic
                    return False
                logs = [metadata.topics[name].partitions.get(0) for name in names]
            except (kafka.KafkaException, TimeoutError):
                return False

            min_in_sync = min(self._min_isr or 1, len(replicas))
            if any(log is None or log.leader <= 0 or len(log.isrs) < min_in_sync for log in logs):
                return False
            # This makes the broker fetch its producer ids now, because later a fault may take the controller away.
            with contextlib.suppress(OSError, ValueError):
                return gives_producer_ids(node.address, CLIENT_PORT, _LONGEST_CALL_S)
            return False

        return ask_until(serves, timeout_s, _ASK_AGAIN_S)

    def _libraries(self) -> str:
        return str(self._launcher().parent / LIBRARIES)

    def connect(self, node: Host, timeout_s: float) -> Client:
        """See ``Adapter``. The client starts at this node, and then connects to the leaders of the partitions."""
        from raftmon.adapters.kafka.java import JavaClient
        from raftmon.adapters.kafka.librdkafka import Librdkafka

        library = JavaClient if self._client["client"] == "java" else Librdkafka
        options = {**self._client, "release": str(self._launcher().parent), "libraries": self._libraries()}
        return KafkaClient(library(f"{node.address}:{CLIENT_PORT}", timeout_s, options), timeout_s, self._reads)

    def native(self, node: Host, timeout_s: float) -> KafkaNative:
        """See ``Native``. These are confluent-kafka's clients, with this node as their bootstrap server."""
        return KafkaNative(f"{node.address}:{CLIENT_PORT}", timeout_s, self._libraries())

    def leadership(self, node: Host, timeout_s: float) -> Leadership | None:
        """See ``Leader``. The option ``leads`` selects a partition or the metadata log. The term is its epoch."""
        try:
            if self._leads == _CONTROLLER:
                leader, epoch = quorum_leader(node.address, PEER_PORT, timeout_s)
            else:
                leader, epoch, _ = log_state(node.address, CLIENT_PORT, self._leads, timeout_s)
                epoch += 1  # the first one is 0, which means none
        except (OSError, ValueError):
            return None
        return Leadership(leader == node.index, max(0, epoch))

    def members(self, through: Host, timeout_s: float) -> dict[str, str]:
        """See ``Members``. The members are the controllers that vote on the cluster's metadata."""
        voters, _ = _quorum(through, timeout_s).replicas()
        return {f"n{number}": str(number) for number in voters}

    def add_member(self, through: Host, node: Host, timeout_s: float) -> None:
        _quorum(through, timeout_s).add(node.index, (node.presented, PEER_PORT))

    def remove_member(self, through: Host, node: Host, timeout_s: float) -> None:
        """See ``Members``. The node stays a broker until it is killed."""
        _quorum(through, timeout_s).remove(node.index)


def _quorum(through: Host, timeout_s: float) -> Quorum:
    return Quorum((through.address, PEER_PORT), timeout_s)


def _format_storage(data: Path, release: Path, number: int, joins: bool, *, further: bool) -> None:
    """Format a log directory as ``kafka-storage format`` does, without starting a JVM. A formatted one is left alone.

    The initial metadata are copied from the folder ``release``, unless this is a ``further`` directory of the node.
    A node that ``joins`` gets a random directory id, by which the voters distinguish it from its predecessor.
    Raises InputError if the release has no initial metadata.
    """
    if (data / "meta.properties").exists():
        return
    template = release / FIRST_METADATA
    if not template.is_dir():
        raise InputError(f"{release} has no {FIRST_METADATA}: run `raftmon servers install kafka --again`")

    directory_id = b"raftmon" + secrets.token_bytes(9) if joins or further else f"raftmon-node-{number:03}".encode()
    encoded_id = base64.urlsafe_b64encode(directory_id).decode().rstrip("=")
    meta = f"version=1\ncluster.id={CLUSTER}\nnode.id={number}\ndirectory.id={encoded_id}\n"

    files: dict[Path, bytes] = {}
    if not further:
        files = {path.relative_to(template): path.read_bytes() for path in template.rglob("*") if path.is_file()}
    files[Path("meta.properties")] = meta.encode()

    for name, content in files.items():
        (data / name).parent.mkdir(parents=True, exist_ok=True)
        with (data / name).open("wb") as file:  # synced: the power may be cut
            file.write(content)
            file.flush()
            os.fsync(file.fileno())
