"""Sends a request from a template once: over HTTP, as a line over TCP, or by a command."""

from __future__ import annotations

import contextlib
import http.client
import json
import os
import re
import socket
import subprocess
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple, Protocol
from urllib.parse import SplitResult, urljoin, urlsplit

import psutil

from raftmon.adapters.base import Indefinite, NoConnection
from raftmon.adapters.described.templates import (
    CAS_WORDS,
    Words,
    fill,
    fill_line,
    fill_text,
    fill_url,
    is_form,
    is_json,
)
from raftmon.setup.errors import InputError
from raftmon.setup.process.environment import build_environment

SAMPLE_WORDS: Words = {
    **dict.fromkeys((*CAS_WORDS, "leader"), "text"),
    **dict.fromkeys(("i", "i0", "n", "client", "seq"), 1),
}
"""Words with which a template is checked."""

_MAX_RESPONSE_BYTES = 1 << 24
_REDIRECTS = (301, 302, 307, 308)
_MAX_REDIRECTS = 4
_SHELLS = ("sh", "bash", "dash", "zsh")


class ServerResponse(NamedTuple):
    """``succeeded`` is what the status says, and ``text`` is matched by patterns. ``redirect`` is a host, or empty."""

    succeeded: bool
    text: str
    redirect: str | None = None


class RequestTemplate(Protocol):
    """A parsed template."""

    def send(self, words: Words, timeout_s: float, channels: dict[str, Any]) -> ServerResponse:
        """Return the response. Raises Definite if nothing was sent, and Indefinite if no response came.

        ``channels`` has the client's open connections by address.
        """


def check_url(template: str) -> SplitResult:
    """Return a sample of the URL. Raises InputError unless it addresses a port of the node."""
    if not re.match(r"\w+://\{(host|leader)\}:[^/@]+(/|$)", template):
        raise InputError(f"{template} does not address the node: write {template.partition(':')[0]}://{{host}}:PORT")
    with contextlib.suppress(ValueError):
        url = urlsplit(fill_url(template, SAMPLE_WORDS))
        if url.port:
            return url
    raise InputError(f"{template} has no valid port: give a number up to 65535")


def check_json(template: str) -> None:
    """Raise InputError unless the template yields JSON."""
    try:
        json.loads(fill_text(template, SAMPLE_WORDS))
    except json.JSONDecodeError as error:
        raise InputError(f'the body is not JSON ({error.msg}): write it like {{"key": "{{key}}"}}') from error


def _connect(url: SplitResult, timeout_s: float) -> socket.socket:
    try:
        connection = socket.create_connection((url.hostname, url.port or http.client.HTTP_PORT), timeout_s)
    except OSError as error:
        raise NoConnection(f"no connection to {url.netloc}, nothing was sent: {error}") from error
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return connection


class HttpRequest:
    """``METHOD URL BODY``. Each request has its own connection, because simple servers serve one at a time."""

    def __init__(self, method: str, url: str, body: str, headers: Mapping[str, str]) -> None:
        check_url(url)
        self._method = method
        self._url = url
        self._body = body
        self._fill_body = fill_text
        self._headers = {"Connection": "close"}

        if is_json(body):
            check_json(body)
            self._headers["Content-Type"] = "application/json"
        elif is_form(body):
            self._fill_body = fill_url
            self._headers["Content-Type"] = "application/x-www-form-urlencoded"
        elif body:
            self._headers["Content-Type"] = "text/plain"
        self._headers.update({name.title(): value for name, value in headers.items()})

    def send(self, words: Words, timeout_s: float, channels: dict[str, Any]) -> ServerResponse:
        """Follow redirects within the server. One to another address is left to the caller."""
        url = urlsplit(fill_url(self._url, words))
        for _ in range(_MAX_REDIRECTS):
            status, body, location = self._exchange(url, words, timeout_s)
            text = f"{status} {body}".strip()
            if status not in _REDIRECTS:
                return ServerResponse(status < http.HTTPStatus.MULTIPLE_CHOICES, text)

            target = urlsplit(urljoin(url.geturl(), location))
            if target.netloc != url.netloc or target == url or not location.startswith(("/", "http://")):
                break
            url = target
        return ServerResponse(False, text, redirect=target.hostname or "")

    def _exchange(self, url: SplitResult, words: Words, timeout_s: float) -> tuple[int, str, str]:
        """Send the request once, with ``words`` for its placeholders. Return (status, body, Location header)."""
        path = url._replace(scheme="", netloc="").geturl()
        body = self._fill_body(self._body, words).encode()
        headers = {name: fill_line(value, words) for name, value in self._headers.items()}

        with contextlib.closing(http.client.HTTPConnection(url.netloc)) as connection:
            connection.sock = _connect(url, timeout_s)
            try:
                connection.request(self._method, path, body or None, headers)
                with connection.getresponse() as response:
                    text = response.read(_MAX_RESPONSE_BYTES).decode(errors="replace")
                    return response.status, text, response.getheader("Location", "")
            except (OSError, http.client.HTTPException) as error:
                raise Indefinite(f"{url.netloc}: {type(error).__name__}: {error}") from error


class LineRequest:
    """``tcp://{host}:PORT LINE``. The response is one line."""

    def __init__(self, url: str, line: str) -> None:
        check_url(url)
        if is_json(line):
            check_json(line)
        self._url = url
        self._line = line

    def send(self, words: Words, timeout_s: float, channels: dict[str, Any]) -> ServerResponse:
        url = urlsplit(fill_url(self._url, words))
        line = fill_text(self._line, words) if is_json(self._line) else fill_line(self._line, words)

        with _connect(url, timeout_s) as connection, connection.makefile("rb") as reader:
            try:
                connection.sendall(f"{line}\n".encode())
                response = reader.readline(_MAX_RESPONSE_BYTES)
            except OSError as error:
                raise Indefinite(f"{url.netloc}: {type(error).__name__}: {error}") from error

        if not response:
            raise Indefinite(f"{url.netloc} closed the connection without a response")
        return ServerResponse(True, f"OK {response.decode(errors='replace')}".strip())


class CommandRequest:
    """A program that performs one operation. The response is its exit status and its output."""

    def __init__(self, argv: Sequence[str]) -> None:
        for program, flag, script in zip(argv, argv[1:], argv[2:], strict=False):
            if os.path.basename(program) in _SHELLS and re.fullmatch(r"-\w*c", flag) and "{key}" in script:
                raise InputError("""a shell would execute {key}: pass it as in sh -c 'client "$1"' sh {key}""")
        self._argv = argv

    def send(self, words: Words, timeout_s: float, channels: dict[str, Any]) -> ServerResponse:
        """Run the command with ``words`` for its placeholders. After the timeout, kill it with all its children."""
        argv = ["env", *(fill_text(word, words) for word in self._argv)]
        with subprocess.Popen(
            argv,
            cwd=fill("{here}", words),
            env=build_environment({"no_proxy": "*"}),  # curl may also have a proxy in ~/.curlrc
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
        ) as process:
            try:
                output, _ = process.communicate(timeout=timeout_s)
            except subprocess.TimeoutExpired as error:
                parent = psutil.Process(process.pid)
                for member in (parent, *parent.children(recursive=True)):
                    with contextlib.suppress(psutil.NoSuchProcess):
                        member.kill()
                raise Indefinite(f"the client's command did not end within {timeout_s:.1f} s") from error

        status = "OK" if process.returncode == 0 else f"EXIT {process.returncode}"
        return ServerResponse(process.returncode == 0, f"{status} {output.decode(errors='replace')}".strip())
