"""What `raftmon test codec` says of rules and of the comparison with clients."""

from __future__ import annotations

from dataclasses import replace

import pytest

from raftmon.adapters.hashicorp import codec as hashicorp
from raftmon.adapters.zookeeper import codec as zookeeper
from raftmon.monitor.raft.codec_contract import entry_effects, said_of_entries, said_of_rules, units_read_the_same
from raftmon.monitor.raft.codecs.base import load_built_in
from raftmon.monitor.raft.codecs.protobuf import Malformed
from tests.monitor.message_rules.test_added_later import CAPTURES
from tests.monitor.raft.wire import DATA

CAPTURE = DATA / "hashicorp-raft-1.1.2.pcap.gz"


def test_a_unit_that_ends_where_messages_end_is_seen_to() -> None:
    assert units_read_the_same(hashicorp.CODEC, CAPTURE)[0]


@pytest.mark.parametrize(
    "codec", [codec for codec in load_built_in() if codec.kinds_begun], ids=lambda codec: codec.name
)
def test_the_beginnings_of_recorded_units_tell_their_kinds(codec) -> None:
    capture = DATA / f"{CAPTURES[codec.name]}.pcap.gz"
    mistaken = replace(codec, kinds_begun=lambda start: codec.kinds_begun(start) and ["MsgVote"])

    assert units_read_the_same(codec, capture)[0]
    assert "rules would miss it" in units_read_the_same(mistaken, capture)[1]


def test_a_unit_of_another_framing_is_found() -> None:
    whole = replace(hashicorp.CODEC, unit=len)
    kept, seen = units_read_the_same(whole, CAPTURE)
    assert not kept
    assert "a rule would act on many at once" in seen
    with pytest.raises(Malformed, match="no unit begins"):
        units_read_the_same(replace(hashicorp.CODEC, unit=zookeeper.QUORUM.unit), CAPTURE)


def test_what_rules_can_do_is_said() -> None:
    assert "can act" in said_of_rules(hashicorp.CODEC)
    assert "cannot act on its single messages (its messages are" in said_of_rules(replace(hashicorp.CODEC, unit=None))


def test_what_becomes_of_entries_is_said() -> None:
    found = entry_effects(hashicorp.CODEC, CAPTURE)
    assert found == {"command": "conditional", "noop": "none"}
    assert "no entry says that it writes a key" in said_of_entries(found)
    assert "Only clients' writes" in said_of_entries({"put": "write", "cas": ""})
    assert "compare-and-sets and reads are compared" in said_of_entries({"put": "write", "cas": "conditional"})
    assert "no entry was read" in said_of_entries({})
