"""Codecs for systems that put entries of their own format into the log of a protocol that raftmon reads."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import Any

from raftmon.monitor.packets.tcp_table import Flow
from raftmon.monitor.raft.codecs.base import Codec, Output, PairTaps, load_built_in
from raftmon.monitor.raft.codecs.by_names.entries import EntryReader
from raftmon.monitor.raft.message import Channel, LoggedOperation, RaftMessage
from raftmon.setup.plugins.registry import unknown

ReadEntry = Callable[[int, bytes], Sequence[LoggedOperation] | None]


def with_entries(
    codec: Codec | str, read: ReadEntry, *, name: str, summary: str = "", systems: Sequence[str] = ()
) -> Codec:
    """Return a copy of ``codec`` that decodes the entries of the log with ``read``.

    ``codec`` may be the name of a built-in codec, such as ``hashicorp-raft``. ``read(type, data)`` returns the
    operations of one entry, or None to leave the entry to ``codec``. If it raises, the entry becomes one operation
    ``not_understood``, with the reason. ``name`` is the new codec's name. ``systems`` are the names of the adapters
    whose nodes use it (default: ``name``). Raises InputError for an unknown codec.
    """
    if isinstance(codec, str):
        codecs = load_built_in()
        if (built_in := next((known for known in codecs if known.speaks(codec)), None)) is None:
            raise unknown("codec", codec, [known.name for known in codecs])
        codec = built_in
    summary = summary or f"{codec.summary}, with the entries of {name}"
    taps = OwnEntries(codec, read, name)
    return replace(codec, name=name, summary=summary, systems=tuple(systems) or (name,), taps=taps)


def with_marked_values(codec: Codec) -> Codec:
    """Return a copy of ``codec`` that finds the writes of a described system's clients in entries of any format."""

    def create_taps(output: Output) -> PairTaps:
        return OwnEntries(codec, EntryReader().read_marked, codec.name)(output)

    return replace(codec, taps=create_taps)


@dataclass(frozen=True, slots=True)
class OwnEntries:
    """``Codec.taps`` of a codec with its own entries."""

    codec: Codec
    read: ReadEntry
    name: str

    def __call__(self, output: Output) -> PairTaps:
        """Return a function that creates the taps of each connection of a capture."""
        return self.codec.taps(_Output(output, self))


class _Output:
    """Passes everything to the decoder, and replaces the reader of entries."""

    _output: Output
    _own: OwnEntries
    _readers: dict[Any, _Reader]

    def __init__(self, output: Output, own: OwnEntries) -> None:
        vars(self).update(_output=output, _own=own, _readers={})

    def __getattr__(self, name: str) -> Any:
        return getattr(self._output, name)

    def __setattr__(self, name: str, value: object) -> None:
        setattr(self._output, name, value)

    def channel(self, name: str, flow: Flow, _codec: str) -> Channel:
        return self._output.channel(name, flow, self._own.name)

    def message(self, message: RaftMessage) -> None:
        """Pass a message on, with each entry's reader wrapped so that the user's function is tried first."""
        for entry in message.entries:
            reader = self._readers.get(entry.reader)
            if reader is None:
                reader = self._readers[entry.reader] = _Reader(self._own.read, entry.reader)
            entry.reader = reader
        self._output.message(message)


@dataclass(frozen=True, slots=True)
class _Reader:
    """``Entry.reader``: calls the user's function first, and the codec's own reader if that returns None."""

    own: ReadEntry
    other: Callable[[int, bytes], tuple[LoggedOperation, ...]]

    def __call__(self, kind: int, data: bytes) -> tuple[LoggedOperation, ...]:
        try:
            operations = self.own(kind, data)
            if operations is not None:
                return _check_operations(operations)
        except Exception as error:  # a user's function may fail in any way on unknown bytes
            return (LoggedOperation("not_understood", value=data, detail=f"{type(error).__name__}: {error}"),)
        return self.other(kind, data)


def _check_operations(result: Sequence[LoggedOperation]) -> tuple[LoggedOperation, ...]:
    """Return the operations as a tuple. Raises TypeError for anything else."""
    operations = tuple(result)
    for operation in operations:
        if not isinstance(operation, LoggedOperation):
            raise TypeError(f"{operation!r} is not a LoggedOperation")
    return operations
