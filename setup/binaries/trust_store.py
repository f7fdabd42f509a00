"""Gives an unpacked Java runtime the host's certificate authorities, as Debian's maintainer script would."""

from __future__ import annotations

import hashlib
import struct
from collections.abc import Sequence

_MAGIC = 0xFEEDFEED
_FORMAT_VERSION = 2
_TRUSTED_CERTIFICATE = 2
_CHECKSUM_PREFIX = "changeit".encode("utf-16-be") + b"Mighty Aphrodite"
"""Java's default password, and the fixed salt of the format."""


def read_host_certificates() -> list[bytes]:
    """Return the authorities that Python trusts, in DER. ``SSL_CERT_FILE`` names others."""
    import ssl  # slow to import, and rarely needed

    return ssl.create_default_context().get_ca_certs(binary_form=True)


def encode_trust_store(certificates: Sequence[bytes]) -> bytes:
    """Return a key store in the format JKS. Java's keytool would need one start per certificate."""
    store = struct.pack(">III", _MAGIC, _FORMAT_VERSION, len(certificates))
    for number, certificate in enumerate(certificates):
        store += struct.pack(">I", _TRUSTED_CERTIFICATE)
        store += _encode_text(f"host-{number}")
        store += struct.pack(">Q", 0)  # the time of creation
        store += _encode_text("X.509")
        store += struct.pack(">I", len(certificate)) + certificate
    return store + hashlib.sha1(_CHECKSUM_PREFIX + store, usedforsecurity=False).digest()


def _encode_text(text: str) -> bytes:
    return struct.pack(">H", len(text)) + text.encode("ascii")
