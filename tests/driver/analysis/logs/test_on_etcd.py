"""The grid of logs against etcd's own write-ahead logs, after a conflict and after a snapshot."""

from pathlib import Path
from typing import NamedTuple

import pytest

from raftmon.driver.analysis.logs.reading import list_log_changes
from raftmon.driver.storage.recording import Recording
from raftmon.monitor.raft.codecs.protobuf import fields
from raftmon.testing import eventually, needs, replication
from tests.driver.analysis.logs.test_tracker import list_false_claims

pytestmark = pytest.mark.cluster(attempts=5)

_ENTRY, _HARD_STATE, _SNAPSHOT = 2, 3, 5  # the types of records


class WriteAheadLog(NamedTuple):
    terms: dict  # by index
    written: set  # each (index, term) that it ever had
    snapshots: set
    commit: int


def read_records(path):
    """Yield the type and the fields of each record. The top byte of a frame's length counts its padding."""
    with path.open("rb") as file:
        while length := int.from_bytes(file.read(8), "little"):
            record = dict(fields(file.read(length & ((1 << 56) - 1))))
            file.read(length >> 56 & 7)
            if record[1] in (_ENTRY, _HARD_STATE, _SNAPSHOT):
                yield record[1], dict(fields(record[3]))


def read_wal(folder, node):
    terms, written, snapshots, commit = {}, set(), set(), 0
    for path in sorted(Path(folder, "nodes", node).glob("data/member/wal/*.wal")):
        for kind, record in read_records(path):
            if kind == _ENTRY:
                terms = {index: term for index, term in terms.items() if index < record[3]} | {record[3]: record[2]}
                written.add((record[3], record[2]))
            elif kind == _HARD_STATE:
                commit = record[3]
            elif record[1]:
                snapshots.add(record[1])
                written.add((record[1], record[2]))
                if terms.get(record[1]) != record[2]:
                    terms = {record[1]: record[2]}
    return WriteAheadLog(terms, written, snapshots, commit)


def await_agreement(cluster, first):
    """Return the grid when it has exactly each node's entries from an index on. A write takes a moment."""

    def compare():
        grid = cluster.logs_at()
        for node, log in grid.items():
            wal = read_wal(cluster.folder, node)
            shown = {index: log.term_at(index) for index in wal.terms if index >= first}
            is_exact = shown.items() <= wal.terms.items() and log.last_index == max(wal.terms)
            # etcd writes its commit index to the file only together with the next entry.
            if not is_exact or log.commit < wal.commit or any(list_false_claims(log, wal.terms, max(wal.terms))):
                return None
        return grid

    return eventually(compare, "the grid equals the write-ahead logs", poll_s=0.2)


def require_each_end_was_written(cluster):
    """No row but that of a leader, at any moment, ends with an entry that the node never stored."""
    changes = [log for _, log in list_log_changes(Recording.open(Path(cluster.folder))) if log.role != "leader"]
    for node in cluster.nodes:
        ends = {(log.last_index, log.term_at(log.last_index)) for log in changes if log.node == node}
        known = {end for end in ends if end[1]}
        assert known
        assert known <= read_wal(cluster.folder, node).written


def test_the_grid_has_conflicting_entries_until_they_are_replaced(raft, cluster):
    old, new, voter = raft.nodes
    old_term = raft.term
    raft.only()
    first, second = raft.propose(old).index, raft.propose(old).index
    new_term = raft.elect(new, voter)
    raft.only(replication(new, voter))
    raft.write(new)

    grid = await_agreement(cluster, first)
    assert grid.divergence in (first - 1, first)  # etcd's leader may have added an entry of its own
    assert [grid[old].term_at(index) for index in (first, second)] == [old_term, old_term]
    assert grid[voter].term_at(first) == new_term
    wrong = read_wal(cluster.folder, voter)
    assert list(list_false_claims(grid[old], wrong.terms, max(wrong.terms)))

    raft.allow_all()
    raft.settle()
    assert await_agreement(cluster, first).divergence is None
    require_each_end_was_written(cluster)


@needs("snapshots")
def test_the_grid_has_the_snapshot_that_a_node_stored(raft, cluster):
    leader, follower, behind = raft.nodes
    raft.only(replication(leader, follower))
    for number in range(60):
        raft.write(leader, "k", number)
    grid = await_agreement(cluster, raft.index)
    assert grid[behind].last_index <= grid[leader].last_index - 60
    assert grid[behind].snapshot == 0

    raft.allow_all()
    raft.settle()
    grid = await_agreement(cluster, raft.index)
    assert grid[behind].snapshot in read_wal(cluster.folder, behind).snapshots
    assert grid[follower].snapshot == 0
    require_each_end_was_written(cluster)
