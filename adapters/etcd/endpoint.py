"""How raftmon reaches one member of etcd: its address, its TLS, the login, and the JSON gateway.

Clients take these from ``EtcdAdapter.endpoint``, whether they use gRPC or the JSON gateway. This module does not import
gRPC, so that the driver can ask members without gRPC's threads.
"""

from __future__ import annotations

import http.client
import json
import threading
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, TypeVar

import orjson

from raftmon.adapters.base import Definite, Indefinite
from raftmon.adapters.etcd.outcomes import ETCD, code_name
from raftmon.adapters.etcd.settings import CLIENT_PORT
from raftmon.adapters.outcomes import raise_outcome
from raftmon.adapters.tls_identity import TlsIdentity, open_http
from raftmon.setup.errors import InputError, RaftmonError
from raftmon.setup.topology import Host

T = TypeVar("T")

Metadata = tuple[tuple[str, str], ...]

_GRPC_UNKNOWN = 2
_LOGIN_ERRORS = ("user name is empty", "invalid auth token", "revision of auth store is old")
# What a watch gets without a valid token, and any request whose certificate names no user.
_DENIALS = ("permission denied", "user name not found", "user not found")


class LoginFailed(Definite):
    """A member refused a login, or did not answer it. The request that needed it had no effect."""


def wants_user(message: str) -> bool:
    """Whether etcd refused a request because its token was missing, forgotten, or older than the list of users."""
    return any(words in message for words in _LOGIN_ERRORS)


def needs_login(message: str) -> bool:
    """Whether etcd has refused a request, without any effect, in a way that a login can remedy."""
    return wants_user(message) or any(words in message for words in _DENIALS)


def make_metadata(token: str) -> Metadata:
    """Return the metadata of a gRPC call with a user's token, which may be empty."""
    return (("token", token),) if token else ()


class Endpoint:
    """The client port of the member ``name`` at ``target`` (``IP:port``). Threads may share it.

    ``user`` is ``name:password``, and ``token`` is that of the last login. Raises InputError without a password.
    """

    def __init__(self, target: str, user: str | None = None, tls: TlsIdentity | None = None, name: str = "") -> None:
        self.target = target
        self.tls = tls
        self.name = name or target
        self.user, colon, self._password = (user or "").partition(":")
        if user is not None and not colon:
            raise InputError(f"system etcd: the option user={user!r} has no password: give it as name:password")
        self.token = ""
        self._renewal = threading.Lock()
        self._is_renewed = False

    @classmethod
    def of_node(cls, node: Host, user: str | None = None, tls: TlsIdentity | None = None) -> Endpoint:
        """Return the endpoint of a node of raftmon's cluster."""
        return cls(f"{node.address}:{CLIENT_PORT}", user, tls, node.name)

    def log_in(self, timeout_s: float) -> None:
        """Get a new token, which is empty if authentication is disabled. Raises LoginFailed, and keeps the old one."""
        if not self.user:
            return
        try:
            response = self.post("auth/authenticate", {"name": self.user, "password": self._password}, timeout_s)
        except (Definite, Indefinite) as error:
            if "authentication is not enabled" not in str(error):
                raise LoginFailed(f"{self.user} could not log in at {self.name}: {error}") from error
            response = {}
        self.token = str(response.get("token", ""))

    def renew(self, timeout_s: float) -> bool:
        """Try ``log_in``, and return whether it succeeded. Threads share an attempt that is under way.

        A member hashes the password even for a client that has given up, so many logins keep a busy one from serving.
        """
        if not self.user:
            return True
        if not self._renewal.acquire(blocking=False):
            with self._renewal:
                return self._is_renewed
        try:
            self.log_in(timeout_s)
            self._is_renewed = True
        except LoginFailed:
            self._is_renewed = False
        finally:
            self._renewal.release()
        return self._is_renewed

    def send_as_user(self, send: Callable[[str], T], timeout_s: float) -> T:
        """Return ``send(token)``. Only if etcd refuses the token, log in and call it once more. Raises LoginFailed.

        A login in advance would need a quorum, and wait for the leader's disk, which changes what a test observes.
        The operations of a history do not come this way, because they are sent once in any case.
        """
        try:
            return send(self.token)
        except (Definite, Indefinite, RaftmonError) as error:
            if not self.user or not needs_login(str(error)):
                raise
        self.log_in(timeout_s)
        return send(self.token)

    def post(self, method: str, body: Mapping[str, Any], timeout_s: float, token: str = "") -> dict[str, Any]:
        """POST to the gateway's ``/v3/method`` once, with exactly this token. Raises Definite or Indefinite."""
        connection = open_http(self.target, timeout_s, self.tls)
        try:
            connection.request("POST", f"/v3/{method}", orjson.dumps(body), {"Authorization": token} if token else {})
            response = connection.getresponse()
            content: dict[str, Any] = orjson.loads(response.read())
        except ConnectionRefusedError as error:
            raise Definite(f"{self.target} refused the connection") from error
        except (OSError, http.client.HTTPException, orjson.JSONDecodeError) as error:
            raise Indefinite(f"incomplete response from {self.target}: {error}") from error
        finally:
            connection.close()

        if response.status != http.HTTPStatus.OK:
            message = str(content.get("message") or content.get("error") or response.status)
            code = code_name(content.get("code", _GRPC_UNKNOWN))
            raise_outcome(ETCD, code, message, read=False, cause=RuntimeError(message))
        return content

    def call(self, method: str, body: Mapping[str, Any], timeout_s: float) -> dict[str, Any]:
        """Call the JSON gateway as the user. Raises Definite or Indefinite."""
        return self.send_as_user(partial(self.post, method, body, timeout_s), timeout_s)

    def list_login_masks(self) -> dict[bytes, bytes]:
        """Return the login as protobuf and as JSON have it, each with the same bytes without the password."""
        password = self._password.encode()
        if not password:
            return {}
        size = len(password)
        varint = bytes([size]) if size < 0x80 else bytes([size & 0x7F | 0x80, size >> 7])
        forms = [(self.user.encode() + b"\x12" + varint, password)]  # the fields 1 and 2 of a request
        for is_ascii in (True, False):
            spelled = json.dumps(self._password, ensure_ascii=is_ascii)[1:-1].encode()
            forms += [(b'"password":"', spelled), (b'"password": "', spelled)]
        return {before + secret: before + b"*" * len(secret) for before, secret in forms}


def find_endpoint(adapter: object, node: Host) -> Endpoint:
    """Return a node's endpoint. It has neither TLS nor a user if the adapter does not derive from etcd's."""
    endpoint: Endpoint = getattr(adapter, "endpoint", Endpoint.of_node)(node)
    return endpoint
