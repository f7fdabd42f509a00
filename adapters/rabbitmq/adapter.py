"""Adapter for RabbitMQ's quorum queues: one broker per node, clustered by Erlang's distribution.

Each queue is a Raft group. Brokers are ``rabbit@n1`` …. Each resolves the others' names to their presented addresses by
its own table (``ERL_INETRC``), so all traffic between them passes through the monitor. The Raft messages are Erlang
terms inside Erlang's distribution protocol, which raftmon does not decode.
"""

from __future__ import annotations

import base64
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from raftmon.adapters.base import Client, NodeCommand, clients_are
from raftmon.adapters.capabilities import Leadership
from raftmon.adapters.hooks import CRASH, CRASH_OF_MOST
from raftmon.adapters.options import Options, program
from raftmon.adapters.polling import ask_until, http_json
from raftmon.adapters.rabbitmq.client import PROBE, RabbitMqClient, open_connection, serves
from raftmon.setup.topology import Host, Topology

CLIENT_PORT = 5672
MANAGEMENT_PORT = 15672
GUEST = "Basic " + base64.b64encode(b"guest:guest").decode()
_ASK_AGAIN_S = 0.2
_COOKIE = "raftmon"


class RabbitMqAdapter:
    """A cluster of brokers.

    Options: ``server`` (path of the launcher that ``raftmon servers install rabbitmq`` creates), ``tick_s`` (the time
    of silence after which a broker considers another one dead; default 5, RabbitMQ's own default is 60), ``partitions``
    (``pause_minority``, as RabbitMQ recommends; ``ignore``, its default; ``autoheal``).
    """

    name = "rabbitmq"
    needs_majority = True
    survives = (CRASH, CRASH_OF_MOST)  # its documentation does not mention power cuts
    client_port = CLIENT_PORT
    client_class = clients_are(RabbitMqClient)

    def __init__(self, options: Mapping[str, Any] | None = None) -> None:
        given = Options(self.name, options)
        self._server = given.text("server", None)
        self._tick_s = given.number("tick_s", 5, least=1)
        self._partitions = given.choice("partitions", "pause_minority", "ignore", "autoheal")
        given.done()

    def command(self, node: Host, topology: Topology, folder: Path) -> NodeCommand:
        """See ``Adapter``. The configuration, the table of names and Erlang's cookie are in the node's folder."""
        binary = program(self._server, "rabbitmq-server", self.name)
        data = folder / "data"
        data.mkdir(parents=True, exist_ok=True)
        (folder / "rabbitmq.conf").write_text(self._configuration(node, topology))
        (folder / "enabled_plugins").write_text("[rabbitmq_management].\n")

        # Erlang resolves the names of its peers by this table.
        addresses = {**{host.name: host.presented for host in topology.nodes}, node.name: node.address}
        host_entries = [f'{{host,{{{address.replace(".", ",")}}},["{name}"]}}.' for name, address in addresses.items()]
        table = ["{lookup,[file]}.", '{host,{127,0,0,1},["localhost"]}.', *host_entries]
        (folder / "inetrc").write_text("\n".join(table) + "\n")

        cookie = data / ".erlang.cookie"
        if not cookie.exists():
            cookie.write_text(_COOKIE)
            cookie.chmod(0o400)

        flags = f"-kernel net_ticktime {self._tick_s} -aten poll_interval 1000"
        env = {
            "HOME": str(data),
            "ERL_INETRC": str(folder / "inetrc"),
            "RABBITMQ_NODENAME": f"rabbit@{node.name}",
            "RABBITMQ_CONFIG_FILE": str(folder / "rabbitmq.conf"),
            "RABBITMQ_MNESIA_BASE": str(data),
            "RABBITMQ_LOG_BASE": str(folder),
            "RABBITMQ_LOGS": "-",
            "RABBITMQ_ENABLED_PLUGINS_FILE": str(folder / "enabled_plugins"),
            "RABBITMQ_CONF_ENV_FILE": "/dev/null",
            "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS": flags,
            "ERL_CRASH_DUMP": "/dev/null",
        }
        return NodeCommand((binary,), data, env)

    def _configuration(self, node: Host, topology: Topology) -> str:
        lines = [
            "loopback_users = none",
            f"management.tcp.ip = {node.address}",
            f"management.tcp.port = {MANAGEMENT_PORT}",
            "log.console.level = info",
            f"cluster_partition_handling = {self._partitions}",
            "cluster_formation.peer_discovery_backend = classic_config",
            *(
                f"cluster_formation.classic_config.nodes.{number} = rabbit@{host.name}"
                for number, host in enumerate(topology.nodes, 1)
            ),
        ]
        return "\n".join(lines) + "\n"

    def ready(self, node: Host, topology: Topology, timeout_s: float) -> bool:
        """See ``Adapter``. A client must be able to declare a queue, which needs the node to be in the cluster."""
        target = f"{node.address}:{CLIENT_PORT}"
        return ask_until(lambda left_s: serves(target, max(left_s, 0.1)), timeout_s, _ASK_AGAIN_S)

    def connect(self, node: Host, timeout_s: float) -> Client:
        """See ``Adapter``. The client uses only this node."""
        return RabbitMqClient(f"{node.address}:{CLIENT_PORT}", timeout_s)

    def native(self, node: Host, timeout_s: float) -> Any:
        """See ``Native``. This is a connection of py-amqp."""
        return open_connection(f"{node.address}:{CLIENT_PORT}", timeout_s)

    def log_files(self, data: Path) -> list[Path]:
        """See ``WriteAheadLog``. All quorum queues of a broker share one log (Ra's)."""
        return sorted(data.glob("rabbit@*/quorum/rabbit@*/*.wal"))

    def leadership(self, node: Host, timeout_s: float) -> Leadership | None:
        """See ``Leader``. The management plugin reports the leader of the first queue, but no term, so it is 0."""
        target = f"{node.address}:{MANAGEMENT_PORT}"
        queues = http_json(target, "/api/queues", timeout_s, {"Authorization": GUEST})
        return leads(f"rabbit@{node.name}", queues)


def leads(broker: str, queues: Any) -> Leadership | None:
    """Return whether ``broker`` is the leader of the first quorum queue in ``/api/queues``. None if there is no queue.

    Every queue is a separate Raft group, and the first one by name represents all of them. The queue that only tests
    whether a broker serves counts only if there is no other.
    """
    if not isinstance(queues, list):
        return None
    quorum_queues = [queue for queue in queues if isinstance(queue, dict) and queue.get("leader")]
    if not quorum_queues:
        return None

    first = min(quorum_queues, key=lambda queue: (queue.get("name") == PROBE, str(queue.get("name"))))
    return Leadership(first["leader"] == broker, 0)
