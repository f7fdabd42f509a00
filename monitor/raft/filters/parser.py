"""Parses filters on Raft messages. Subclasses turn the parts into the condition of a rule, or into SQL.

filter     = and-part ("or" and-part)*
and-part   = not-part (["and"] not-part)*
not-part   = "not" not-part | "(" filter ")" | link | kind ["->" hosts] | comparison | flag | "message" | "all" | "*"
link       = hosts ("->" | "<->") hosts | ("from" | "to") hosts            hosts = "*" | name ("," name)*
comparison = field sign value | field ["not"] ("in" "(" value ("," value)* ")" | "between" value "and" value)
sign       = "=" | "!=" | "<" | "<=" | ">" | ">=" | "~" | "!~" | "has"
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from decimal import Decimal
from typing import ClassVar, Generic, NoReturn, TypeVar

from raftmon.monitor.raft.fields import (
    CONTEXT_BYTES,
    HEXADECIMAL,
    MESSAGE_FIELDS,
    OTHER_NAMES,
    FilterField,
    Value,
)
from raftmon.monitor.raft.filters.tokens import Token, complain, tokenize, unescape
from raftmon.monitor.raft.message import ALL_KINDS, KINDS, PAPER_NAMES, kinds_like, kinds_named
from raftmon.setup.errors import suggestion

T = TypeVar("T")
U = TypeVar("U")

Hosts = frozenset[str] | None
"""Names of hosts. None is every host."""

ROLES = frozenset({"leader", "follower"})
"""Names that can replace those of hosts."""

ANY_MESSAGE = "message"
"""The word for a message of any kind. A recording has nothing else, but in a rule ``all`` means packets."""

_ANY_CASE = frozenset({"and", "or", "not", "in", "between", "true", "false"})
"""The keywords that can be written in capitals, as in SQL."""
_ORDERINGS = ("<", "<=", ">", ">=")
_SEARCHES = ("~", "!~", "has")
_OPERATORS = ("=", "!=", *_ORDERINGS, *_SEARCHES, "in", "between", "not")
_NAME_THE_HOST = "; if Mininet's prompt has replaced a name by its address, write a link without spaces, such as n1->*"
_LARGEST = (1 << 63) - 1  # SQLite's largest integer


@dataclass(frozen=True, slots=True)
class FieldComparison:
    """The comparison of a field, whose name is at ``token``.

    ``operator`` is one of ``= < <= > >= ~ != !~``. Only ``=`` can have several ``values``, and holds for any of them.
    """

    field: str
    operator: str
    values: tuple[Value, ...]
    token: Token


class FilterParser(Generic[T]):
    """Parses one line. ``names`` are the known hosts; if it is empty, names are not checked.

    With other ``fields`` than those of messages, a filter consists of comparisons alone. The last of the ``tokens``
    is the end. Subclasses build single conditions, and combine them (``_either``, ``_both``, ``_negate``).
    """

    _either: Callable[..., T]
    _both: Callable[..., T]
    _negate: Callable[[T], T]
    _deepest: ClassVar[int] = 50
    _too_deep: ClassVar[str] = "the rule is nested more than 50 deep"

    def __init__(
        self, line: str, names: Sequence[str] = (), fields: Mapping[str, FilterField] = MESSAGE_FIELDS
    ) -> None:
        self.line = line
        self.tokens = tokenize(line)
        self.position = 0
        self._depth = 0
        self.names = tuple(names)
        self.fields = fields
        self._filters_messages = fields is MESSAGE_FIELDS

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

    def _build_link(self, sources: Hosts, targets: Hosts, *, both_ways: bool = False) -> T:
        """Return the condition for traffic from any of ``sources`` to any of ``targets``."""
        raise NotImplementedError

    def _build_kinds(self, kinds: Sequence[str]) -> T:
        """Return the condition for messages of any of these kinds, which have etcd's names."""
        raise NotImplementedError

    def _build_comparison(self, comparison: FieldComparison) -> T:
        """Return the condition for a comparison. Raises InputError if it cannot be evaluated here."""
        raise NotImplementedError

    def _check_host(self, token: Token) -> None:
        """Raise InputError if the token names an unknown host."""

    def _starts_match(self) -> bool:
        """Whether another condition follows without ``and``."""
        if self.at("not", "(") or self._starts_field():
            return True
        return self._filters_messages and (self.at("all", ANY_MESSAGE) or self._starts_kind() or self._starts_link())

    def _starts_field(self) -> bool:
        return self.here.kind == "name" and OTHER_NAMES.get(self.here.text, self.here.text) in self.fields

    def _starts_kind(self) -> bool:
        return self.here.kind == "name" and self.here.text not in self.names and bool(kinds_named(self.here.text))

    def _starts_host(self) -> bool:
        """Whether the next token can name a host. The nodes of a capture may be named after their addresses."""
        return self.here.kind in ("name", "string") or (self.here.kind == "address" and self.here.text in self.names)

    def _starts_link(self) -> bool:
        """Whether a link such as ``n1->n2`` or ``n1,n2<->*`` begins at the next token."""
        if self.at("*") or self.here.kind == "string":
            return True
        if self._starts_kind() and self.here.text[0].isupper():  # as in MsgSnap -> n3
            return False
        following = self.tokens[min(self.position + 1, len(self.tokens) - 1)]
        return self._starts_host() and following.kind == "sign" and following.text in ("->", "<->", ",")

    def _single(self) -> T:
        """Parse one condition without and, or, not: a link, a kind of message, ``all``, or a comparison."""
        if self._filters_messages:
            if self._starts_link():
                return self._parse_link()
            if self._starts_kind():
                return self._parse_kind()
            if self.accept("all", ANY_MESSAGE):
                return self._build_link(None, None)
        if self._starts_field():
            return self._parse_field()

        expected = f"one of {', '.join(self.fields)}"
        if self._filters_messages:
            expected += ", a kind such as MsgVote or a link such as n1->n2"
        return self.fail(f"expected {expected}, not {self.here}")

    def hosts(self) -> Hosts:
        """Parse host names separated by commas. Returns None for ``*``. Raises InputError for an unknown host."""
        if self.accept("*"):
            return None
        names = []
        while True:
            if not self._starts_host():
                advice = _NAME_THE_HOST if self.here.kind == "address" else ""
                self.fail(f"expected a host's name or *, not {self.here}{advice}")
            self._check_host(self.here)
            names.append(self.take().text)
            if not self.accept(","):
                return frozenset(names)

    def _parse_link(self) -> T:
        """Parse a link such as ``n1->n2``, or a single ``*``. None represents every host."""
        sources = self.hosts()
        if sources is None and not self.at("->", "<->"):
            return self._build_link(None, None)
        arrow = self.expect_text("->", "<->")
        return self._build_link(sources, self.hosts(), both_ways=arrow == "<->")

    def _parse_kind(self) -> T:
        kinds = self._build_kinds(kinds_named(self.take().text))
        if self.accept("->"):
            return self._both(self._build_link(None, self.hosts()), kinds)
        return kinds

    def _build_end(self, field: str, hosts: Hosts) -> T:
        """Return the condition for traffic ``from`` or ``to`` these hosts."""
        return self._build_link(hosts, None) if field == "from" else self._build_link(None, hosts)

    def _parse_field(self) -> T:
        """Parse a condition that begins with a field: ``from n1``, ``reject``, ``term > 3``, ``term not in (1, 2)``."""
        token = self.take()
        name = OTHER_NAMES.get(token.text, token.text)
        if name in ("from", "to") and not self.at(*_OPERATORS):
            return self._build_end(name, self.hosts())

        after_name = self.position
        negated = self.accept("not")
        compares = self.at("in", "between") if negated else self.at(*_OPERATORS)
        if not compares and self.fields[name].type == "flag":
            self.position = after_name  # a "not" belongs to the next condition
            return self._build_comparison(FieldComparison(name, "=", (1,), token))  # a bare flag means flag = 1
        if not compares and negated:
            self.fail(f"expected in or between, not {self.here}")

        condition = self._parse_comparison(name, token)
        return self._negate(condition) if negated else condition

    def _parse_comparison(self, name: str, token: Token) -> T:
        """Parse the operator and the values that follow the field ``name``, which is at ``token``."""
        field_type = self.fields[name].type
        is_text = field_type in ("text", "bytes")

        def compare(operator: str, *values: Value) -> T:
            comparison = FieldComparison(name, operator, values, token)
            if name == "kind" and self._filters_messages:
                return self._compare_kind(comparison)
            return self._build_comparison(comparison)

        if not self.at(*_OPERATORS):
            self.fail(f"expected a comparison of {name} (=, !=, <, <=, >, >=, ~, has, in, between), not {self.here}")
        if self.at("between") and field_type != "number":
            self.fail(f"between is for numbers, and {name} is not a number")
        if self.at(*_ORDERINGS) and is_text:
            self.fail(f"{name} is text: compare it with =, !=, ~ or in")
        if self.at(*_SEARCHES) and not is_text:
            self.fail(f"{self.here.text} searches for a part of a text, and {name} is a number")

        if self.accept("in"):
            return compare("=", *self.listed(lambda: self._parse_value(name)))
        if self.accept("between"):
            lowest = self._parse_value(name)
            self.expect_text("and")
            return self._both(compare(">=", lowest), compare("<=", self._parse_value(name)))
        if self.at(*_SEARCHES):
            operator = "!~" if self.take().text == "!~" else "~"
            return compare(operator, self._parse_text(name))
        return compare(self.take().text, self._parse_value(name))

    def _compare_kind(self, comparison: FieldComparison) -> T:
        """Return the condition for a comparison of the kind, which can have the names of the Raft paper."""
        texts = decode_values(comparison.values)
        if "~" in comparison.operator:
            kinds = kinds_like(texts[0])
            if not kinds or texts[0] in kinds[0]:  # a user's codec may have further kinds with this part
                return self._build_comparison(comparison)
        else:
            kinds = tuple(kind for text in texts for kind in kinds_named(text))

        condition = self._build_kinds(kinds)
        return self._negate(condition) if comparison.operator.startswith("!") else condition

    def _parse_value(self, name: str) -> Value:
        """Parse and validate a value with which the field ``name`` is compared."""
        token = self.here
        if self.fields[name].type in ("number", "flag"):
            return self._parse_number(name, _LARGEST)
        if name == "context" and token.kind == "number" and "." not in token.text:
            return self._parse_number(name, (1 << 8 * CONTEXT_BYTES) - 1)

        text = self._parse_text(name)
        if name == "context" and text.startswith(b"0x") and not HEXADECIMAL.fullmatch(text):
            self.fail("expected an even number of hexadecimal digits after 0x", token)
        if name in ("from", "to"):
            self._check_host(token)
        if name == "kind" and self._filters_messages and not kinds_named(text.decode(errors="replace")):
            hint = suggestion(token.text, (*ALL_KINDS, *PAPER_NAMES))
            known = ", ".join((*KINDS, *PAPER_NAMES))
            self.fail(f"there is no such kind of message; {hint}expected one of {known}", token)
        return text

    def _parse_text(self, name: str) -> bytes:
        if self.here.kind not in ("string", "name", "number", "hex", "address") or self.at("and", "or", "not", "in"):
            self.fail(f"{name} is compared with a text, in quotes, not with {self.here}")
        token = self.take()
        return unescape(token.text + token.unit)

    def _parse_number(self, name: str, largest: int) -> int | float:
        """Parse a value of the numeric field ``name``, such as ``-3``, ``0x1f``, ``2kB``, or ``true`` for a flag."""
        field = self.fields[name]
        if field.type == "flag" and self.at("true", "false"):
            return int(self.take().text.lower() == "true")

        sign = -1 if self.accept("-") else 1
        token = self.take()
        units = {"": 1, **field.units}
        factor = units.get(token.unit) or units.get(token.unit.lower())
        if token.kind not in ("number", "hex") or factor is None:
            shown_units = f" (units: {', '.join(filter(None, units))})" if field.units else ""
            self.fail(f"{name} is compared with a number{shown_units}, not with {token}", token)

        number = Decimal(int(token.text, 16) if token.kind == "hex" else token.text) * factor
        if number > largest:
            self.fail("this number is too large", token)
        return sign * (int(number) if number == int(number) else float(number))


def decode_values(values: Sequence[Value]) -> list[str]:
    """Return the values of a text field as strings."""
    return [value.decode(errors="replace") for value in values if isinstance(value, bytes)]
