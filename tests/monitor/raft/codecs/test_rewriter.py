"""The action rewrite on codecs whose messages are spliced."""

from __future__ import annotations

import pytest

from raftmon.adapters.hashicorp.codec import CODEC as HASHICORP
from raftmon.adapters.pysyncobj.codec import read_frame
from raftmon.adapters.zookeeper.codec import QUORUM
from raftmon.monitor.raft.codecs.base import Codec
from raftmon.monitor.raft.message import RaftMessage
from raftmon.setup.errors import InputError
from tests.monitor.message_rules.test_spliced import APPEND, VOTE, Bench
from tests.monitor.raft.codecs.test_units import CAPTURES, read, streams, units

pytestmark = pytest.mark.extended

NUMBERS = {"term": 1001, "log_term": 1002, "index": 1003, "commit": 1004}


def summarize(message: RaftMessage) -> dict[str, object]:
    fields = {name: getattr(message, name) for name in (*NUMBERS, "reject")}
    return {**fields, "data": [entry.data for entry in message.entries]}


@pytest.mark.slow
@pytest.mark.parametrize("name", [name for name, codec in CAPTURES.items() if codec.rewriter])
def test_recorded_messages_decode_with_the_new_fields_and_all_others(name: str) -> None:
    codec = CAPTURES[name]
    tried: set[str] = set()
    for forth, back in streams(name):
        if codec.name == "dqlite" and forth.content[12] != 11:  # a client's connection
            continue
        pair = units(codec, forth.content), units(codec, back.content)
        for position, message in enumerate(read(codec, pair, forth.flow)):
            writable = codec.rewriter.locations.get(message.kind)
            if not writable or message.kind in tried or message.raw not in (*pair[0], *pair[1]):
                continue
            tried.add(message.kind)

            values = {**NUMBERS, "reject": not message.reject}
            values = {field: value for field, value in values.items() if field in writable}
            new = codec.rewriter.rewrite(message.raw, message.kind, values)
            edited = tuple([new if unit == message.raw else unit for unit in side] for side in pair)

            assert summarize(read(codec, edited, forth.flow)[position]) == summarize(message) | values, message.kind
    assert tried >= {"MsgApp", "MsgHeartbeat", "MsgAppResp", "MsgVote"}


def test_a_rewritten_message_keeps_its_place_and_is_described() -> None:
    bench = Bench("MsgHeartbeat rewrite commit 123456789 term 3")

    verdict, received = bench.say(VOTE + APPEND + VOTE)

    middle = received.removeprefix(VOTE).removesuffix(VOTE)
    assert read_frame(middle[4:]) == {"type": "append_entries", "term": 3, "commit_index": 123456789}
    assert verdict.comment == "rewrite MsgHeartbeat term 3 index 0 (commit 7 -> 123456789) by r1 at 9>4000:159"
    assert bench.engine.stats()["r1"]["changed"] == 1


@pytest.mark.parametrize(
    ("codec", "line", "sentence"),
    [
        (QUORUM, "MsgApp rewrite term 1", "rewrite is impossible with zookeeper"),
        (HASHICORP, 'MsgApp rewrite key "k"', "hashicorp-raft cannot rewrite key"),
        (HASHICORP, "MsgVote rewrite commit 1", "hashicorp-raft can rewrite commit only in MsgApp, MsgHeartbeat"),
    ],
)
def test_a_codec_refuses_what_it_cannot_write(codec: Codec, line: str, sentence: str) -> None:
    with pytest.raises(InputError, match=sentence):
        Bench(line, codec=codec)
