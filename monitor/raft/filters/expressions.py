"""Reads a line from left to right: its tokens, and conditions that are combined with and, or, not."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import ClassVar, Generic, NoReturn, TypeVar

from raftmon.monitor.raft.filters.tokens import Token, complain

T = TypeVar("T")
U = TypeVar("U")


_ANY_CASE = frozenset({"and", "or", "not", "in", "between", "true", "false"})
"""The keywords that can be written in capitals, as in SQL."""


class ExpressionReader(Generic[T]):
    """Reads the tokens of one line. The last one is the end.

    Subclasses parse a single condition (``_single``), and combine conditions (``_either``, ``_both``, ``_negate``).
    """

    _either: Callable[..., T]
    _both: Callable[..., T]
    _negate: Callable[[T], T]
    _deepest: ClassVar[int] = 50
    _too_deep: ClassVar[str] = "the rule is nested more than 50 deep"

    def __init__(self, line: str, tokens: Sequence[Token]) -> None:
        self.line = line
        self.tokens = tokens
        self.position = 0
        self._depth = 0

    @property
    def here(self) -> Token:
        """The next token."""
        return self.tokens[self.position]

    def take(self) -> Token:
        """Return the next token and move past it, unless it is the end."""
        token = self.here
        if token.kind != "end":
            self.position += 1
        return token

    def at(self, *texts: str) -> bool:
        """Whether the next token is one of these keywords or signs."""
        token = self.here
        lowered = token.text.lower()
        return token.kind in ("name", "sign") and (lowered if lowered in _ANY_CASE else token.text) in texts

    def accept(self, *texts: str) -> bool:
        """Skip the next token if it is one of ``texts``, and return whether it was."""
        is_next = self.at(*texts)
        if is_next:
            self.take()
        return is_next

    def fail(self, message: str, token: Token | None = None) -> NoReturn:
        """Raise InputError that points at ``token`` (default: the next one)."""
        token = token or self.here
        raise complain(self.line, token.column, message, token.width)

    def expect(self, kind: str, what: str) -> Token:
        """Return the next token and move past it. Raises InputError if it is not of this kind."""
        if self.here.kind != kind:
            self.fail(f"expected {what}, not {self.here}")
        return self.take()

    def expect_text(self, *texts: str) -> str:
        """Return the next token's text and move past it. Raises InputError if it is not one of ``texts``."""
        if not self.at(*texts):
            self.fail(f"expected {' or '.join(texts)}, not {self.here}")
        return self.take().text

    def listed(self, one: Callable[[], U]) -> list[U]:
        """Parse a list such as ``(a, b)``, with ``one`` for each item."""
        self.expect_text("(")
        items = [one()]
        while self.expect_text(",", ")") == ",":
            items.append(one())
        return items

    def condition(self) -> T:
        """Parse a complete condition, in which ``or`` binds weakest."""
        parts = [self._and_part()]
        while self.accept("or"):
            parts.append(self._and_part())
        return self._either(*parts)

    def _and_part(self) -> T:
        parts = [self._not_part()]
        while self.accept("and") or self._starts_match():
            parts.append(self._not_part())
        return self._both(*parts)

    def _not_part(self) -> T:
        """Parse a negation, a condition in parentheses, or a single condition. Fails if they nest too deeply."""
        self._depth += 1
        if self._depth > self._deepest:
            self.fail(self._too_deep)
        try:
            if self.accept("not"):
                return self._negate(self._not_part())
            if self.accept("("):
                inside = self.condition()
                self.expect_text(")")
                return inside
            return self._single()
        finally:
            self._depth -= 1

    def _single(self) -> T:
        raise NotImplementedError

    def _starts_match(self) -> bool:
        """Whether another condition follows without ``and``."""
        return False
