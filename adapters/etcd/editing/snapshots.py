"""Keeps the databases of snapshots that rules deliver later, within one bound on their memory."""

from __future__ import annotations

from weakref import WeakSet

MAX_KEPT_BYTES = 1 << 30
_BLOCK_BYTES = 1 << 20


class SnapshotDatabase:
    """The bytes that follow a MsgSnap. They are kept in blocks, so that the queue loop never copies all at once."""

    def __init__(self, room_bytes: int) -> None:
        self.blocks: list[bytearray] = []
        self.size = 0
        self.too_large = False
        self._room_bytes = room_bytes

    def append(self, data: bytes | bytearray) -> None:
        """Add the next bytes. If they exceed the room, discard the database and set ``too_large``."""
        if self.too_large or self.size + len(data) > self._room_bytes:
            self.too_large = True
            self.blocks.clear()
            self.size = 0
            return

        if not self.blocks or len(self.blocks[-1]) >= _BLOCK_BYTES:
            self.blocks.append(bytearray())
        self.blocks[-1] += data
        self.size += len(data)


class SnapshotMemory:
    """Shares ``limit_bytes`` among the databases that are still referenced."""

    def __init__(self, limit_bytes: int = MAX_KEPT_BYTES) -> None:
        self._limit_bytes = limit_bytes
        self._databases: WeakSet[SnapshotDatabase] = WeakSet()

    def allocate(self) -> SnapshotDatabase:
        """Return an empty database, which may grow into the room that the others leave now."""
        used_bytes = sum(database.size for database in self._databases)
        database = SnapshotDatabase(self._limit_bytes - used_bytes)
        self._databases.add(database)
        return database
