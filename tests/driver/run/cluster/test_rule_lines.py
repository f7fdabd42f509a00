"""The lines that the monitor sends about rules reach the user complete."""

from unittest.mock import Mock, call

import pytest

from raftmon.driver.run.cluster.monitor_process import RuleLines


@pytest.mark.parametrize("error", [None, BrokenPipeError], ids=["terminal", "closed terminal"])
def test_each_line_is_shown_once_it_is_complete(error):
    show = Mock(side_effect=error)
    lines = RuleLines(show)

    with open(lines.writer, "wb", buffering=0) as pipe:
        pipe.write(b"first\nsec")
        lines.show_new()
        assert show.mock_calls == [call("first")]

        pipe.write(b"ond \xff\n")
    lines.follow()
    lines.show_new()

    assert show.mock_calls == [call("first"), call("second \N{REPLACEMENT CHARACTER}")]
