"""What adapters declare about their Raft."""

from __future__ import annotations

from dataclasses import fields
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from raftmon.adapters.etcd.adapter import EtcdAdapter
from raftmon.adapters.raft_traits import RaftTraits, traits_of, with_defaults
from raftmon.setup.errors import InputError


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("election_timeout_s", 1.0),
        ("election_timeout_s", (2, 1)),
        ("reads", "fast"),
        ("append_entries", 0),
        ("weakest_disk", "xfs"),
        ("catch_up_timeouts", 0),
    ],
)
def test_an_impossible_trait_is_refused_by_name(name: str, value: Any) -> None:
    with pytest.raises(InputError, match=f"{name} is .*: give"):
        RaftTraits(**{name: value})


def test_a_dictionary_of_traits_is_refused() -> None:
    with pytest.raises(InputError, match="give RaftTraits"):
        traits_of(SimpleNamespace(raft_traits={"check_quorum": True}))


def test_the_options_and_flags_of_the_user_take_precedence() -> None:
    merged = with_defaults({"a": 1, "server_flags": "--x=1,--y"}, {"a": 2, "b": 3, "server_flags": ["--x=2"]})

    assert merged == {"a": 1, "b": 3, "server_flags": ["--x=2", "--x=1", "--y"]}


@pytest.mark.parametrize(
    ("options", "timeouts_s"),
    [
        ({}, (0.5, 1.0)),
        ({"heartbeat_ms": 200}, (1.0, 2.0)),
        ({"server_flags": ["--heartbeat-interval=200"]}, (1.0, 2.0)),
        ({"server_flags": ["--election-timeout=3000"]}, (3.0, 6.0)),
    ],
)
def test_etcd_gets_short_timers_unless_the_user_sets_one(options: dict[str, Any], timeouts_s: object) -> None:
    steered = EtcdAdapter(with_defaults(options, traits_of(EtcdAdapter(options)).options))

    assert traits_of(steered).election_timeout_s == timeouts_s


def test_the_manual_has_every_trait() -> None:
    page = (Path(__file__).parents[2] / "docs" / "reference" / "python-systems.md").read_text()

    assert [trait.name for trait in fields(RaftTraits) if f"`{trait.name}=" not in page] == []
