"""A sample of the matrix of actions that ``make message-effects`` runs."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.monitor.message_rules.effects import Case, check_case

pytestmark = [pytest.mark.net, pytest.mark.servers]

CASES = (
    Case("etcd", "hold", "run", "later", "large"),
    Case("etcd", "delay", "attach", "later", "small"),
    Case("etcd", "duplicate", "run", "later", "small"),
    Case("etcd", "rewrite", "attach", "start", "large"),
    Case("hashicorp-raft", "drop", "run", "later", "large"),
)


@pytest.mark.parametrize("case", CASES, ids=str)
def test_the_receiver_shows_the_action(case: Case, tmp_path: Path) -> None:
    check_case(case, tmp_path)
