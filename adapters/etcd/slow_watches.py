"""Lets many watches on one stream fall behind a compaction, and finds the events that they lost without an error."""

from __future__ import annotations

import collections
import threading
import time
from collections.abc import Sequence
from functools import partial

from raftmon.adapters.etcd.api import EtcdApi, Watched
from raftmon.setup.util.background import run_in_background

_WATCHES = 400
_WRITES = 21
_VALUE = "x" * 5000
_SLOW_READS = 150
_READ_PAUSE_S = 0.01


def watch_slowly(api: EtcdApi, key: str) -> str | None:
    """Open 400 watches, write and compact while nothing is received, then read slowly, then at full speed.

    Return which events were lost without an error, or None. Raises LookupError if no watch was behind the compaction.
    """
    stream = api.watches(key, _WATCHES)
    for _ in range(_WATCHES):
        next(stream)  # created

    written = [api.put(key, _VALUE) for _ in range(_WRITES)]
    api.compact(written[-1])

    responses = []
    for _ in range(_SLOW_READS):
        responses.append(next(stream))
        time.sleep(_READ_PAUSE_S)

    # A lost event shows only when a later one arrives, so keep writing.
    with run_in_background(partial(_write_until, api, key), "writer"):
        ended: set[int] = set()
        while len(ended) < _WATCHES:  # each watch sends an event from after the compaction, or is cancelled
            response = next(stream)
            responses.append(response)
            if response.compacted or response.events[-1].revision > written[-1]:
                ended.add(response.watch)
    return describe_gap(responses, written)


def _write_until(api: EtcdApi, key: str, stopped: threading.Event) -> None:
    while not stopped.wait(0.2):
        api.put(key, "after the compaction")


def describe_gap(read: Sequence[Watched], written: Sequence[int]) -> str | None:
    """Describe which of the ``written`` revisions watches lost without an error. Raises LookupError if none was behind.

    Only a watch that got a later revision has lost one.
    """
    seen: dict[int, list[int]] = collections.defaultdict(list)
    for response in read:
        seen[response.watch] += [event.revision for event in response.events]

    gaps: dict[int, list[int]] = {}
    for watch, received in seen.items():
        if not received:
            continue
        skipped = [revision for revision in written if revision < received[-1] and revision not in received]
        if skipped:
            gaps[watch] = skipped

    if not gaps and not any(response.compacted for response in read):
        raise LookupError("no watch was behind the compaction")
    if not gaps:
        return None

    watch, revisions = next(iter(gaps.items()))
    return (
        f"{len(gaps)} of {_WATCHES} watches lost events: watch {watch} did not give revision {revisions[0]}, gave a "
        "later one, and got no error about the compaction"
    )
