"""``raftmon test adapter`` shows how each type of message was read, and warns of those that were not."""

from raftmon.adapters.file_check import FileReport
from raftmon.driver.testing.command.file_listing import Listing, describe_types
from tests.monitor.raft.codecs.test_one_way_messages import APPEND, BACK, OUT, read_bodies


def test_each_type_is_listed_with_its_kind_and_its_fields():
    bodies = [
        (OUT, {"Sync": {"term": 1}}),
        (OUT, {"type": "Forward", "key": "k"}),
        (OUT, {"append": APPEND}),
        (BACK, {"appendSuccess": {"term": 1, "match": 1, "load": 3}}),
    ]
    meta = read_bodies(bodies)[1].to_meta()

    assert [line.strip() for line in describe_types(meta)] == [
        "append: AppendEntries",
        "term, prevLogIndex, prevLogTerm, leaderCommit, entries",
        "appendSuccess: AppendEntriesResponse, always success",
        "term, match as matchIndex",
        "not used: load",
        "Forward: not read",
        "not used: type, key",
        "Sync: NOT READ, and it has a term",
        "not used: term",
    ]
    fields = Listing(FileReport(), meta, ["MsgApp"], ["raft"]).to_json()
    (warning,) = fields["warnings"]
    (advice,) = fields["corrections"]
    assert warning.startswith("the message Sync")
    assert "messages.Sync" in advice
