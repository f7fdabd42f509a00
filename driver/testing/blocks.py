"""What the fixtures return for ``with``: a ``Block`` acts only if it is entered, and an ``ActiveFault`` has acted."""

from __future__ import annotations

import contextlib
import functools
from collections.abc import Callable, Iterator
from types import TracebackType
from typing import Any, Generic, ParamSpec, TypeVar

from raftmon.driver.run.faults.base import Effect
from raftmon.driver.testing.client_host import on_router
from raftmon.driver.testing.unentered import UNENTERED

P = ParamSpec("P")
T = TypeVar("T")


class Block(contextlib.ContextDecorator, Generic[T]):
    """A context manager whose test is told if it never enters it. ``call`` is the expression that has made it."""

    def __init__(self, make: Callable[[], contextlib.AbstractContextManager[T]], call: str, *, routed: bool) -> None:
        self._make = make
        self._call = call
        self._place = on_router if routed else contextlib.nullcontext
        self._entered: list[contextlib.AbstractContextManager[T]] = []
        UNENTERED.note_creation(self, call)

    def __repr__(self) -> str:
        return f"<acts only during a block: with {self._call}: ...>"

    def __enter__(self) -> T:
        UNENTERED.note_entry(self)
        manager = self._make()
        with self._place():
            value = manager.__enter__()
        self._entered.append(manager)
        return value

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        with self._place():
            self._entered.pop().__exit__(kind, error, trace)


def _write_argument(value: object) -> str:
    if isinstance(value, str):
        return f'"{value}"' if value.isprintable() and not {'"', "\\"} & set(value) else repr(value)
    return repr(value) if isinstance(value, int | float) else getattr(value, "__name__", "...")


def block(name: str, *, routed: bool = True) -> Callable[[Callable[P, Iterator[T]]], Callable[P, Block[T]]]:
    """Like ``contextlib.contextmanager``, for the function that tests call as ``name``, such as ``cluster.fault``.

    If ``routed``, the generator's own code runs on the router, even inside ``cluster.on``. It may not swallow errors.
    """

    def decorate(generator: Callable[P, Iterator[T]]) -> Callable[P, Block[T]]:
        manager: Callable[..., Any] = contextlib.contextmanager(generator)

        @functools.wraps(generator)
        def make_block(*arguments: P.args, **keywords: P.kwargs) -> Block[T]:
            shown = arguments[1:] if "." in name else arguments  # without a method's ``self``
            written = [*map(_write_argument, shown), *(f"{key}={_write_argument(keywords[key])}" for key in keywords)]
            make = functools.partial(manager, *arguments, **keywords)
            return Block(make, f"{name}({', '.join(written)})", routed=routed)

        return make_block

    return decorate


class ActiveFault:
    """A fault that is in force already. A ``with`` block gets its ``effect``, and undoes the fault at its end."""

    def __init__(self, effect: Effect, undo: Callable[[], object]) -> None:
        self.effect = effect
        self._undo = undo

    def __repr__(self) -> str:
        return f"<{self.effect.sentence}>"

    def __enter__(self) -> Effect:
        return self.effect

    def __exit__(self, *_: object) -> None:
        with on_router():
            self._undo()
