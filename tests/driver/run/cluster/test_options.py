"""The rules, the codec and the addresses that follow from a cluster's options."""

from pathlib import Path
from types import SimpleNamespace

import pytest

from raftmon.adapters.raft_traits import RaftTraits
from raftmon.driver.run.cluster.options import first_rules, list_codecs, spoken_codec
from raftmon.setup.errors import InputError
from raftmon.setup.plugins.raft_wire import parse_settings, raft_by_names
from tests.adapters.described.test_codec_choice import OWN_CODEC


@pytest.fixture
def own_codec(tmp_path, monkeypatch):
    """Write ``own.py``, whose codec names the system ``another``."""
    monkeypatch.chdir(tmp_path)
    Path("own.py").write_text(OWN_CODEC)


def test_votes_for_other_nodes_are_dropped_unless_leaders_can_hand_over():
    assert first_rules("n2", 3, object()) == (
        "first-leader: n1,n3->n1,n3 (MsgVote or MsgPreVote) drop",
        "first-leader-refused: n2->n1,n3 (MsgVoteResp or MsgPreVoteResp) drop",
    )
    assert first_rules("n2", 3, SimpleNamespace(move_leader=print)) == ()


@pytest.mark.parametrize(("node", "message"), [("n2", r"no such node \(available: n1\)"), ("n1", "no other leader")])
def test_an_impossible_first_leader_is_refused(node, message):
    with pytest.raises(InputError, match=message):
        first_rules(node, 1, object())


@pytest.mark.parametrize(
    ("adapter", "given", "name", "notice"),
    [
        ({}, (), None, ""),
        ({}, ("own.py",), "own", ""),
        ({"name": "another"}, ("own.py",), "own", ""),
        ({"name": "etcd"}, (), "etcd", ""),
        ({"name": "etcd"}, ("own.py",), "etcd", "--codec own.py does not name this adapter"),
        ({"name": "etcd", "peers_use_tls": True}, (), None, ""),
        ({"speaks": "raft"}, (), "raft", ""),
        ({"speaks": "raft"}, ("own.py",), "own", ""),
        ({"speaks": "raft", "name": "etcd"}, (), "raft", ""),
        ({"speaks": raft_by_names(codec="own.py")}, (), "own", ""),
        ({"speaks": raft_by_names(codec="own.py")}, ("own.py",), "own", ""),
        ({"speaks": raft_by_names(codec="etcd")}, ("own.py",), "etcd", "--codec own.py reads only other connections"),
    ],
)
def test_the_codec_is_the_systems_or_else_the_given_one(own_codec, read_notices, adapter, given, name, notice):
    codec = spoken_codec(SimpleNamespace(**adapter), given)

    assert getattr(codec, "name", None) == name
    assert [notice in line for line in read_notices()] == ([True] if notice else [])


@pytest.mark.parametrize("commits_with_half", [False, True])
def test_the_settings_of_a_system_apply_to_a_given_codec(commits_with_half):
    traits = RaftTraits(commits_with_half=commits_with_half)
    adapter = SimpleNamespace(speaks=raft_by_names(first_index=0), raft_traits=traits)

    settings = parse_settings(list_codecs(adapter, ("etcd",))[0])

    assert (settings.codec, settings.first_index, settings.commits_with_half) == ("etcd", 0, commits_with_half)
