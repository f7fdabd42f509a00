"""Watches everything that a program changes, at each member of etcd.

All members must send the same events, each once and in the order of the revisions. A watch that breaks is resumed from
the next revision at the same member.
"""

from __future__ import annotations

import contextlib
import threading
from collections.abc import Iterator, Sequence
from functools import partial
from typing import Any, NamedTuple

from etcd3.etcdrpc import rpc_pb2

from raftmon.adapters.etcd.api import EtcdApi, EtcdRefused
from raftmon.adapters.etcd.channels import range_end
from raftmon.adapters.etcd.endpoint import Endpoint, make_metadata, needs_login
from raftmon.adapters.etcd.plain_grpc import CallFailed, PlainChannel
from raftmon.setup.util.grouping import group_pairs
from raftmon.setup.util.waiting import until

ASK_S = 3.0
"""Time limit of the search's own calls."""
_RECONNECT_S = 0.2
_CATCH_UP_S = 10.0
_WATCH = "/etcdserverpb.Watch/Watch"


def member_api(member: Endpoint, timeout_s: float = ASK_S) -> contextlib.closing[EtcdApi]:
    """Return a member's API for the search's own calls. It has no streams."""
    return contextlib.closing(EtcdApi(member, timeout_s, partial(PlainChannel, tls=member.tls)))


class ObservedEvent(NamedTuple):
    """An event of a watch."""

    revision: int
    is_delete: bool
    key: str
    value: str
    create_revision: int
    version: int
    lease: int


class MemberWatch:
    """One member's events. ``skipped`` are ranges of revisions that were compacted meanwhile.

    It watches all keys with a prefix, or one ``key`` below it. ``changes`` are the events, and ``previous`` has
    the mod revision of each one's previous pair. ``connections`` counts the streams on which the watch was created.
    ``wrong`` describes events that went back. ``is_before_start`` is whether one preceded its stream's start revision.
    """

    def __init__(
        self,
        member: Endpoint,
        prefix: str,
        first: int,
        name: str,
        *,
        key: str = "",
        only_deletes: bool = False,
        with_previous: bool = False,
    ) -> None:
        self.first = first
        self.with_previous = with_previous
        self.changes: list[ObservedEvent] = []
        self.previous: dict[ObservedEvent, int] = {}
        self.connections = 0
        self._key = prefix + key if key else ""
        self._only_deletes = only_deletes
        self.member = member
        self.name = name
        self.skipped: list[range] = []
        self.wrong: list[str] = []
        self.is_before_start = False
        self.next = first
        self._prefix = prefix.encode()
        self.began = threading.Event()
        self._closed = threading.Event()
        self._channel = PlainChannel(member.target, member.tls)
        self._thread = threading.Thread(target=self._watch, name=f"watch-{member.name}", daemon=True)
        self._thread.start()

    def close(self) -> None:
        """End the watch."""
        self._closed.set()
        self._channel.close()

    def group_by_revision(self) -> dict[int, list[ObservedEvent]]:
        """Return the events so far by revision."""
        return group_pairs((change.revision, change) for change in list(self.changes))  # the thread still adds some

    def selects(self, change: ObservedEvent) -> bool:
        """Whether the watch should get this event of a key with its prefix."""
        is_filtered = self._only_deletes and not change.is_delete
        return change.revision >= self.first and self._key in ("", change.key) and not is_filtered

    def _watch(self) -> None:
        """Record events until ``close``. A broken watch resumes at the revision ``next``, or after a compaction."""
        start = self._key.encode() or self._prefix or b"\0"
        end = b"" if self._key else range_end(self._prefix)
        options = {"prev_kv": self.with_previous, "filters": ["NOPUT"] if self._only_deletes else []}
        while not self._closed.is_set():
            create = rpc_pb2.WatchCreateRequest(key=start, range_end=end, start_revision=self.next, **options)
            request = rpc_pb2.WatchRequest(create_request=create).SerializeToString()
            responses = self._channel.responses(_WATCH, request, metadata=make_metadata(self.member.token))
            with contextlib.suppress(CallFailed), contextlib.closing(self._channel), contextlib.closing(responses):
                for response in map(rpc_pb2.WatchResponse.FromString, responses):
                    if self._closed.is_set():  # it was closed while it connected
                        return
                    if self.member.user and needs_login(response.cancel_reason):
                        self.member.renew(ASK_S)
                        break
                    self.connections += response.created
                    self.began.set()
                    if response.canceled:
                        if response.compact_revision > self.next:
                            self.skipped.append(range(self.next, response.compact_revision))
                            self.next = response.compact_revision
                        break
                    self.is_before_start |= any(
                        event.kv.mod_revision < create.start_revision for event in response.events
                    )
                    self._record_events(response)
            self._closed.wait(_RECONNECT_S)

    def _record_events(self, response: Any) -> None:
        """Record the events of a response. All events of one revision come in the same response."""
        following = self.next
        for index, event in enumerate(response.events):
            revision = event.kv.mod_revision
            # Only the first event of a response has to begin a new revision.
            lowest_allowed = following if index == 0 else following - 1
            if revision < lowest_allowed:
                self.wrong.append(
                    f"{self.member.name} sent an event of revision {revision} to a watch that had got one of revision "
                    f"{following - 1}"
                )
            pair = event.kv
            key, value = pair.key.decode(errors="replace"), pair.value.decode(errors="replace")
            change = ObservedEvent(
                revision, bool(event.type), key, value, pair.create_revision, pair.version, pair.lease
            )
            self.previous[change] = event.prev_kv.mod_revision
            self.changes.append(change)
            following = max(following, revision + 1)
        self.next = following  # last, because other threads take the revisions below it for complete


def find_disagreements(watches: Sequence[MemberWatch]) -> Iterator[tuple[int, dict[str, list[ObservedEvent]]]]:
    """Yield in order each revision for which watches got unequal lists of events, with these lists by their names.

    A watch is left out of the revisions that it has skipped because of a compaction.
    """
    received = {watch: watch.group_by_revision() for watch in watches}
    for revision in sorted({revision for by_revision in received.values() for revision in by_revision}):
        lists = {
            watch.name: by_revision.get(revision, [])
            for watch, by_revision in received.items()
            if not any(revision in skipped for skipped in watch.skipped)
        }
        if len(set(map(tuple, lists.values()))) > 1:
            yield revision, lists


class EtcdObserver:
    """A watch at every member, for the keys with a prefix, and at the end a second one from the same revision on."""

    def __init__(self, members: Sequence[Endpoint], prefix: str, first: int) -> None:
        self._prefix = prefix
        self._first = first
        self._watches = [MemberWatch(member, prefix, first, member.name) for member in members]
        for watch in self._watches:  # on a busy machine, a short program could end before
            watch.began.wait(_CATCH_UP_S)

    def close(self) -> None:
        """End the watches."""
        for watch in self._watches:
            watch.close()

    def wrong(self) -> list[str]:
        """Return what is wrong with the events, once all watches have the one of a last write, or after a timeout."""
        members = [watch.member for watch in self._watches]
        try:
            with member_api(members[0]) as api:
                last_revision = api.put(f"{self._prefix}0/~", "")
        except EtcdRefused:  # without a last event, none is certainly missing
            return []

        # A second watch at each member reads the same events from its history.
        self._watches += [MemberWatch(member, self._prefix, self._first, f"{member.name} later") for member in members]
        until(lambda: all(watch.next > last_revision for watch in self._watches), _CATCH_UP_S)

        problems = [watch.wrong[0] for watch in self._watches if watch.wrong]
        difference = self._describe_first_difference()
        return problems if difference is None else [*problems, difference]

    def _describe_first_difference(self) -> str | None:
        """Describe the first revision in which the watches saw other keys put or deleted, or return None."""
        for revision, lists in find_disagreements(self._watches):
            summaries = {name: _summarize(changes) for name, changes in lists.items()}
            if len(set(summaries.values())) > 1:
                received = "; ".join(f"{name} {summary}" for name, summary in summaries.items())
                return f"watches of revision {revision} differ: {received}"
        return None


def _summarize(changes: Sequence[ObservedEvent]) -> str:
    return ", ".join(sorted(f"{'delete' if each.is_delete else 'put'} {each.key}" for each in changes)) or "nothing"
