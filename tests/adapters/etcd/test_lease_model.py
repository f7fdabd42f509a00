"""In the model of etcd, each lease expires by itself."""

from __future__ import annotations

import pytest

from raftmon.driver.testing.server_features.api_model import PossibleStates
from raftmon.driver.tools.search.api.spec_loader import declared_api

READ_ALL = ("get", {"range": ["a", "z"], "revision": 0})
LATER_S = 10.0


def grant_leases(ttls: list[int], keys: str) -> PossibleStates:
    """Return the states after leases were granted at second 0. The first ones get a key each."""
    api = declared_api("etcd")
    states = PossibleStates(api, api.begin({}))
    for lease, ttl_s in enumerate(ttls, 1):
        grant = {"slot": lease, "lease": lease, "ttl_s": ttl_s, "began_s": 0.0}
        assert states.after(("grant", grant), [1, "done"], 0.0, 0.0) is None
    for lease, key in enumerate(keys, 1):
        put = {"key": key, "size": 0, "lease": lease, "value": "1."}
        assert states.after(("put", put), [1 + lease, []], 0.0, 0.0) is None
    return states


@pytest.mark.parametrize(("ttls", "is_right"), [([2, 2], True), ([2, 2, 2], True), ([2, 60], False)])
def test_several_leases_expire_between_two_requests_but_none_early(ttls: list[int], is_right: bool) -> None:
    states = grant_leases(ttls, "abc"[: len(ttls)])
    complaint = states.after(READ_ALL, [9, [[], 0, False]], LATER_S, LATER_S)
    assert (complaint is None, states.judged) == (is_right, is_right)


def test_expired_leases_without_keys_do_not_multiply_the_states() -> None:
    states = grant_leases([2] * 30, "a")
    for _ in range(3):
        assert states.after(READ_ALL, [9, [[], 0, False]], LATER_S, LATER_S) is None
    assert states.judged


def test_too_many_combinations_end_the_check_without_a_finding() -> None:
    states = grant_leases([2] * 25, "abcdefghijklmnopqrstuvwxy")
    assert states.after(READ_ALL, [99, [[], 0, False]], LATER_S, LATER_S) is None
    assert not states.judged
