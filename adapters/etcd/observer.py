"""Watches everything that a program changes, at each member of etcd.

All members must send the same events, each once and in the order of the revisions. A watch that breaks is resumed from
the next revision at the same member.
"""

from __future__ import annotations

import contextlib
import threading
import time
from collections import defaultdict
from collections.abc import Sequence
from typing import Any

from etcd3.etcdrpc import rpc_pb2

from raftmon.adapters.etcd.adapter import CLIENT_PORT
from raftmon.adapters.etcd.api import EtcdApi, EtcdRefused, range_end
from raftmon.adapters.etcd.plain_grpc import CallFailed, PlainChannel
from raftmon.setup.topology import Host

ASK_S = 3.0
"""Time limit of the search's own calls."""
_AGAIN_S, _POLL_S, _CATCH_UP_S = 0.2, 0.05, 10.0
_WATCH = "/etcdserverpb.Watch/Watch"


def member_api(host: Host) -> contextlib.closing[EtcdApi]:
    """Return a member's API for the search's own calls. It has no streams."""
    return contextlib.closing(EtcdApi(f"{host.address}:{CLIENT_PORT}", ASK_S, PlainChannel))


class _MemberWatch:
    """One member's events by revision. ``skipped`` are ranges of revisions that were compacted meanwhile."""

    def __init__(self, host: Host, prefix: str, first: int, name: str) -> None:
        self.host, self.name = host, name
        self.events: defaultdict[int, list[str]] = defaultdict(list)
        self.skipped: list[range] = []
        self.wrong: list[str] = []
        self.next = first
        self._prefix = prefix.encode()
        self.began, self._over = threading.Event(), threading.Event()
        self._channel = PlainChannel(f"{host.address}:{CLIENT_PORT}")
        self._thread = threading.Thread(target=self._watch, name=f"watch-{host.name}", daemon=True)
        self._thread.start()

    def close(self) -> None:
        """End the watch."""
        self._over.set()
        self._channel.close()

    def _watch(self) -> None:
        start, end = self._prefix, range_end(self._prefix)
        while not self._over.is_set():
            create = rpc_pb2.WatchCreateRequest(key=start, range_end=end, start_revision=self.next)
            request = rpc_pb2.WatchRequest(create_request=create).SerializeToString()
            with contextlib.suppress(CallFailed), contextlib.closing(self._channel):
                for response in map(rpc_pb2.WatchResponse.FromString, self._channel.responses(_WATCH, request)):
                    if self._over.is_set():  # it was closed while it connected
                        return
                    self.began.set()
                    if response.canceled:
                        if response.compact_revision > self.next:
                            self.skipped.append(range(self.next, response.compact_revision))
                            self.next = response.compact_revision
                        break
                    self._take(response)
            self._over.wait(_AGAIN_S)

    def _take(self, response: Any) -> None:
        """Record the events of a response. All events of one revision come in the same response."""
        for number, event in enumerate(response.events):
            revision = event.kv.mod_revision
            if revision < self.next - bool(number):
                self.wrong.append(
                    f"{self.host.name} sent an event of revision {revision} to a watch that had got one of revision "
                    f"{self.next - 1}"
                )
            self.events[revision].append(f"{'delete' if event.type else 'put'} {event.kv.key.decode()}")
            self.next = max(self.next, revision + 1)


class EtcdObserver:
    """A watch at every member, for the keys with a prefix, and at the end a second one from the same revision on."""

    def __init__(self, hosts: Sequence[Host], prefix: str, first: int) -> None:
        self._prefix, self._first = prefix, first
        self._watches = [_MemberWatch(host, prefix, first, host.name) for host in hosts]
        for watch in self._watches:  # on a busy machine, a short program could end before
            watch.began.wait(_CATCH_UP_S)

    def close(self) -> None:
        """End the watches."""
        for watch in self._watches:
            watch.close()

    def wrong(self) -> list[str]:
        """Return what is wrong with the events, once all watches have the one of a last write, or after a timeout."""
        hosts = [watch.host for watch in self._watches]
        try:
            with member_api(hosts[0]) as member:
                last = member.put(f"{self._prefix}0/~", "")
        except EtcdRefused:  # without a last event, none is certainly missing
            return []
        self._watches += [_MemberWatch(one, self._prefix, self._first, f"{one.name} later") for one in hosts]
        deadline = time.monotonic() + _CATCH_UP_S
        while min(watch.next for watch in self._watches) <= last and time.monotonic() < deadline:
            time.sleep(_POLL_S)
        found = [text for watch in self._watches for text in watch.wrong[:1]]
        for revision in sorted({revision for watch in self._watches for revision in list(watch.events)}):
            sent = {
                watch.name: sorted(watch.events.get(revision, ()))
                for watch in self._watches
                if not any(revision in one for one in watch.skipped)
            }
            if len({tuple(events) for events in sent.values()}) > 1:
                received = "; ".join(f"{name} {', '.join(events) or 'nothing'}" for name, events in sent.items())
                return [*found, f"watches of revision {revision} differ: {received}"]
        return found
