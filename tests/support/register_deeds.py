"""A correct store of registers, from which ``simulate`` makes histories."""

import random
from typing import Any

from raftmon.driver.histories.operation import Outcome
from raftmon.driver.histories.synthetic import Behaviour, Deed


def register_deeds(
    keys: int = 1, *, write: float = 0.3, cas: float = 0.2, delete: float = 0.0, tell: float = 1.0
) -> Behaviour:
    """Return the behaviour of registers ``k0``…: reads, and writes, cas and deletes with unique values.

    The state is a dict from key to value. Half of the cas expect a wrong value and fail. The share ``tell`` of these
    report the value that they found. The remaining operations are reads.
    """
    values = iter(range(1, 1 << 62))

    def behave(state: dict[str, Any], rng: random.Random, process: int) -> Deed:
        """Draw a random operation on a random key, and return it with the state after it."""
        key = f"k{rng.randrange(keys)}"
        choice = rng.random()
        current = state.get(key)
        if choice < write:
            new = next(values)
            return Deed("write", new, {**state, key: new}, key)
        if choice < write + cas:
            new = next(values)
            if current is None or rng.random() < 0.5:
                return Deed("cas", [current, new], {**state, key: new}, key)
            stale = rng.randint(0, new)
            if stale != current:
                reports_value = rng.random() < tell
                seen = current if reports_value else None
                return Deed("cas", [stale, new], state, key, Outcome.FAIL, seen=seen, has_seen=reports_value)
        elif choice < write + cas + delete:
            return Deed("delete", None, {**state, key: None}, key)
        return Deed("read", current, state, key)

    return behave
