"""The live page may open a message database as soon as its file exists."""

from raftmon.monitor.raft.database.reading import open_messages
from raftmon.monitor.raft.database.store import MessageStore


def test_a_new_database_is_readable_before_its_first_flush(tmp_path):
    store = MessageStore(tmp_path / "messages.sqlite", {"clock": "monotonic"})

    with open_messages(tmp_path) as connection:
        assert connection.execute("SELECT value FROM meta WHERE key = 'clock'").fetchone()[0] == '"monotonic"'
    store.finish((), {}, ())
    assert not list(tmp_path.glob("*partial*"))
