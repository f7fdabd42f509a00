"""Lets a list or a page go on without a part of a run that cannot be read."""

from __future__ import annotations

import traceback
import warnings
from types import TracebackType


class DamageGuard:
    """Ends its block with a warning if it meets stored JSON of the wrong shape. ``part`` names what is then missing.

    A bug in the block raises the same exceptions as a damaged file does. So the warning names the line that raised,
    and raftmon's own tests turn it into an error (setup.cfg). Python prints each warning once.
    """

    def __init__(self, part: str) -> None:
        self._part = part

    def __enter__(self) -> None:
        pass

    def __exit__(self, _kind: object, error: BaseException | None, trace: TracebackType | None) -> bool:
        if not isinstance(error, TypeError | AttributeError | KeyError | ValueError):
            return False
        place = traceback.extract_tb(trace)[-1]
        reason = f"a run's file is damaged, or this is a bug ({error!r} at {place.filename}:{place.lineno})"
        warnings.warn(f"raftmon left out {self._part}: {reason}", RuntimeWarning, stacklevel=2)
        return True
