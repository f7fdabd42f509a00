"""etcd issue 20271: a defragmentation during a restore from a snapshot brings a member's old database back.

A defragmentation ends with a rename over the database file. An affected version lets a snapshot replace this file
before. The member then uses a deleted file, and loads the old database after a restart. Here, an unfinished backup
delays the end of the defragmentation until the snapshot has arrived.
"""

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from raftmon.adapters.etcd.members import count_kept_writes, needs_snapshot, reads_differ
from raftmon.scenario import Scenario, Stage

SCENARIO = Scenario(
    seen="a linearizable read at a restarted member permanently misses acknowledged writes",
    needs="defragmentation of a member while a snapshot restores it, then its restart",
    affected=("etcd@3.5.16",),
    control=("etcd@3.5.30",),
    options={
        "snapshot_count": 100,
        "server_flags": ["--experimental-snapshot-catchup-entries=100"],
        "known_flags": True,
    },
    leader="n1",
    newest_tried="3.7.4",
    sources=("https://github.com/etcd-io/etcd/pull/20653",),
    promise="Every operation that completed is durable, and every read sees it.",
    promise_source="https://etcd.io/docs/v3.5/learning/api_guarantees/#durability",
)
FILLED = 300  # writes of 10 kB at the beginning
MISSED = 600  # small writes that n3 does not get
TAKEN_S = 3.0
_OLD_DATABASE = "failed to recover v3 backend from snapshot"  # the panic of a release that notices it


def play(stage: Stage) -> str | None:
    """Begin a backup and a defragmentation at n3, restore it from a snapshot, end both, and restart n3."""
    leader = stage.etcd("n1", 30.0)
    member = stage.etcd("n3", 30.0)
    snap_folder = Path(stage.cluster.folder) / "nodes" / "n3" / "data" / "member" / "snap"
    missed = MISSED + count_kept_writes(stage)
    filled = leader.put_many("filled", "x" * 10_000, FILLED)
    stage.until(lambda: member.local_revision() == filled, "n3 having everything")

    with ThreadPoolExecutor() as pool:
        # n3 misses so many writes that it needs a snapshot. An unfinished backup keeps its defragmentation open.
        with stage.monitor.rule("*->n3 MsgApp drop"):
            written = leader.put_many("missed", "x", missed)
            backup = member.snapshot_parts()
            next(backup)
            defragmentation = pool.submit(member.defragment)
            stage.until(lambda: list(snap_folder.glob("db.tmp.*")), "n3 defragmenting", 10.0)
            old_inode = (snap_folder / "db").stat().st_ino

        # Wait until the snapshot has replaced the database file. A fixed version delays that.
        stage.until_wire(lambda: (snap_folder / "db").stat().st_ino != old_inode, TAKEN_S)
        # With the bug, the defragmentation ends by renaming the old data over the new file.
        backup.close()
        defragmentation.result()

    stage.until(lambda: stage.etcd("n3").local_revision() >= written, "n3 restored")
    needs_snapshot(stage, "n3")

    stage.cluster.kill("n3")
    stage.start("n3")
    if _OLD_DATABASE in (stage.why_down("n3") or ""):
        return f"n3 was restored by a snapshot while it defragmented, and cannot restart: {_OLD_DATABASE}"

    stage.cluster.wait_healthy()
    if (values := reads_differ({node: stage.etcd(node).get("missed") for node in stage.nodes})) is None:
        return None
    return (
        f"n3 was restored by a snapshot while it defragmented, and restarted; linearizable reads of a key that was "
        f"written {missed} times differ: {values}"
    )
