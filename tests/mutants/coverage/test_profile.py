"""The coverage counts the statements and the functions of etcd's core, and nothing else."""

from tests.mutants.coverage.profile import parse_coverage

BLOCKS = """mode: atomic
go.etcd.io/raft/v3/raft.go:1.1,4.2 3 17
go.etcd.io/raft/v3/raft.go:5.1,6.2 1 0
go.etcd.io/etcd/server/v3/storage/mvcc/kv.go:1.1,9.2 4 0
raftmon-build/main.go:1.1,2.2 50 1
"""
FUNCTIONS = """go.etcd.io/raft/v3/raft.go:1:\t*raft.Step\t100.0%
go.etcd.io/etcd/server/v3/storage/mvcc/kv.go:1:\t*store.Put\t0.0%
raftmon-build/main.go:1:\tmain\t0.0%
total\t(statements)\t91.4%
"""


def test_blocks_count_by_their_statements():
    coverage = parse_coverage(BLOCKS, FUNCTIONS)

    assert coverage.unused == {"mvcc/kv.go": ["store.Put"]}
    assert coverage.format_tables().startswith("**37.5%** of 8 statements ran. 1 of 2 functions never ran.")
    assert coverage.format_tables().endswith("| 75% | 0% |")
