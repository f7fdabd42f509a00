"""The files with which a node or a client talks mutual TLS. ``certificates`` creates them."""

from __future__ import annotations

import functools
import http.client
import ssl
from dataclasses import dataclass
from pathlib import Path

AUTHORITY = "ca"

NODE_NAME = "node.raftmon.test"
"""A name in the certificate of every node, for clients that reach a node through a relay with another address."""


@dataclass(frozen=True)
class TlsIdentity:
    """The key and the certificate of ``name`` in a folder that also has those of their authority. All are PEM files."""

    folder: Path
    name: str

    @classmethod
    def of_client(cls, run_folder: Path) -> TlsIdentity:
        """Return the identity that all clients of a run use."""
        return cls(run_folder.absolute() / "tls", "client")

    @property
    def authority(self) -> Path:
        """The certificate by which the other end is verified."""
        return self.folder / f"{AUTHORITY}.crt"

    @property
    def certificate(self) -> Path:
        """The certificate that is presented to the other end."""
        return self.folder / f"{self.name}.crt"

    @property
    def key(self) -> Path:
        """The private key of ``certificate``."""
        return self.folder / f"{self.name}.key"

    @functools.cached_property
    def context(self) -> ssl.SSLContext:
        """The context for connections to nodes. Raises OSError if a file is missing."""
        return self._make_context()

    @functools.cached_property
    def http2_context(self) -> ssl.SSLContext:
        """The same for connections that speak HTTP/2."""
        context = self._make_context()
        context.set_alpn_protocols(["h2"])
        return context

    def _make_context(self) -> ssl.SSLContext:
        context = ssl.create_default_context(cafile=self.authority)
        context.load_cert_chain(self.certificate, self.key)
        return context


def open_http(target: str, timeout_s: float, tls: TlsIdentity | None) -> http.client.HTTPConnection:
    """Return a connection to ``address:port``, over TLS if there is an identity."""
    if tls is None:
        return http.client.HTTPConnection(target, timeout=timeout_s)
    return http.client.HTTPSConnection(target, timeout=timeout_s, context=tls.context)
