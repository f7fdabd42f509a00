"""A watch whose reader falls too far behind ends, instead of waiting for ever."""

import queue
import threading
from unittest.mock import MagicMock

from raftmon.adapters.etcd import client


def test_a_full_buffer_still_gets_its_end():
    call = MagicMock()
    call.__iter__.return_value = range(2 * client._MAX_WAITING)
    buffer = queue.Queue(client._MAX_WAITING + 1)

    client._buffer_responses(call, buffer, threading.Event(), 0.0)

    assert list(buffer.queue) == [*range(client._MAX_WAITING), None]
    call.cancel.assert_called_once()
