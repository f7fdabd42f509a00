import pytest

from raftmon.monitor.raft.entry_detail import parse_detail


@pytest.mark.parametrize(
    ("detail", "parts"),
    [
        (None, ((), "", "", "")),
        ("then", (("then",), "", "", "")),
        ("then, else, lease 7b", (("then", "else"), "lease 7b", "lease 7b", "")),
        ("ttl 2 s, lease 7b", ((), "ttl 2 s, lease 7b", "lease 7b", "ttl 2 s")),
        ("elsewhere", ((), "elsewhere", "", "")),
        ("up to release 7b", ((), "up to release 7b", "", "")),
    ],
)
def test_a_detail_is_taken_apart(detail, parts):
    assert parse_detail(detail) == parts
