"""Lets a list or a page go on without a part of a run that cannot be read."""

from __future__ import annotations

import contextlib
import traceback
import warnings
from collections.abc import Iterator


@contextlib.contextmanager
def skip_if_damaged(part: str) -> Iterator[None]:
    """Leave the block with a warning if it meets stored JSON of the wrong shape. ``part`` names what is then missing.

    A bug in the block raises the same exceptions as a damaged file does. So the warning names the line that raised,
    and raftmon's own tests turn it into an error (setup.cfg). Python prints each warning once.
    """
    try:
        yield
    except (TypeError, AttributeError, KeyError, ValueError) as error:
        place = traceback.extract_tb(error.__traceback__)[-1]
        reason = f"a run's file is damaged, or this is a bug ({error!r} at {place.filename}:{place.lineno})"
        warnings.warn(f"raftmon left out {part}: {reason}", RuntimeWarning, stacklevel=3)
