"""Legal behaviours of etcd that a checker could mistake for failures. Each returns its proof, or raises NotSetUp."""

from __future__ import annotations

import contextlib
import json
import time
from collections.abc import Callable
from typing import Any
from urllib.request import ProxyHandler, build_opener

from raftmon.adapters.base import Definite, Indefinite
from raftmon.testing import under_load
from tests.tools.soak_verdicts.operations.admin import PATIENCE_S, REQUEST_S, Admin, require, wait_for

SMALL_QUOTA = {"server_flags": ["--quota-backend-bytes=1000000"]}
ONE_SPARE = {"spares": 1, "election_ms": 300, "heartbeat_ms": 30}
_FILLER = "x" * 100_000
_COMPACTIONS_PER_LOOK = 50
_LEADERLESS_S = 14  # longer than the oracle of progress waits with the timers of ONE_SPARE


def _post(admin: Admin, node: str, path: str, **body: Any) -> dict[str, Any]:
    """Send a request to etcd's gateway, as an operator's own tool does. The history does not have it."""
    url = f"http://{admin.get_endpoint(node)}/v3/{path}"
    with build_opener(ProxyHandler({})).open(url, json.dumps(body).encode(), timeout=PATIENCE_S) as response:
        return json.load(response)


def _find_revision(admin: Admin, node: str) -> int:
    return int(_post(admin, node, "maintenance/status")["header"]["revision"])


def _require_unknown_outcome(call: Callable[[], object], what: str) -> str:
    """Return the error of a call whose outcome must be unknown."""
    error = ""
    try:
        call()
    except Indefinite as unknown:
        error = str(unknown)
    require(error, f"{what} succeeded")
    return error


def recover_from_full_quota(admin: Admin) -> str:
    """Fill the quota, and then compact, defragment and disarm. Before the last step, a put is committed and refused."""
    leader = admin.find_leader()
    key, value = admin.write(leader)

    def list_alarms() -> list[dict[str, Any]]:
        return _post(admin, leader, "maintenance/alarm", action="GET").get("alarms", [])

    def fill() -> list[dict[str, Any]]:
        with contextlib.suppress(Indefinite):
            admin.cluster.client(leader).write("filler", _FILLER)
        return list_alarms()

    wait_for(fill, "alarm")
    _post(admin, leader, "kv/compaction", revision=_find_revision(admin, leader), physical=True)
    for node in admin.cluster.nodes:
        _post(admin, node, "maintenance/defragment")
    with contextlib.closing(admin.cluster.recorded(leader, REQUEST_S)) as client:
        error = _require_unknown_outcome(lambda: client.write(key, -1), "a put during the alarm")

    for alarm in list_alarms():
        _post(admin, leader, "maintenance/alarm", action="DEACTIVATE", **alarm)
    admin.await_service()
    require(admin.read(leader, key) == value, "the refused put was applied")
    entries = admin.cluster.query("SELECT 1 FROM entries WHERE key = ? AND CAST(value AS TEXT) = '-1'", key)
    require(entries, "the refused put has no entry")
    return f"a put was in the log and got {error!r}, and the cluster served again"


def release_expired_lock(admin: Admin) -> str:
    """Release a lock through a paused node, after its lease has ended and another client has held it."""
    cluster = admin.cluster
    follower = admin.choose_follower()
    with (
        contextlib.closing(cluster.recorded(follower, 1.0)) as late,
        contextlib.closing(cluster.recorded(admin.find_leader(), REQUEST_S)) as successor,
    ):
        token = wait_for(lambda: late.acquire("admin", 1), "first hold")
        successor.release("admin", wait_for(lambda: successor.acquire("admin", PATIENCE_S), "end of the lease"))
        with cluster.pause(follower):
            _require_unknown_outcome(lambda: late.release("admin", token), "the late release")
    return f"the release of an expired lock through {follower} got no response"


def compact_beside_watches(admin: Admin) -> str:
    """Compact to the newest revision again and again, until a watch gets an update without its previous value."""
    leader = admin.find_leader()
    client = admin.cluster.client(leader)

    def find_bare_update() -> dict[str, Any] | None:
        for _ in range(_COMPACTIONS_PER_LOOK):
            with contextlib.suppress(Definite):  # there is no new revision
                client.compact_at(_find_revision(admin, leader))
        *lines, _incomplete = admin.cluster.inner.folder.history.read_text().split("\n")
        watches = [event for event in map(json.loads, lines) if (event["f"], event["type"]) == ("observe", "ok")]
        events = (event for watch in watches for response in watch["value"] for event in response["events"])
        return next((event for event in events if event["version"] > 1 and event["previous"] is None), None)

    update = wait_for(find_bare_update, "update without a previous value")
    return f"the update of {update['key']} at revision {update['mod']} came without its previous value"


def write_beside_transactions(admin: Admin) -> str:
    """Change a key that the workload does not use, by a put and by the end of its lease."""
    client = admin.cluster.client(admin.find_leader())
    client.write_leased("unrelated", 1, client.grant(1).lease)
    written = client.revision
    wait_for(lambda: client.read("unrelated") is None, "end of the lease")
    deleted = client.revision
    wait_for(lambda: _find_revision(admin, admin.find_leader()) > deleted, "later transaction")
    return f"another key took the revision {written}, and its lease's end another"


def lose_quorum_to_unstarted_member(admin: Admin) -> str:
    """Add a member without starting it, and kill a follower. Two of four voters then run, and can elect no leader."""
    cluster = admin.cluster
    with under_load(cluster, admin.clients) as load:
        cluster.members.add("n4", start=False)
        with load.fault("kill-follower"):
            time.sleep(_LEADERLESS_S)
            require(cluster.find_leader() is None, "two of four voters have a leader")
        cluster.start("n4")
    return f"two of four voters ran for {_LEADERLESS_S} s, and ended without a leader"
