"""The argument of a user's ``message(view)``."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, fields
from operator import attrgetter
from typing import Any, TypeAlias

from raftmon.monitor.raft.message import LoggedOperation, MessageHead, kinds_named, text_of
from raftmon.setup.topology import Link

_SHOWN_OPERATIONS = 3

MaybeNone: TypeAlias = Any
"""As in typeshed: a value is None so rarely that type checkers should allow a test for that, but not demand one."""


class _KindName(str):
    """etcd's name of a kind. It also equals the Raft paper's name, as in a filter."""

    __slots__ = ()
    __hash__ = str.__hash__

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, str):
            return NotImplemented
        return str.__eq__(self, other) or str(self) in kinds_named(str(other))

    def __ne__(self, other: object) -> bool:
        return not self == other


class TextBytes(bytes):
    """The bytes of a key or a value. In ``==``, ``in``, ``startswith`` and ``endswith``, a string stands for its UTF-8.

    In a set or a dictionary, that holds only for ASCII.
    """

    __slots__ = ()
    __hash__ = bytes.__hash__

    def __eq__(self, other: object) -> bool:
        return bytes.__eq__(self, _encode(other))

    def __ne__(self, other: object) -> bool:
        return bytes.__ne__(self, _encode(other))

    def __contains__(self, part: object) -> bool:
        return bytes.__contains__(self, _encode(part))

    def startswith(self, prefix: Any, *bounds: Any) -> bool:
        """Whether the bytes begin with this text or these bytes, or with one of a tuple."""
        return bytes.startswith(self, _encode(prefix), *bounds)

    def endswith(self, suffix: Any, *bounds: Any) -> bool:
        """Whether the bytes end with this text or these bytes, or with one of a tuple."""
        return bytes.endswith(self, _encode(suffix), *bounds)


def _encode(value: object) -> Any:
    if isinstance(value, tuple):
        return tuple(map(_encode, value))
    return value.encode(errors="surrogateescape") if isinstance(value, str) else value


def _make_text_bytes(values: Sequence[bytes]) -> tuple[TextBytes, ...]:
    # A dry run converts each entry once, however many messages repeat it.
    return tuple([value if type(value) is TextBytes else TextBytes(_encode(value)) for value in values])


def with_text_bytes(operation: LoggedOperation) -> LoggedOperation:
    """Return an operation whose key and value compare with strings too."""
    if type(operation.key) is type(operation.value) is TextBytes:
        return operation
    key, value = TextBytes(_encode(operation.key)), TextBytes(_encode(operation.value))
    return LoggedOperation(operation.name, key, value, operation.request_id, operation.detail, operation.effect)


@dataclass(slots=True, unsafe_hash=True)
class MessageView:
    """A Raft message as it passes. docs/rules.md explains each field.

    An assignment such as ``view.commit = 0`` rewrites the message.

    - ``term``, ``index``, ``log_term``: None if unknown. etcd leaves them out of an empty append, so
      a rule that is added during a run knows them only after the link's next entry
    - ``kind``: raftpb's name, such as ``MsgApp``
    - ``entries``: the number of entries. ``logged`` has their operations, and ``operations`` the operations' names
    - ``keys``, ``values``: the keys and values of the operations that have a key, in the same order
    - ``size``: in bytes, with the framing of the stream and without a snapshot's database
    - ``now_ns``: CLOCK_MONOTONIC
    - ``leader``: the last leader that was seen on links with message rules; None before the first
    """

    link: Link
    kind: str
    term: int | MaybeNone
    index: int | MaybeNone
    log_term: int | MaybeNone
    commit: int
    entries: int
    keys: tuple[TextBytes, ...]
    size: int
    now_ns: int
    context: TextBytes | None = None
    operations: tuple[str, ...] = ()
    leader: str | None = None
    reject: bool = False
    reject_hint: int = 0
    snapshot_index: int = 0
    first_index: int | None = None
    last_index: int | None = None
    values: tuple[TextBytes, ...] = ()
    logged: tuple[LoggedOperation, ...] = ()
    group: str = ""
    channel: str = ""
    system: str = ""

    def __post_init__(self) -> None:
        """Convert plain bytes and strings, so that a view that a unit test builds compares as a live one does."""
        self.kind = _KindName(self.kind)
        self.keys = _make_text_bytes(self.keys)
        self.values = _make_text_bytes(self.values)
        self.logged = tuple(map(with_text_bytes, self.logged))
        if self.context is not None:
            self.context = TextBytes(_encode(self.context))

    @classmethod
    def of(cls, head: MessageHead, link: Link, now_ns: int, leader: str | None = None) -> MessageView:
        """Return the view of a message that passes on ``link``."""
        return cls(link=link, now_ns=now_ns, leader=leader, **{name: read(head) for name, read in _READERS.items()})

    @property
    def source(self) -> str:
        """The name of the host that sent the message."""
        return self.link.source

    @property
    def target(self) -> str:
        """The name of the host that the message is addressed to."""
        return self.link.target

    def __str__(self) -> str:
        """Return one line, such as ``MsgApp n1->n2 term 2 index 8 commit 8, put k1``. ``repr`` has all fields."""
        parts = [f"{self.kind} {self.link} term {self.term} index {self.index} commit {self.commit}"]
        parts += [f"{operation.name} {text_of(operation.key)}".strip() for operation in self.logged[:_SHOWN_OPERATIONS]]
        if len(self.logged) > _SHOWN_OPERATIONS:
            parts.append(f"{len(self.logged) - _SHOWN_OPERATIONS} more")
        if self.reject:
            parts.append("rejected")
        if self.group:
            parts.append(f"group {self.group}")
        return ", ".join(parts)


_PLAIN_FIELDS = (
    "term",
    "index",
    "log_term",
    "commit",
    "entries",
    "size",
    "first_index",
    "last_index",
    "group",
    "system",
)
_READERS: dict[str, Callable[[MessageHead], Any]] = {
    **{name: attrgetter(name) for name in _PLAIN_FIELDS},
    "kind": lambda head: _KindName(head.kind),
    "keys": lambda head: _make_text_bytes(head.keys),
    "context": lambda head: None if head.context is None else TextBytes(_encode(head.context)),
    "operations": lambda head: tuple(head.operations),
    "reject": lambda head: bool(head.reject),
    "reject_hint": lambda head: head.reject_hint or 0,
    "snapshot_index": lambda head: head.snapshot_index or 0,
    "values": lambda head: _make_text_bytes([operation.value for operation in head.logged if operation.key]),
    "logged": lambda head: tuple(map(with_text_bytes, head.logged)),
    "channel": lambda head: head.channel or head.carrier,
}
"""How each field of a view follows from the message."""

_read_fields = attrgetter(*(field.name for field in fields(MessageView)))


class PassingView(MessageView):
    """A view that computes a field only when it is read. Its ``__dict__`` has the fields that were assigned."""

    __slots__ = ("__dict__", "_computed", "_head")
    _computed: dict[str, Any]
    _head: MessageHead

    @classmethod
    def over(cls, head: MessageHead, link: Link, now_ns: int, leader: str | None) -> PassingView:
        """Return the view of a message that passes on ``link``."""
        view = cls.__new__(cls)
        view._head = head
        view._computed = {"link": link, "now_ns": now_ns, "leader": leader}
        return view

    def show_to(self, function: Callable[[MessageView], object]) -> tuple[object, dict[str, Any]] | None:
        """Call a user's function. Return its result and the fields that it changed, or None if there is neither."""
        result = function(self)
        if result is None and not self.__dict__:
            return None
        changed = {name: new for name, new in self.__dict__.items() if new != self._compute(name)}
        return None if result is self else result, changed

    def _compute(self, name: str) -> Any:
        if name not in self._computed:
            if name not in _READERS:
                raise AttributeError(f"'MessageView' object has no attribute {name!r}")
            self._computed[name] = _READERS[name](self._head)
        return self._computed[name]

    def __eq__(self, other: object) -> bool:
        return isinstance(other, MessageView) and _read_fields(self) == _read_fields(other)

    __hash__ = MessageView.__hash__

    def __repr__(self) -> str:
        return repr(MessageView(*_read_fields(self)))

    def __reduce__(self) -> tuple[type, tuple[object, ...]]:
        return MessageView, _read_fields(self)


class _LazyField:
    """A field of ``PassingView``. It has no ``__set__``, so an assigned value goes to ``__dict__``, and hides it."""

    def __init__(self, name: str) -> None:
        self._name = name

    def __get__(self, view: PassingView | None, _owner: type) -> Any:
        return self if view is None else view._compute(self._name)


for _field in fields(MessageView):
    setattr(PassingView, _field.name, _LazyField(_field.name))
PassingView.__name__ = MessageView.__name__  # for the texts of users' exceptions
