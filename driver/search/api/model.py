"""The possible states of an object, according to its client's responses.

A response removes the states that do not explain it. A request without a response adds states, because it may take
effect at any later time, or never. So a cell must exist if all states have it, may exist if some have it, and must not
exist if none has it. The model follows the documentation, and needs no case for timeouts.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Any

import orjson

from raftmon.adapters.api_spec import Api, Call, State
from raftmon.driver.quantities import counted
from raftmon.driver.search.api.findings import FindingKind, fits, short

MOST_STATES = 400
_MOST_OPEN = 5
"""Maximum number of request chains with an unknown outcome. If there are more, the model is no longer used."""


@dataclass(frozen=True)
class _Possible:
    """A state, and chains of requests that may still take effect, each in order."""

    state: State
    open: tuple[tuple[Call, ...], ...] = ()

    @cached_property
    def key(self) -> bytes:
        return orjson.dumps([self.state, self.open], option=orjson.OPT_SORT_KEYS | orjson.OPT_NON_STR_KEYS)


class PossibleStates:
    """The possible states of an object. ``judged`` turns false if the model cannot be used any more."""

    def __init__(self, api: Api, state: State) -> None:
        self._api = api
        self.modelled = self.judged = api.model is not None
        self._states = [_Possible(state)]

    @property
    def one(self) -> State:
        """Return any of the possible states. Values of requests are chosen to fit it."""
        return self._states[0].state

    def after(self, call: Call, response: Any, began_s: float, ended_s: float) -> str | None:
        """Keep the states that explain a response. If there are none, return a message, else None."""
        if not self.judged:
            return None
        if self._api.in_order:
            self.settle()
        if len(self._states) == 1 and not self._states[0].open:  # nearly always: nothing needs a copy
            drifted = list(self._api.drift(self._states[0].state, *call, response, began_s, ended_s))
            if len(drifted) == 1:
                documented = self._modelled(drifted[0], call, response)
                self._states = [_Possible(drifted[0])]
                return None if fits(documented, response) else self._unexplained(call, response, [documented])
        return self._explained(call, response, began_s, ended_s)

    def _explained(self, call: Call, response: Any, began_s: float, ended_s: float) -> str | None:
        kept: dict[bytes, _Possible] = {}
        expected: list[Any] = []
        for possible in self._spread():
            for drifted in self._api.drift(possible.state, *call, response, began_s, ended_s):
                state = self._api.copied(drifted)
                documented = self._modelled(state, call, response)
                if fits(documented, response):
                    left = _Possible(state, possible.open)
                    kept[left.key] = left
                elif documented not in expected:
                    expected.append(documented)
        if kept:
            self._states = list(kept.values())
            return None
        return self._unexplained(call, response, expected) if self.judged else None  # else there were too many states

    def _unexplained(self, call: Call, response: Any, expected: Sequence[Any]) -> str:
        self.judged = False
        wanted = " or ".join(short(one) for one in expected[:3])
        return f"{call[0]} {short(dict(call[1]))} returned {short(response)}; documented is {wanted}"

    def lost(self, chain: Sequence[Call]) -> None:
        """Add requests without a response. Any prefix of them may still take effect."""
        if self.judged and chain:
            self._states = [_Possible(one.state, (*one.open, tuple(chain))) for one in self._states]
            self.judged = len(self._states[0].open) <= _MOST_OPEN

    def settle(self) -> None:
        """Assume that requests without a response have taken effect by now, or never will."""
        if self.judged and any(one.open for one in self._states):
            settled = {one.key: one for one in (_Possible(one.state) for one in self._spread())}
            self._states = list(settled.values()) or self._states

    def wrong(self, cells: Mapping[str, Any], now_s: float) -> tuple[FindingKind, str] | None:
        """Return (kind, description) if no possible state explains a node's contents. None if ``judged`` is false."""
        found = [(self._api.shown(one.state), set(self._api.fading(one.state, now_s))) for one in self._spread()]
        for expected, fading in found:
            there = all(cell in expected and fits(expected[cell], value) for cell, value in cells.items())
            if there and all(cell in cells or cell in fading for cell in expected):
                return None
        if not self.judged:
            return None
        must = set.intersection(*(set(expected) - fading for expected, fading in found))
        if lost := sorted(cell for cell in must if cell not in cells):
            values = [(cell, found[0][0][cell]) for cell in lost]
            return FindingKind.LOST, f"{len(lost)} of {len(must)} cells that must be there are missing: {short(values)}"
        if back := sorted(cell for cell in cells if all(cell not in expected for expected, _ in found)):
            values = [(cell, cells[cell]) for cell in back]
            return FindingKind.BACK, f"{counted(len(back), 'removed cell')} came back: {short(values)}"
        odd = [cell for cell, value in cells.items() if not any(fits(one.get(cell), value) for one, _ in found)]
        wanted = {cell: next(one[cell] for one, _ in found if cell in one) for cell in odd[:3]}
        rows = [f"{cell} is {short(cells[cell], 80)}, not {short(value, 80)}" for cell, value in wanted.items()]
        return FindingKind.OTHER, "; ".join(rows) or f"no possible state has these cells together: {short(dict(cells))}"

    def _modelled(self, state: State, call: Call, response: Any) -> Any:
        assert self._api.model is not None
        return self._api.model(state, *call, response)

    def _spread(self) -> list[_Possible]:
        """Return the states after every possible part of the open requests. Empty if there are too many."""
        if not self.judged:
            return []
        found = {one.key: one for one in self._states}
        todo = [one for one in self._states if one.open]
        while todo:
            one = todo.pop()
            for index, chain in enumerate(one.open):
                state = self._api.copied(one.state)
                self._modelled(state, chain[0], None)
                rest = tuple(left for left in (*one.open[:index], chain[1:], *one.open[index + 1 :]) if left)
                more = _Possible(state, rest)
                if (key := more.key) not in found:
                    found[key] = more
                    todo.append(more)
            if len(found) > MOST_STATES:
                self.judged = False
                return []
        return list(found.values())
