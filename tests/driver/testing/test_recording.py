"""What a test's own clients do is written down as it was."""

import itertools
import json

from raftmon.driver.histories.event_writer import EventWriter
from raftmon.driver.testing.fixtures.recorded_client import RecordedClient


class Store:
    def __init__(self, value):
        self.value = value

    def read(self, key):
        return self.value


def test_an_answer_that_no_history_can_hold_is_no_value_that_nobody_wrote(tmp_path):
    history = tmp_path / "history.jsonl"
    events, processes = EventWriter(history), itertools.count()
    assert RecordedClient(Store(b"7"), "n1", events, processes).read("k") == b"7"
    assert RecordedClient(Store(7), "n1", events, processes).read("k") == 7
    events.close()
    written = [json.loads(line) for line in history.read_text().splitlines()]
    assert [(one["type"], one["value"]) for one in written] == [
        ("invoke", None),
        ("info", None),
        ("invoke", None),
        ("ok", 7),
    ]
    assert "bytes, which JSON does not have" in written[1]["error"]
