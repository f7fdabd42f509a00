"""The names that the user, the run and the decoded messages give to addresses."""

from __future__ import annotations

import re
import sqlite3
from collections import defaultdict
from collections.abc import Mapping

_CHANNEL_ENDS = """
    SELECT c.source_address, COALESCE(m.source, c.source), c.target_address, COALESCE(m.target, c.target)
    FROM channels c LEFT JOIN (
        SELECT MAX(id), channel, source, target FROM messages
        WHERE kind != 'MsgProp' AND channel IN (SELECT id FROM channels WHERE source IS NULL OR target IS NULL)
        GROUP BY channel
    ) m ON m.channel = c.id
"""
_NAME_WITH_ID = re.compile(r"(\S+)/[0-9a-f]{8,16}")


class KnownNames:
    """Looks up a name in the decoded messages, and else in ``given``, whose keys are ``IP`` or ``IP:port``."""

    def __init__(self, database: sqlite3.Connection, given: Mapping[str, str]) -> None:
        self.decoded: set[str] = set()  # the endpoints of connections that a codec recognized
        self._given = given
        self._by_endpoint: dict[str, str] = {}
        self._by_host: dict[str, str] = {}
        self._hosts_by_stem: dict[str, set[str]] = defaultdict(set)  # by a name without its member ID

        for source_address, source, target_address, target in database.execute(_CHANNEL_ENDS):
            is_local = strip_port(source_address) == strip_port(target_address)
            for address, name in ((source_address, source), (target_address, target)):
                self.decoded.add(address)
                if name:
                    self._by_endpoint[address] = name
                if name and not is_local:
                    self._by_host[strip_port(address)] = name
                    self._hosts_by_stem[name.partition("/")[0]].add(strip_port(address))

    def find_by_endpoint(self, address: str) -> str | None:
        """Return the name at ``IP:port``."""
        return self._by_endpoint.get(address) or self._given.get(address)

    def find_by_host(self, host: str) -> str | None:
        """Return the name at an IP address."""
        given = (name for known, name in self._given.items() if host in (known, strip_port(known)))
        return self._by_host.get(host) or next(given, None)

    def shorten(self, name: str) -> str:
        """Remove the ID from a name such as ``n3/56a81c83713bfacb``, if one host has an ID in each of two clusters."""
        parts = _NAME_WITH_ID.fullmatch(name)
        if parts and len(self._hosts_by_stem.get(parts[1], ())) == 1:
            return parts[1]
        return name


def strip_port(address: str) -> str:
    """Return the IP address of ``IP:port``."""
    return address.rpartition(":")[0]
