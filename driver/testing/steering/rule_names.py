"""Names the rules of the fixture ``raft`` after the test's calls, so that a timeline shows the test's own steps."""

from __future__ import annotations

import functools
import re
from collections import Counter
from collections.abc import Callable, Collection
from typing import Any, TypeVar, cast

Method = TypeVar("Method", bound=Callable[..., Any])

_NODE = re.compile(r"n\d+")


class RuleNames:
    """``call`` is the test's call that is under way, such as ``elect n2``. It is empty between calls.

    The names that are ``taken`` stay unused, such as those that an earlier test has left in a shared cluster.
    """

    def __init__(self, taken: Collection[str]) -> None:
        self.call = ""
        self._taken = taken
        self._uses: Counter[str] = Counter()

    def take(self, call: str) -> str:
        """Return a new name for a rule of this call: ``only``, then ``only #2``. Each rule has its own counters."""
        self._uses[call] += 1
        name = call if self._uses[call] == 1 else f"{call} #{self._uses[call]}"
        return self.take(call) if name in self._taken else name


def names_rules(method: Method) -> Method:
    """Let a method's rules have its name and its first node, unless another such method has called it."""

    @functools.wraps(method)
    def call(self: Any, *arguments: Any, **options: Any) -> Any:
        names: RuleNames = self._rule_names
        outer = names.call
        nodes = [argument for argument in arguments[:1] if isinstance(argument, str) and _NODE.fullmatch(argument)]
        names.call = outer or " ".join([method.__name__, *nodes])
        try:
            return method(self, *arguments, **options)
        finally:
            names.call = outer

    return cast("Method", call)
