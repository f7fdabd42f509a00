"""What operators do with each system that has a codec, and where its documentation describes that."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any

from tests.tools.soak_verdicts.operations import common, etcd_behaviours, own_tools, programs
from tests.tools.soak_verdicts.operations.admin import Admin

Operation = Callable[[Admin], str]
"""Returns a sentence with the proof that it took place, or raises NotSetUp."""


@dataclass(frozen=True, slots=True)
class Case:
    """Operations on one cluster. ``servers`` and ``upgrade_to`` are needed if not every release will do.

    ``working`` has the arguments of ``clients.working``, if a few clients of the workload ``register`` will not do.
    """

    operations: tuple[Operation, ...]
    source: str
    options: Mapping[str, Any] = field(default_factory=dict)
    servers: tuple[str, ...] = ()
    upgrade_to: str = ""
    working: Mapping[str, Any] = field(default_factory=dict)


SERVERS = {
    "etcd": ("etcd@3.4.23", "etcd@3.5.30"),
    "hashicorp-raft": ("hashicorp-raft@1.1.2", "hashicorp-raft@1.7.3"),
    "consul": ("consul@1.8.7",),
    "nats": ("nats@2.10.27", "nats@2.15.1"),
    "pysyncobj": ("pysyncobj@0.3.17",),
    "zookeeper": ("zookeeper@3.8.0", "zookeeper@3.9.3"),
    "kafka": ("kafka@4.1.1",),
    "dqlite": ("dqlite@1.11.5",),
    "ovsdb": ("ovsdb@3.1.0", "ovsdb@3.5.0"),
}

_ETCD = "https://etcd.io/docs/v3.5/"
_HASHICORP = "https://github.com/hashicorp/raft/blob/main/"
_CONSUL = "https://developer.hashicorp.com/consul/"
_NATS = "https://github.com/nats-io/nats.docs/blob/master/"
_NATS_STREAMS = _NATS + "nats-concepts/jetstream/streams.md"
_NATS_ADMIN = _NATS + "running-a-nats-service/nats_admin/"
_PYSYNCOBJ = "https://github.com/bakwc/PySyncObj/blob/master/"
_ZOOKEEPER = "https://zookeeper.apache.org/doc/current/"
_ZOOKEEPER_API = (
    "https://github.com/apache/zookeeper/blob/master/zookeeper-server/src/main/java/org/apache/zookeeper/ZooKeeper.java"
)
_KAFKA = "https://github.com/apache/kafka/blob/trunk/docs/"
_KAFKA_OPERATIONS = _KAFKA + "operations/basic-kafka-operations.md"
_DQLITE = "https://github.com/canonical/go-dqlite/blob/master/"
_OVSDB = "https://github.com/openvswitch/ovs/blob/main/"
_OVSDB_MANUAL = _OVSDB + "Documentation/ref/ovsdb.7.rst"

_EARLY_SNAPSHOTS = {"snapshot_threshold": 10, "snapshot_interval_ms": 500, "trailing_logs": 5}


def _declare_program(adapter: str) -> Case:
    return Case((programs.play_generated_program,), f"adapters/{adapter}")


def _declare_upgrade(old: str, new: str, source: str) -> Case:
    return Case((common.mix_versions,), source, servers=(old,), upgrade_to=new)


CASES = {
    "etcd": (
        _declare_program("etcd/requests.py"),
        Case((own_tools.restore_etcd,), _ETCD + "op-guide/recovery/", servers=("etcd@3.5.30",)),
        Case((own_tools.force_new_cluster,), _ETCD + "op-guide/configuration/"),
        Case((common.recreate_member,), _ETCD + "op-guide/runtime-configuration/"),
        Case((common.scale_down,), _ETCD + "op-guide/runtime-configuration/"),
        Case((common.scale_down_and_up,), _ETCD + "op-guide/runtime-configuration/"),
        _declare_upgrade("etcd@3.4.23", "etcd@3.5.30", _ETCD + "upgrades/upgrade_3_5/"),
        Case((own_tools.mix_settings,), _ETCD + "op-guide/configuration/", servers=("etcd@3.5.30",)),
        Case((common.write_large_values,), _ETCD + "dev-guide/limit/"),
        Case((common.overlap_kills,), _ETCD + "op-guide/failures/"),
        Case((etcd_behaviours.recover_from_full_quota,), _ETCD + "op-guide/maintenance/", etcd_behaviours.SMALL_QUOTA),
        Case((etcd_behaviours.release_expired_lock,), _ETCD + "learning/why/", working={"name": "lock"}),
        Case(
            (etcd_behaviours.compact_beside_watches,),
            _ETCD + "learning/api/",
            servers=("etcd@3.5.30",),  # 3.4.23 sends bookmarks too early
            working={"name": "kubernetes", "clients": 2, "rate": 100, "session_s": 0.1},
        ),
        Case((etcd_behaviours.write_beside_transactions,), _ETCD + "learning/api/", working={"name": "txn"}),
        Case(
            (etcd_behaviours.lose_quorum_to_unstarted_member,),
            _ETCD + "op-guide/runtime-configuration/",
            etcd_behaviours.ONE_SPARE,
        ),
    ),
    "hashicorp-raft": (
        _declare_program("hashicorp/adapter.py"),
        Case((common.scale_down_and_up,), _HASHICORP + "README.md"),
        _declare_upgrade("hashicorp-raft@1.1.2", "hashicorp-raft@1.7.3", _HASHICORP + "config.go"),
        Case((common.write_large_values,), _HASHICORP + "net_transport.go", _EARLY_SNAPSHOTS),
        Case((common.overlap_kills,), _HASHICORP + "README.md"),
    ),
    "consul": (
        _declare_program("consul/adapter.py"),
        Case((own_tools.restore_consul,), _CONSUL + "commands/snapshot/restore"),
        Case((own_tools.scale_consul,), _CONSUL + "commands/leave", own_tools.CONSUL_LEAVES),
        Case((own_tools.mix_settings, common.overlap_kills), _CONSUL + "docs/install/performance"),
        Case((common.write_large_values,), _CONSUL + "api-docs/kv"),
    ),
    "nats": (
        _declare_program("nats/requests.py"),
        Case((programs.restore_stream, programs.recreate_object), _NATS_ADMIN + "jetstream_admin/disaster_recovery.md"),
        Case((own_tools.scale_stream,), _NATS_STREAMS),
        _declare_upgrade("nats@2.14.5", "nats@2.15.1", _NATS_ADMIN + "upgrading_cluster.md"),
        Case((common.write_large_values,), _NATS_STREAMS),
        Case((common.overlap_kills,), _NATS_ADMIN + "jetstream_admin/disaster_recovery.md"),
    ),
    "pysyncobj": (
        _declare_program("pysyncobj/adapter.py"),
        Case((common.scale_down_and_up,), _PYSYNCOBJ + "README.md"),
        _declare_upgrade("pysyncobj@0.3.14", "pysyncobj@0.3.17", _PYSYNCOBJ + "README.md"),
        Case((common.write_large_values,), _PYSYNCOBJ + "pysyncobj/config.py"),
        Case((common.overlap_kills,), _PYSYNCOBJ + "README.md"),
    ),
    "zookeeper": (
        _declare_program("zookeeper/requests.py"),
        Case((programs.miss_refused_transaction, programs.recreate_object), _ZOOKEEPER_API),
        Case((common.scale_down_and_up,), _ZOOKEEPER + "zookeeperReconfig.html"),
        _declare_upgrade("zookeeper@3.8.0", "zookeeper@3.9.3", _ZOOKEEPER + "zookeeperReconfig.html"),
        Case((common.write_large_values, common.overlap_kills), _ZOOKEEPER + "zookeeperAdmin.html"),
    ),
    "kafka": (  # it starts slowly, so its cases have several operations
        _declare_program("kafka/requests.py"),
        Case((programs.recreate_object, own_tools.reassign_partition), _KAFKA_OPERATIONS),
        Case((own_tools.delete_records, common.write_large_values), _KAFKA_OPERATIONS),
        Case((common.overlap_kills,), _KAFKA + "operations/kraft.md", {"leads": "controller"}),
        _declare_upgrade("kafka@4.0.0", "kafka@4.1.1", _KAFKA + "getting-started/upgrade.md"),
    ),
    "dqlite": (
        _declare_program("dqlite/requests.py"),
        Case((programs.recreate_object, common.write_large_values), _DQLITE + "README.md"),
        Case((common.scale_down_and_up,), _DQLITE + "client/client.go"),
        Case((common.overlap_kills,), _DQLITE + "README.md"),
    ),
    "ovsdb": (
        _declare_program("ovsdb/requests.py"),
        Case((common.scale_down_and_up,), _OVSDB_MANUAL),
        _declare_upgrade("ovsdb@3.1.0", "ovsdb@3.5.0", _OVSDB_MANUAL),
        Case((own_tools.restore_ovsdb, common.overlap_kills), _OVSDB_MANUAL),
        Case((own_tools.change_election_timer, common.write_large_values), _OVSDB + "ovsdb/ovsdb-server.1.in"),
    ),
}
