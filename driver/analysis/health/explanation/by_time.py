"""An index by time, so that a long recording with many symptoms takes no quadratic time."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from typing import Generic, Protocol, TypeVar

from raftmon.driver.analysis.health.columns.series import Interval

_BUCKET_S = 30.0


class _Timed(Protocol):
    @property
    def period(self) -> Interval: ...


_Record = TypeVar("_Record", bound=_Timed)


class ByTime(Generic[_Record]):
    """Finds the records near a period."""

    def __init__(self, records: Iterable[_Record] = ()) -> None:
        self._buckets: dict[int, list[_Record]] = defaultdict(list)
        for record in records:
            self.add(record)

    def add(self, record: _Record) -> None:
        """Add a record."""
        for bucket in _list_buckets(record.period):
            self._buckets[bucket].append(record)

    def find(self, period: Interval) -> list[_Record]:
        """Return the records that touch a period."""
        near = dict.fromkeys(each for bucket in _list_buckets(period) for each in self._buckets.get(bucket, ()))
        return [each for each in near if each.period.overlap_s(period) >= 0]


def _list_buckets(period: Interval) -> range:
    return range(int(period.start_s // _BUCKET_S), int(period.end_s // _BUCKET_S) + 1)
