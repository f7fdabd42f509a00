"""The script ``operations``: its tests, with the clusters and the flags that they need."""

from __future__ import annotations

from raftmon.adapters.etcd.scripts import client_operations as clients
from raftmon.adapters.etcd.scripts import concurrency, interruptions
from raftmon.adapters.etcd.scripts import member_operations as members
from raftmon.adapters.etcd.scripts import storage_operations as storage
from raftmon.adapters.etcd.scripts.circumstances import SNAPSHOT_COUNT
from raftmon.adapters.etcd.scripts.declaring import declare_test
from raftmon.driver.testing.server_features.features import OwnTest

_NO_INITIAL_CHECK = "--experimental-initial-corrupt-check=false"  # it would keep a damaged member from starting
# etcd 3.5 takes the peers for its initial check from its last snapshot.
_PERIODIC_CHECK = [_NO_INITIAL_CHECK, "--snapshot-count=2", "--experimental-corrupt-check-time=500ms"]
_HASH_CHECK = [
    _NO_INITIAL_CHECK,
    "--experimental-compact-hash-check-enabled=true",
    "--experimental-compact-hash-check-time=200ms",
]
_CHECKPOINTS = ["--experimental-enable-lease-checkpoint=true", "--experimental-enable-lease-checkpoint-persist=true"]
_AUTO_COMPACTION = ["--auto-compaction-mode=periodic", "--auto-compaction-retention=1s"]
_SNAPSHOTS = [f"--snapshot-count={SNAPSHOT_COUNT}"]
_SLOW_COMPACTIONS = ["--experimental-compaction-batch-limit=1", "--experimental-compaction-sleep-interval=300ms"]
_LATE_COMMITS = ["--backend-batch-interval=10m"]
_PROGRESS = ["--experimental-watch-progress-notify-interval=200ms"]


def list_tests(_is_exhaustive: bool) -> list[OwnTest]:
    """Return the tests. The checks of a run do not count for those that damage a member or forge a message."""
    return [
        declare_test("quota", storage.exceed_quota, ["--quota-backend-bytes=0"], nodes=1),
        declare_test("large values", storage.write_large_values, [f"--max-request-bytes={storage.REQUEST_BYTES}"]),
        declare_test("many keys", storage.write_many_keys, nodes=1),
        declare_test("auto-compaction", storage.compact_periodically, _AUTO_COMPACTION, nodes=1),
        declare_test("corruption check", storage.check_corruption_periodically, _PERIODIC_CHECK, judge=False),
        declare_test("compaction hash check", storage.check_hashes_of_compactions, _HASH_CHECK, judge=False),
        declare_test("replaced member", members.replace_member, judge=False),
        declare_test("absent member", members.change_members_without_one, nodes=4, spares=1),
        declare_test("peer URLs", members.update_peer_urls),
        declare_test("forced new cluster", members.force_new_cluster, ["--snapshot-count=2"], judge=False),
        declare_test("restored backup", members.restore_backup),
        declare_test("health checks", members.lose_leader),
        declare_test("downgrade", members.enable_downgrade),
        declare_test("token expiry", clients.use_simple_tokens, ["--auth-token=simple"], nodes=1),
        declare_test("web tokens", clients.use_web_tokens, nodes=1),
        declare_test("client certificates", clients.use_certificates, ["--client-cert-auth=true"], tls="all"),
        declare_test("lease checkpoints", clients.checkpoint_leases, _CHECKPOINTS, tls="off", judge=False),
        declare_test("watch progress", clients.notify_progress, _PROGRESS, nodes=1),
        declare_test("lock queue", clients.queue_for_lock, nodes=1),
        declare_test("concurrent clients", concurrency.run_beside_others, nodes=1),
        declare_test("abandoned reads", concurrency.abandon_reads, nodes=1),
        declare_test("stalled member", interruptions.ask_stalled_member),
        declare_test("open streams at a stop", interruptions.stop_with_open_streams),
        declare_test("interrupted defrag", interruptions.interrupt_defragmentation, nodes=1),
        declare_test("interrupted compactions", interruptions.interrupt_compactions, [*_SNAPSHOTS, *_SLOW_COMPACTIONS]),
        declare_test(
            "interrupted snapshot", interruptions.remove_receiver_of_snapshot, _SNAPSHOTS, tls="off", nodes=1, spares=1
        ),
        declare_test("two snapshots", interruptions.send_two_snapshots, _SNAPSHOTS),
        declare_test("torn entry", interruptions.tear_last_entry, _LATE_COMMITS, nodes=1, judge=False),
    ]
