"""The pure parts of etcd's scenarios."""

import pytest

from raftmon.adapters.etcd.api import Event, Watched
from raftmon.adapters.etcd.bugs.etcd_20616 import checkpoint
from raftmon.adapters.etcd.codec.requests import read_entry_data
from raftmon.adapters.etcd.slow_watches import describe_gap


def _gave(watch, *revisions):
    return Watched(watch, tuple(Event("put", "k", "v", revision) for revision in revisions))


def _compacted(watch, revision):
    return Watched(watch, (), revision)


def test_a_watch_that_goes_on_behind_a_gap_has_lost_events():
    written = [2, 3, 5, 9]  # others wrote between them
    received = [_gave(0, 2, 3), _compacted(0, 9), _gave(1, 2), _compacted(1, 9)]
    assert describe_gap(received, written) is None
    sentence = describe_gap([*received, _gave(2, 2, 3), _gave(2, 10), _gave(3, 2, 3, 5, 9, 12)], written)
    assert "1 of" in sentence
    assert "watch 2 did not give revision 5" in sentence
    assert "watch 4 did not give revision 2" in describe_gap([_gave(4, 5)], written)  # from the very beginning
    with pytest.raises(LookupError, match="no watch was behind"):
        describe_gap([_gave(0, 2, 3)], written)


def test_a_forged_checkpoint_is_one_to_our_decoder():
    (operation,) = read_entry_data(0, checkpoint(7587, 300))
    assert operation.name == "lease_checkpoint"
