"""How a codec whose messages are spliced writes their fields, for the action ``rewrite``."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any


@dataclass(frozen=True, slots=True)
class UnitRewriter:
    """The value of ``Codec.rewriter``.

    ``locations`` maps each kind of message to its writable fields, and each field to its location in the protocol's
    own terms, such as a key or an offset. ``write(unit, values)`` returns the changed unit, where ``values`` maps
    locations to new values. It raises Malformed if that is impossible. The value for ``reject`` is negated, because
    protocols have a field for success, not for rejection.
    """

    locations: Mapping[str, Mapping[str, Any]]
    write: Callable[[bytes, Mapping[Any, Any]], bytes]

    def rewrite(self, unit: bytes, kind: str, fields: Mapping[str, int | bytes]) -> bytes:
        """Return a unit of this kind with these fields, which must be writable. Raises Malformed."""
        locations = self.locations[kind]
        values = {locations[name]: not value if name == "reject" else value for name, value in fields.items()}
        return self.write(unit, values)
