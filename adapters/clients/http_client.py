"""One thread's connection to one node whose API is JSON over HTTP. It sends every request once."""

from __future__ import annotations

import http.client
import ssl
from collections.abc import Mapping, Sequence
from typing import Any

import orjson

from raftmon.adapters.base import Definite, Indefinite, NoConnection
from raftmon.adapters.clients.tcp import was_reset
from raftmon.adapters.outcomes import Row, raise_outcome


class HttpClient:
    """Sends requests to ``address``, a pair of host and port. It connects on first use, and again after any failure.

    ``outcomes`` is the table of known errors (``raise_outcome``): the code is the status as text, the message the body.
    With ``tls``, it speaks HTTPS.
    """

    def __init__(
        self,
        address: tuple[str, int],
        timeout_s: float,
        outcomes: Sequence[Row],
        headers: Mapping[str, str] | None = None,
        tls: ssl.SSLContext | None = None,
    ) -> None:
        self._address = address
        self._timeout_s = timeout_s
        self._outcomes = outcomes
        self._headers = {"Content-Type": "application/json", **(headers or {})}
        self._tls = tls
        self._connection: http.client.HTTPConnection | None = None

    def ask(self, method: str, path: str, body: Any = None, *, read: bool = False) -> Any:
        """Return the JSON of the response; None if it is empty, or if a ``read`` gets the status 404.

        Raises Definite if nothing was sent, if a ``read`` failed, or if the table says so, else Indefinite.
        """
        if self._connection is not None and was_reset(self._connection.sock):
            self.close()
        try:
            if self._connection is None:
                self._connection = self._new_connection()
                self._connection.connect()
        except OSError as error:
            self.close()
            raise NoConnection(f"no connection to {self._address[0]}, nothing was sent: {error}") from error

        try:
            self._connection.request(method, path, None if body is None else orjson.dumps(body), dict(self._headers))
            response = self._connection.getresponse()
            text = response.read()
        except (OSError, http.client.HTTPException) as error:
            self.close()
            failure = Definite if read else Indefinite
            raise failure(f"{self._address[0]}: {type(error).__name__}: {error}") from error

        if response.status == http.HTTPStatus.NOT_FOUND and read:
            return None
        if response.status not in (http.HTTPStatus.OK, http.HTTPStatus.NO_CONTENT):
            reason = text.decode("utf-8", "replace")
            raise_outcome(self._outcomes, str(response.status), reason, read=read, cause=RuntimeError(reason))
        return orjson.loads(text) if text else None

    def _new_connection(self) -> http.client.HTTPConnection:
        if self._tls is None:
            return http.client.HTTPConnection(*self._address, timeout=self._timeout_s)
        return http.client.HTTPSConnection(*self._address, timeout=self._timeout_s, context=self._tls)

    def close(self) -> None:
        """Close the connection."""
        if self._connection is not None:
            self._connection.close()
            self._connection = None
