"""Records the valid runs that ``test_cuts.py`` reads: ``python -m tests.monitor.raft.cuts.record [NAME ...]``.

Each has five nodes and several elections. Where the system can, it also replaces a member after the log was shortened,
so that the new member gets a snapshot.
"""

import shlex
import subprocess
import sys
import tempfile
from pathlib import Path

import zstandard

DATA = Path(__file__).with_name("data")
_ELECTIONS = "kill-leader@1s..3s,full-partition@5s..9s,pause-leader@10s..13s"
_NEW_MEMBER = "member-replace@15s..16s"
_SHORT_LOG = "snapshot_threshold=10 snapshot_interval_ms=100 trailing_logs=2"
RUNS = {
    "etcd": "--system etcd --system-option snapshot_count=10 --server-flag=--experimental-snapshot-catchup-entries=2 "
    f"--fault {_ELECTIONS},move-leader@14s..15s,{_NEW_MEMBER}",
    "hashicorp-raft": "--system hashicorp-raft@1.8.0 "
    + "".join(f"--system-option {option} " for option in _SHORT_LOG.split())
    + f"--fault {_ELECTIONS},{_NEW_MEMBER}",
    "consul": f"--system consul --fault {_ELECTIONS}",
    "dqlite": f"--system dqlite --fault {_ELECTIONS},{_NEW_MEMBER}",
    "ovsdb": f"--system ovsdb --fault {_ELECTIONS},compact@14s..15s,{_NEW_MEMBER}",
    "pysyncobj": f"--system pysyncobj --fault {_ELECTIONS},compact@14s..15s,{_NEW_MEMBER}",
    "zookeeper": f"--system zookeeper --fault {_ELECTIONS},{_NEW_MEMBER}",
    "nats": "--system nats --fault kill-leader@1s..9s,kill-follower@10s..12s,member-add@14s..18s",
    "kafka": "--system kafka --nodes 3 --system-option leads=controller "
    "--fault kill-leader@1s..4s,pause-leader@12s..16s",
    "raft": f"--system {Path(__file__).parents[4] / 'examples/my-raft/my-raft.toml'} --fault {_ELECTIONS}",
}


def record(name):
    with tempfile.TemporaryDirectory() as store:
        command = ["raftmon", "run", "--nodes=5", "--duration=19", "--rate=4", "--seed=1", f"--store={store}"]
        subprocess.run([sys.executable, "-m", *command, *shlex.split(RUNS[name])], check=True)
        packets = Path(store, "latest", "packets.pcapng").read_bytes()
    (DATA / f"{name}.pcapng.zst").write_bytes(zstandard.compress(packets, 19))


if __name__ == "__main__":
    for name in sys.argv[1:] or RUNS:
        record(name)
