"""The JSON gateway to etcd's gRPC services, on the client port (``/v3/…``). ``Endpoint`` adds the login."""

from __future__ import annotations

import http.client
from collections.abc import Mapping
from typing import Any

import orjson

from raftmon.adapters.base import Definite, Indefinite
from raftmon.adapters.etcd.outcomes import ETCD, code_name
from raftmon.adapters.outcomes import raise_outcome
from raftmon.adapters.tls_identity import TlsIdentity, open_http

_GRPC_UNKNOWN = 2
_LOGIN_ERRORS = ("user name is empty", "invalid auth token", "revision of auth store is old")


def call(
    target: str, method: str, body: Mapping[str, Any], timeout_s: float, token: str = "", tls: TlsIdentity | None = None
) -> dict[str, Any]:
    """POST to ``/v3/method`` once, with a user's ``token``. Raises Definite if it had no effect, else Indefinite."""
    connection = open_http(target, timeout_s, tls)
    try:
        connection.request("POST", f"/v3/{method}", orjson.dumps(body), {"Authorization": token} if token else {})
        response = connection.getresponse()
        content: dict[str, Any] = orjson.loads(response.read())
    except ConnectionRefusedError as error:
        raise Definite(f"{target} refused the connection") from error
    except (OSError, http.client.HTTPException, orjson.JSONDecodeError) as error:
        raise Indefinite(f"incomplete response from {target}: {error}") from error
    finally:
        connection.close()

    if response.status != http.HTTPStatus.OK:
        message = str(content.get("message") or content.get("error") or response.status)
        code = code_name(content.get("code", _GRPC_UNKNOWN))
        raise_outcome(ETCD, code, message, read=False, cause=RuntimeError(message))
    return content


def wants_user(message: str) -> bool:
    """Whether etcd refused a request because its token was missing, forgotten, or older than the list of users."""
    return any(words in message for words in _LOGIN_ERRORS)
