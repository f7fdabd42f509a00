"""An interrupt that arrives while pytest starts or ends, as on a full disk, gives status 130 and no traceback."""

import signal

import pytest

from raftmon.driver.testing.command import script_session


def test_an_interrupt_outside_of_the_session_is_an_interruption(monkeypatch):
    def interrupted(*_, **__):
        raise KeyboardInterrupt

    monkeypatch.setattr(pytest, "main", interrupted)
    monkeypatch.setattr(signal, "signal", lambda *_: None)
    assert script_session.main(["1", ""]) == 130
