"""Random requests to real servers. ``make fuzz-traffic`` sends more."""

from __future__ import annotations

import pytest

from tests.tools.random_traffic.trial import REQUESTS, find_wrong_verdicts


@pytest.mark.servers
@pytest.mark.parametrize("system", REQUESTS)
def test_a_healthy_server_is_never_invalid_and_a_planted_violation_always(system, tmp_path):
    wrong = list(find_wrong_verdicts(system, seed=1, scale=1, folder=tmp_path))
    assert not wrong, "\n".join(wrong)
