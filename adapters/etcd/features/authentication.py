"""The feature ``authentication``: users, passwords, roles and permissions, which each member checks by itself."""

from __future__ import annotations

import base64
import contextlib
import copy
import statistics
from collections.abc import Mapping
from functools import partial
from typing import Any

from raftmon.adapters.base import Definite, Indefinite
from raftmon.adapters.capabilities import Authentication
from raftmon.adapters.etcd.endpoint import find_endpoint, wants_user
from raftmon.adapters.etcd.features.keyspace import check_hashes
from raftmon.adapters.etcd.features.streams import WatchStream
from raftmon.driver.testing.fixtures.anomalies import Anomaly
from raftmon.driver.testing.fixtures.cluster_fixture import TestCluster
from raftmon.driver.testing.server_features.features import (
    REQUEST_S,
    Feature,
    Occurrence,
    await_response,
    await_result,
    sending_once,
)
from raftmon.setup.topology import Host

_KEYS = ("a", "b", "c")
_REFUSALS = ("permission denied", "authentication failed", "authentication is not enabled")
_ANYONE = ""
_NESTED = "a nested transaction"


class Permissions(Feature):
    """Each user has a role of the same name. The first change enables authentication, and the second changes rights."""

    def __init__(self, cluster: TestCluster, name: str) -> None:
        super().__init__(cluster, name)
        self._adapter = cluster.inner.capability(Authentication)
        self._nodes = cluster.inner.topology.nodes
        self._passwords: dict[str, str] = {}
        self._tokens: dict[str, str] = {}
        self._invalid_logins: list[tuple[str, str]] = []
        self._rights: dict[str, dict[str, str]] = {}
        """By user and key: READ or READWRITE."""
        self._former_rights: dict[str, dict[str, str]] = {}
        """The rights before the last change."""
        self._checks = 0

    def _encode(self, key: str) -> str:
        return base64.b64encode(f"{self.name}/{key}".encode()).decode()

    def _administer(self, through: Host, method: str, **body: Any) -> None:
        with sending_once(self.cluster, f"auth/{method} through {through.name} failed"):
            self._adapter.gateway(through)(f"auth/{method}", body, REQUEST_S)

    def _add_user(self, through: Host, user: str, **rights: str) -> None:
        self._administer(through, "user/add", name=user, password="first")
        self._administer(through, "role/add", name=user)
        self._administer(through, "user/grant", user=user, role=user)
        self._passwords[user] = "first"
        self._rights[user] = {}
        self._permit(through, user, **rights)

    def _permit(self, through: Host, user: str, **rights: str) -> None:
        for key, right in rights.items():
            self._administer(through, "role/grant", name=user, perm={"key": self._encode(key), "permType": right})
            self._rights[user][key] = right

    def prepare(self, through: Host) -> None:
        """Add the users, while authentication is disabled."""
        self._add_user(through, "ann", a="READWRITE", b="READ")
        for user in ("bob", "cat", "dan"):
            self._add_user(through, user, a="READWRITE")

    def change(self, through: Host, number: int) -> None:
        """Enable authentication, or take away and give rights in every way."""
        self._former_rights = copy.deepcopy(self._rights)
        if number == 0:
            with sending_once(self.cluster, "authentication was not enabled"):
                self._adapter.enable_authentication(through, REQUEST_S)
            self._permit(through, "ann", c="READ")
            return

        self._administer(through, "user/changepw", name="ann", password="second")
        self._administer(through, "user/revoke", name="bob", role="bob")
        self._administer(through, "role/delete", role="cat")
        self._administer(through, "user/delete", name="dan")
        self._passwords["ann"] = "second"
        self._invalid_logins += [("ann", "first"), ("dan", self._passwords.pop("dan"))]
        self._rights |= {"bob": {}, "cat": {}}

        self._add_user(through, "eve", b="READWRITE")
        self._administer(through, "role/revoke", role="ann", key=self._encode("a"))
        del self._rights["ann"]["a"]
        self._permit(through, "ann", b="READWRITE")

    def _ask(self, node: Host, method: str, body: Mapping[str, Any], token: str = "") -> dict[str, Any]:
        """Return a response, or ``{"refused": reason}``."""

        def send() -> dict[str, Any]:
            try:
                return find_endpoint(self._adapter, node).post(method, body, REQUEST_S, token)
            except (Definite, Indefinite) as error:
                if wants_user(str(error)) or any(words in str(error) for words in _REFUSALS):
                    return {"refused": str(error).rpartition(": ")[2]}
                raise

        return await_response(self.cluster, send, f"{node.name} did not answer {method}")

    def _log_in(self, node: Host, user: str) -> str:
        response = self._ask(node, "auth/authenticate", {"name": user, "password": self._passwords[user]})
        if "refused" in response:
            raise Anomaly("login", f"{node.name} refuses {user}'s password: {response['refused']}")
        self._tokens[user] = response["token"]
        return self._tokens[user]

    def check(self, occurrence: Occurrence) -> None:
        """Require that each node accepts the current passwords alone, and lets each user read what is permitted."""
        for node in self._nodes:
            with self.despite_known_bugs():
                self._check_node(node)
        self._compare_revisions()

    def _check_node(self, node: Host) -> None:
        for user, password in self._invalid_logins:
            if "refused" not in self._ask(node, "auth/authenticate", {"name": user, "password": password}):
                raise Anomaly("login", f"{node.name} accepts a password that {user} no longer has")

        for user in (*self._passwords, _ANYONE):
            token = self._log_in(node, user) if user else ""
            for key in _KEYS:
                response = self._ask(node, "kv/range", {"key": self._encode(key), "serializable": True}, token)
                self._judge_access(node, user, key, response)

    def _judge_access(self, node: Host, user: str, key: str, response: Mapping[str, Any], write: str = "") -> None:
        """Judge the response to a read of a key, or to the request ``write``."""

        def allow(rights: Mapping[str, Mapping[str, str]]) -> bool:
            right = rights.get(user, {}).get(key)
            return right == "READWRITE" if write else right is not None

        self._checks += 1
        is_permitted = allow(self._rights)
        if is_permitted == ("refused" not in response):
            return

        who = user or "a client without a user"
        action = f"write {key} by {write}" if write else f"read {key}"
        if is_permitted:
            symptom, text = "permission refused", f"{node.name} does not let {who} {action}: {response['refused']}"
        else:
            symptom, text = "access permitted", f"{node.name} lets {who} {action} without the permission"
        if write == _NESTED and not is_permitted:
            symptom = "nested write permitted"
        elif is_permitted and wants_user(response["refused"]):
            symptom, text = "new token refused", f"{text}, although it has just issued the token"
        elif allow(self._former_rights) != is_permitted:
            symptom, text = "outdated permission", f"{text}, as before the last change of permissions"
        raise Anomaly(symptom, text)

    def _compare_revisions(self) -> None:
        """Require equal revisions of the members' users and roles. A member refuses tokens of an older revision."""
        revisions = {}
        for node in self._nodes:
            with contextlib.suppress(Definite, Indefinite):  # 3.4 lacks the request
                revisions[node.name] = self._adapter.gateway(node)("auth/status", {}, REQUEST_S).get("authRevision")
        if len(set(revisions.values())) > 1:
            found = ", ".join(f"{node} has {revision}" for node, revision in revisions.items())
            numbers = [int(revision or 0) for revision in revisions.values()]
            symptom = "auth revision ahead" if statistics.median_low(numbers) == min(numbers) else "auth revision"
            raise Anomaly(symptom, f"the revisions of the members' users and roles differ: {found}")

    def withdraw(self, through: Host) -> None:
        """Change a password, which ends the user's logins."""
        self._administer(through, "user/changepw", name="bob", password="second")
        self._passwords["bob"] = "second"

    def use_withdrawn(self, node: Host) -> None:
        """Write with a token that the old password got."""
        if "refused" not in self._ask(node, "kv/put", {"key": self._encode("a")}, self._tokens["bob"]):
            text = f"{node.name} accepted a write with bob's old token, sent after his password had been changed"
            raise Anomaly("old token", text)

    def conclude(self, occurrence: Occurrence) -> str:
        """Write as each user, which every member permits or refuses by itself. Then disable authentication."""
        node = self.cluster.inner.topology.host(occurrence.node)
        for user in self._passwords:
            token = self._log_in(node, user)
            for key in _KEYS:
                put = {"key": self._encode(key), "value": self._encode(user)}
                nested = {"success": [{"request_txn": {"success": [{"request_put": put}]}}]}
                self._judge_access(node, user, key, self._ask(node, "kv/put", put, token), "a put")
                with self.despite_known_bugs():
                    self._judge_access(node, user, key, self._ask(node, "kv/txn", nested, token), _NESTED)

        with self.despite_known_bugs():
            self._check_watches(node)
        self._administer(node, "disable")
        for member in self._nodes:
            is_current = partial(self._adapter.ready, member, self.cluster.inner.topology, REQUEST_S)
            await_result(self.cluster, is_current, f"{member.name} did not serve")
            if refusal := self._ask(member, "kv/range", {"key": self._encode("a")}).get("refused"):
                text = f"{member.name} refuses a read after authentication was disabled: {refusal}"
                raise Anomaly("permission refused", text)
        check_hashes(self.cluster)
        return f"{self._checks} permissions checked"

    def _check_watches(self, node: Host) -> None:
        """Require that a watch without the permission is refused, and that the stream's other watcher goes on."""
        token = self._log_in(node, "ann")
        permitted = next(key for key, right in self._rights["ann"].items() if right == "READWRITE")
        with contextlib.closing(WatchStream(self.cluster, node, token)) as stream:
            stream.create(f"{self.name}/{permitted}")
            stream.create(f"{self.name}/forbidden")
            stream.read_until(lambda: len(stream.created) + stream.cancellations == 2, "a response to a watch request")
            if len(stream.created) != 1:
                raise Anomaly(
                    "watch permission", f"{node.name} accepts {len(stream.created)} of ann's watches instead of 1"
                )

            revision = int(self._ask(node, "kv/put", {"key": self._encode(permitted)}, token)["header"]["revision"])
            if not stream.await_event(0, f"{self.name}/{permitted}", revision):
                text = f"{node.name} sends a watcher no events since it refused another watch on the same stream"
                raise Anomaly("silenced watcher", text)
