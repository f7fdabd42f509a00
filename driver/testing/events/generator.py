"""Generates the ordered pairs of events, and chooses those of a seed."""

from __future__ import annotations

import itertools
import json
from collections.abc import Sequence
from random import Random
from typing import NamedTuple

import pytest

from raftmon.driver.testing.events.catalog import EVENTS, ROLES, why_not_during
from raftmon.driver.testing.events.following import FollowedNode, find_obstacle, needs_events
from raftmon.driver.testing.server_features.pairs import choose_rows

CHOSEN_PAIRS = 20


class EventPair(NamedTuple):
    """Two events on a node that has a ``role`` at first. If they ``overlap``, the second begins during the first."""

    first: str
    second: str
    role: str
    overlap: bool

    @property
    def title(self) -> str:
        """The name of its test."""
        events = f"{self.second} during {self.first}" if self.overlap else f"{self.first} then {self.second}"
        return f"{self.role}: {events}"

    def _list_steps(self) -> list[tuple[str, str | None]]:
        return [(self.second, self.first)] if self.overlap else [(self.first, None), (self.second, None)]

    def make_marker(self) -> pytest.MarkDecorator:
        """Return the marker of its cluster."""
        return needs_events(self.second, during=self.first) if self.overlap else needs_events(self.first, self.second)

    def play(self, node: FollowedNode) -> None:
        """Let both events hit the node."""
        for event, during in self._list_steps():
            node.undergo(event, during=during)

    def write_test(self, seed: str) -> str:
        """Return the source of a user's test that does the same."""
        calls = [f'"{event}"' + (f', during="{during}"' if during else "") for event, during in self._list_steps()]
        lines = [
            "import pytest",
            "from raftmon.testing import follow_node, needs_events",
            f"@pytest.mark.cluster(seed={json.dumps(seed)})",
            f"@needs_events({', '.join(calls)})",
            f"def test_{self.title.replace(':', '').replace(' ', '_').replace('-', '_')}(cluster):",
            f'    with follow_node(cluster, "{self.role}") as node:',
            *(f"        node.undergo({call})" for call in calls),
        ]
        return "\n".join(lines)


def list_event_pairs() -> list[EventPair]:
    """Return all pairs that can exist on some system."""
    pairs = itertools.starmap(EventPair, itertools.product(EVENTS, EVENTS, ROLES, (False, True)))
    return [pair for pair in pairs if _can_exist(pair)]


def _can_exist(pair: EventPair) -> bool:
    # An event that needs a role does not come second, because the node takes every role after the pair anyway.
    if pair.role not in EVENTS[pair.first].roles or EVENTS[pair.second].roles != ROLES:
        return False
    return not (pair.overlap and why_not_during(pair.second, pair.first))


def list_allowed_pairs(adapter: object, codecs: Sequence[str] = ()) -> list[EventPair]:
    """Return the pairs that a system can have, with the user's ``codecs``."""
    allowed = {name for name in EVENTS if not find_obstacle(adapter, codecs, name)}
    held = {name for name in allowed if not find_obstacle(adapter, codecs, name, during=name)}
    pairs = list_event_pairs()
    return [pair for pair in pairs if pair.second in allowed and pair.first in (held if pair.overlap else allowed)]


def choose_event_pairs(pairs: Sequence[EventPair], seed: str) -> list[EventPair]:
    """Return the pairs of a seed, in their given order. Each event comes first in one, and second in another."""
    chosen = set(choose_rows(pairs, CHOSEN_PAIRS, Random(f"pairs {seed}")))
    return [pair for pair in pairs if pair in chosen]
