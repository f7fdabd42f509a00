"""A system without requests to its Raft nodes, and with several Raft groups: nats-server."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from tests.driver.tools.step.typed import session

_SESSIONS = 6
"""A node may pass the write on only after the cluster stands still again: then another session is looked at."""


@pytest.mark.servers
def test_a_write_and_an_election_are_stepped(tmp_path: Path) -> None:
    typed = "write x 5 through n2", "step 4", "break MsgVote", "kill leader", "go", "look"
    for _ in range(_SESSIONS):
        said = session(tmp_path, "--system", "nats", "--server", "nats@2.9.10", typed=typed)
        if "nothing is in flight" not in said:
            break
    assert re.search(r"MsgApp term \d+ index \d+ 1 entry delivered", said), said
    assert "answer    n2 acknowledges 5" in said, said
    candidate = re.search(r"stopped at (n\d)->n\d MsgVote term", said)
    assert candidate, said
    assert re.search(rf"^{candidate[1]}  candidate .* voted for {candidate[1]}$", said, re.MULTILINE), said
