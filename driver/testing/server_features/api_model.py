"""The possible states of an object, according to its client's responses.

A response removes the states that do not explain it. A request without a response adds states, because it may take
effect at any later time, or never. So a cell must exist if all states have it, may exist if some have it, and must not
exist if none has it. The model follows the documentation, and needs no case for timeouts.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from itertools import islice
from typing import Any

import orjson

from raftmon.adapters.api_spec import Api, Call, State
from raftmon.driver.quantities import counted
from raftmon.driver.testing.server_features.api_findings import FindingKind, fits, short

MAX_STATES = 400
_MAX_OPEN = 5
"""Maximum number of request chains with an unknown outcome. If there are more, the model is no longer used."""
_MAX_EXAMPLES = 3  # in a description


@dataclass(frozen=True)
class _Possibility:
    """A state, and the ``pending`` chains of requests that may still take effect, each in order."""

    state: State
    pending: tuple[tuple[Call, ...], ...] = ()

    @cached_property
    def key(self) -> bytes:
        return orjson.dumps([self.state, self.pending], option=orjson.OPT_SORT_KEYS | orjson.OPT_NON_STR_KEYS)


@dataclass(frozen=True, slots=True)
class _Expectation:
    """The cells that a node has in one possible state. Those in ``fading`` may have expired."""

    cells: Mapping[str, Any]
    fading: set[str]

    @property
    def required(self) -> set[str]:
        return set(self.cells) - self.fading

    def explains(self, actual: Mapping[str, Any]) -> bool:
        all_expected = all(cell in self.cells and fits(self.cells[cell], value) for cell, value in actual.items())
        return all_expected and self.required <= actual.keys()


class PossibleStates:
    """The possible states of an object. ``judged`` turns false if the model cannot be used any more."""

    def __init__(self, api: Api, state: State) -> None:
        self._api = api
        self.modelled = api.model is not None
        self.judged = self.modelled
        self.expected: Sequence[Any] = ()
        """The documented responses to the request whose response no state explained."""
        self._possibilities = [_Possibility(state)]

    @property
    def one(self) -> State:
        """Return any of the possible states. Values of requests are chosen to fit it."""
        return self._possibilities[0].state

    def after(self, call: Call, response: Any, began_s: float, ended_s: float) -> str | None:
        """Apply an answered request, and keep the possible states that explain its response.

        Return a description of the response if no state explains it, else None.
        """
        if not self.judged:
            return None
        if self._api.in_order:
            self.settle()  # earlier requests cannot take effect after this one

        # Nearly always a single state is possible. The model can then change it without a copy.
        first = self._possibilities[0]
        if len(self._possibilities) == 1 and not first.pending:
            states = self._drift(first.state, call, response, began_s, ended_s)
            if len(states) == 1:
                documented = self._apply(states[0], call, response)
                self._possibilities = [_Possibility(states[0])]
                return None if fits(documented, response) else self._reject(call, response, [documented])

        return self._filter_by_response(call, response, began_s, ended_s)

    def _filter_by_response(self, call: Call, response: Any, began_s: float, ended_s: float) -> str | None:
        """Keep the possible states in which the request has this response. If there is none, return a description."""
        matching: dict[bytes, _Possibility] = {}
        other_responses: list[Any] = []
        # Before the request, unanswered ones may have taken effect, and the state may have drifted, as by an expiry.
        for possibility in self._expand_pending():
            for drifted in self._drift(possibility.state, call, response, began_s, ended_s):
                state = self._api.copied(drifted)
                documented = self._apply(state, call, response)
                if fits(documented, response):
                    successor = _Possibility(state, possibility.pending)
                    matching[successor.key] = successor
                elif documented not in other_responses:
                    other_responses.append(documented)

        if matching:
            self._possibilities = list(matching.values())
            return None
        if not self.judged:  # there were too many states
            return None
        return self._reject(call, response, other_responses)

    def _drift(self, state: State, call: Call, response: Any, began_s: float, ended_s: float) -> list[State]:
        """Return what a state may have become by itself, as by an expiry. Empty if there are too many states."""
        states = list(islice(self._api.drift(state, *call, response, began_s, ended_s), MAX_STATES + 1))
        if len(states) > MAX_STATES:
            self.judged = False
            return []
        return states

    def _reject(self, call: Call, response: Any, expected: Sequence[Any]) -> str:
        """Stop using the model, and describe a response that it does not explain."""
        self.judged = False
        self.expected = expected
        request, arguments = call
        documented = " or ".join(map(short, expected[:_MAX_EXAMPLES]))
        return f"{request} {short(dict(arguments))} returned {short(response)}; the documentation says {documented}"

    def lost(self, chain: Sequence[Call]) -> None:
        """Add requests without a response. Any prefix of them may still take effect."""
        if self.judged and chain:
            self._possibilities = [_Possibility(old.state, (*old.pending, tuple(chain))) for old in self._possibilities]
            self.judged = len(self._possibilities[0].pending) <= _MAX_OPEN

    def settle(self) -> None:
        """Assume that requests without a response have taken effect by now, or never will."""
        has_pending = any(possibility.pending for possibility in self._possibilities)
        if not self.judged or not has_pending:
            return

        settled = [_Possibility(possibility.state, pending=()) for possibility in self._expand_pending()]
        distinct = {possibility.key: possibility for possibility in settled}
        if distinct:  # empty if there were too many states
            self._possibilities = list(distinct.values())

    def wrong(self, cells: Mapping[str, Any], now_s: float) -> tuple[FindingKind, str] | None:
        """Return (kind, description) if no possible state explains a node's contents. None if that is undecidable."""
        expectations = []
        for possibility in self._expand_pending():
            expected_cells = self._api.shown(possibility.state)
            possibly_expired = set(self._api.fading(possibility.state, now_s))
            expectations.append(_Expectation(expected_cells, possibly_expired))

        if not self.judged or any(expectation.explains(cells) for expectation in expectations):
            return None
        return _describe_mismatch(cells, expectations)

    def _apply(self, state: State, call: Call, response: Any) -> Any:
        """Apply a request to a state, and return the documented response."""
        assert self._api.model is not None
        return self._api.model(state, *call, response)

    def _expand_pending(self) -> list[_Possibility]:
        """Return all states that can result if some of the unanswered requests take effect, by a graph search.

        If there are too many, the model gives up, and the result is empty.
        """
        if not self.judged:
            return []

        reached = {possibility.key: possibility for possibility in self._possibilities}
        to_expand = [possibility for possibility in self._possibilities if possibility.pending]
        while to_expand:
            possibility = to_expand.pop()
            for index in range(len(possibility.pending)):
                successor = self._advance_chain(possibility, index)
                if successor.key not in reached:
                    reached[successor.key] = successor
                    to_expand.append(successor)

            if len(reached) > MAX_STATES:
                self.judged = False
                return []
        return list(reached.values())

    def _advance_chain(self, possibility: _Possibility, index: int) -> _Possibility:
        """Return the possibility after the first request of the pending chain ``index`` has taken effect."""
        chains = list(possibility.pending)
        state = self._api.copied(possibility.state)
        self._apply(state, chains[index][0], response=None)

        chains[index] = chains[index][1:]
        return _Possibility(state, tuple(chain for chain in chains if chain))


def _describe_mismatch(cells: Mapping[str, Any], expectations: Sequence[_Expectation]) -> tuple[FindingKind, str]:
    """Return the most severe way in which a node's cells contradict all possible states, and a description."""
    states = [expectation.cells for expectation in expectations]

    # Cells that every possible state has, but the node lacks.
    required = set.intersection(*(expectation.required for expectation in expectations))
    lost = [(cell, states[0][cell]) for cell in sorted(required) if cell not in cells]
    if lost:
        return FindingKind.LOST, f"{len(lost)} of {len(required)} cells that must be there are missing: {short(lost)}"

    # Cells that the node has, but no possible state.
    revived = [(cell, cells[cell]) for cell in sorted(cells) if all(cell not in state for state in states)]
    if revived:
        return FindingKind.BACK, f"{counted(len(revived), 'removed cell')} came back: {short(revived)}"

    # Cells with a value that no possible state has.
    altered = [cell for cell, value in cells.items() if not any(fits(state.get(cell), value) for state in states)]
    examples = []
    for cell in altered[:_MAX_EXAMPLES]:
        expected = next(state[cell] for state in states if cell in state)
        examples.append(f"{cell} is {short(cells[cell], 80)}, not {short(expected, 80)}")
    return FindingKind.OTHER, "; ".join(examples) or f"no possible state has these cells together: {short(dict(cells))}"
