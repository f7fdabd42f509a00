"""Operations that a system offers in its own way. Each returns its proof, or raises NotSetUp."""

from __future__ import annotations

import contextlib
import json
import subprocess
import tempfile
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import Any
from urllib.request import ProxyHandler, Request, build_opener

from raftmon.adapters.kafka.replicas import Broker
from raftmon.adapters.ovsdb.adapter import DATABASE, control
from tests.tools.soak_verdicts.operations.admin import PATIENCE_S, REQUEST_S, Admin, require, wait_for
from tests.tools.soak_verdicts.operations.common import interrupt

_FLAGS = {
    "etcd": (["--pre-vote=false"], ["--pre-vote=false", "--election-timeout=600"], ["--snapshot-count=5"]),
    "consul": (["-hcl=performance{raft_multiplier=2}"], ["-hcl=raft_snapshot_threshold=5"]),
}
CONSUL_LEAVES = {"server_flags": ["-hcl=leave_on_terminate=true", '-hcl=performance{leave_drain_time="1ms"}']}


def mix_settings(admin: Admin) -> str:
    """Restart one node with other settings, and interrupt the cluster."""
    cluster = admin.cluster
    node = admin.random.choice(cluster.nodes)
    flags = admin.random.choice(_FLAGS[admin.system])
    cluster.stop(node)
    cluster.start(node, flags=flags)
    admin.await_service()
    require(all(flag in admin.read_command(node) for flag in flags), f"{node} runs without {flags}")
    return f"{node} ran with {' '.join(flags)}, and {interrupt(admin)}"


def restore_etcd(admin: Admin) -> str:
    """Start a new cluster from a backup."""
    flags = admin.random.choice(["", "--bump-revision=1000 --mark-compacted"])
    return _restore(admin, admin.cluster.backup, lambda backup: admin.cluster.restore(backup, flags=flags))


def force_new_cluster(admin: Admin) -> str:
    """Lose etcd's quorum, start the last leader alone, and add the other nodes again."""
    cluster = admin.cluster
    survivor = admin.find_leader()
    cluster.kill(*cluster.others(survivor))
    cluster.stop(survivor)
    cluster.start(survivor, flags="--force-new-cluster")
    admin.write(survivor)
    require(cluster.members.names() == [survivor], f"{survivor} is not the only member")
    for node in cluster.others(survivor):
        cluster.members.add(node)
        admin.write(node)
    return f"{survivor} founded a cluster, and the others joined it"


def restore_consul(admin: Admin) -> str:
    """Do what ``consul snapshot save`` and ``restore`` do."""
    ask_snapshot = partial(_ask_consul, admin, admin.find_leader(), "snapshot")
    return _restore(admin, ask_snapshot, ask_snapshot)


def restore_ovsdb(admin: Admin) -> str:
    """Run ``ovsdb-client backup`` and ``restore``. The unpacked package has no launcher for it, so borrow a loader."""
    package = Path(admin.cluster.inner.spec.system_options["server"]).resolve().parent
    libraries = ":".join(map(str, [*package.glob("usr/lib/*-linux-gnu*"), *package.glob("lib/*-linux-gnu*")]))
    client = [package / "loaders/ovsdb-tool", "--library-path", libraries, package / "usr/bin/ovsdb-client"]

    def run_client(command: str, backup: bytes = b"") -> bytes:
        words = [*client, command, f"tcp:{admin.get_endpoint(admin.find_leader())}", DATABASE]
        with tempfile.TemporaryFile() as file:  # it seeks in its input
            file.write(backup)
            file.seek(0)
            ended = subprocess.run(words, stdin=file, capture_output=True, timeout=PATIENCE_S, check=False)
        require(ended.returncode == 0, ended.stderr.decode())
        return ended.stdout

    return _restore(admin, partial(run_client, "backup"), partial(run_client, "restore"))


def _restore(admin: Admin, save: Callable[[], Any], restore: Callable[[Any], object]) -> str:
    """Undo one write. It stays out of the history, in which it would rightly count as lost."""
    key, value = admin.write("n1")
    backup = save()
    admin.cluster.client("n1").write("undone", 1)
    restore(backup)
    admin.await_service()
    require(admin.read("n2", key) == value, "the write before the backup is gone")
    (undone,) = wait_for(lambda: [admin.cluster.client("n2").read("undone")], "read after the restore")
    require(undone is None, "the write after the backup is still there")
    return "the write before the backup is there, and the one after it is gone"


def scale_consul(admin: Admin) -> str:
    """Let all servers but one leave gracefully, and join again. They need the options ``CONSUL_LEAVES``."""
    cluster = admin.cluster
    survivor = admin.random.choice(cluster.nodes)

    def list_votes() -> list[bool]:
        configuration = json.loads(_ask_consul(admin, survivor, "operator/raft/configuration"))
        return [server["Voter"] for server in configuration["Servers"]]

    def await_voters() -> None:
        """Wait until the running servers are the voters. One that joins gets its vote only after some seconds."""
        count = len(cluster.inner.alive())
        wait_for(lambda: list_votes() == [True] * count, f"{count} voters")
        admin.write(survivor)

    for node in cluster.others(survivor):
        cluster.stop(node, grace_s=PATIENCE_S)
        await_voters()
    cluster.start(*cluster.others(survivor))
    await_voters()
    return f"{survivor} acknowledged a write as the only voter, and the others joined again"


def _ask_consul(admin: Admin, node: str, path: str, body: bytes | None = None) -> bytes:
    request = Request(f"http://{admin.get_endpoint(node)}/v1/{path}", body, method="PUT" if body else "GET")
    with build_opener(ProxyHandler({})).open(request, timeout=PATIENCE_S) as response:
        return response.read()


def scale_stream(admin: Admin) -> str:
    """Give the bucket of NATS one replica, and then three again."""

    def ask(request: str, body: Any = None) -> dict[str, Any]:
        with contextlib.closing(admin.cluster.connect("n1", REQUEST_S)) as client:
            return client.api(f"STREAM.{request}.KV_raftmon", body)

    def count_current_replicas() -> int:
        return 1 + sum(replica["current"] for replica in ask("INFO")["cluster"].get("replicas") or ())

    def scale(replicas: int) -> None:
        wait_for(lambda: ask("UPDATE", {**ask("INFO")["config"], "num_replicas": replicas}), "update of the stream")
        wait_for(lambda: count_current_replicas() == replicas, f"{replicas} current replicas")
        admin.await_service()

    scale(1)
    scale(3)
    return "the stream acknowledged writes with one replica, and with three again"


def change_election_timer(admin: Admin) -> str:
    """Change OVSDB's election timer, which is an entry of its log, while a follower is down."""
    leader = admin.find_leader()
    follower = admin.choose_follower()
    timer_ms = admin.random.choice(("700", "1500"))

    def ask(node: str, command: str, *arguments: str) -> str:
        return control(admin.cluster.inner.folder.node(node), command, DATABASE, *arguments, timeout_s=REQUEST_S)

    with admin.cluster.kill(follower):
        ask(leader, "cluster/change-election-timer", timer_ms)
        admin.write(leader)
    wait_for(lambda: f"Election timer: {timer_ms}" in ask(follower, "cluster/status"), f"new timer on {follower}")
    return f"{follower} learned the timer of {timer_ms} ms after its restart"


class Topic:
    """A topic of Kafka with one partition."""

    def __init__(self, kafka: Any, name: str, brokers: Sequence[int]) -> None:
        self.name = name
        self._kafka = kafka
        self._admin = kafka.admin()
        self._producer = kafka.producer()
        topic = kafka.module.admin.NewTopic(name, 1, replica_assignment=[list(brokers)])
        self._admin.create_topics([topic])[name].result(PATIENCE_S)

    def send(self, count: int) -> None:
        errors = []
        for number in range(count):
            self._producer.produce(self.name, str(number), on_delivery=lambda error, _record: errors.append(error))
            self._producer.flush(PATIENCE_S)
        require(errors == [None] * count, f"not every record was acknowledged: {errors}")

    def delete_records(self, before: int) -> int:
        """Return the offset at which the log then begins."""
        partition = self._kafka.module.TopicPartition(self.name, 0, before)
        return self._admin.delete_records([partition])[partition].result(PATIENCE_S).low_watermark

    def await_replicas(self, brokers: Sequence[int]) -> None:
        """Wait until exactly these brokers have a replica, and are in sync."""

        def is_complete() -> bool:
            partition = self._admin.list_topics(self.name, timeout=REQUEST_S).topics[self.name].partitions[0]
            return sorted(partition.replicas) == sorted(partition.isrs) == sorted(brokers)

        wait_for(is_complete, f"replicas in sync on {brokers}")


@contextlib.contextmanager
def _open_topic(admin: Admin, name: str, brokers: Sequence[int]) -> Iterator[Topic]:
    with contextlib.closing(admin.adapter.native(admin.get_host("n1"), PATIENCE_S)) as kafka:
        yield Topic(kafka, name, brokers)


def reassign_partition(admin: Admin) -> str:
    """Replace the leading broker of a partition by a new one, go down to one replica, and up to three."""
    first, second, third = admin.random.sample([1, 2, 3], 3)
    assignments = [[third, second], [admin.random.choice([first, second, third])], [first, second, third]]
    with _open_topic(admin, "reassigned", [first, second]) as topic:
        topic.send(2)
        for brokers in assignments:
            error = Broker(admin.get_host("n1"), REQUEST_S).reassign(topic.name, brokers)
            require(error == 0, f"the reassignment to {brokers} got the error {error}")
            topic.await_replicas(brokers)
            topic.send(2)
    return f"the partition moved from {[first, second]} to {', '.join(map(str, assignments))}"


def delete_records(admin: Admin) -> str:
    """Delete records that a stopped follower has not fetched, as retention does."""
    follower = admin.random.choice(["n2", "n3"])
    before = admin.random.choice((3, 4))
    with _open_topic(admin, "trimmed", [1, 2, 3]) as topic:
        topic.send(1)
        with admin.cluster.stop(follower, grace_s=PATIENCE_S):
            topic.send(3)
            require(topic.delete_records(before) == before, "the records were not deleted")
        topic.await_replicas([1, 2, 3])
        topic.send(1)
    admin.await_service()
    return f"{follower} caught up with a log that begins at {before}"
