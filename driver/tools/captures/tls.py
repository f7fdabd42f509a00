"""Decrypts TLS 1.2 and 1.3 connections whose secrets are in a key log (``SSLKEYLOGFILE``, draft-ietf-tls-keylogfile).

Only the record layer is needed (RFC 8446, section 5; RFC 5246, section 6). A key opens no record that another one
protects, so handshake messages are skipped.
"""

from __future__ import annotations

import codecs
import hmac
import struct
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any, NamedTuple

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM, ChaCha20Poly1305

from raftmon.driver.tools.captures.conversation import CLIENT, SERVER

_HANDSHAKE = 22
_DATA = 23
_HEADER_BYTES = 5
_MAX_RECORD_BYTES = (1 << 14) + 2048
_MAX_SECRETS = 1_000_000  # of connections that are not in the capture
_LABELS = (b"CLIENT_RANDOM", b"CLIENT_TRAFFIC_SECRET_0", b"SERVER_TRAFFIC_SECRET_0")
_AHEAD, _AHEAD_AFTER_HOLE = 16, 4096  # records that may be missing
_MAX_FAILED = 16  # records that the secrets do not open; a handshake has fewer
_KEY_UPDATE = b"\x18\0\0\1"
_SUPPORTED_VERSIONS = 43  # the type of this extension
_TAG_BYTES = 16
_NONCE_BYTES = 12
_EXPLICIT_NONCE_BYTES = 8
_HELLO_TYPES = (1, 2)  # of the client and the server
_HELLO_RANDOM = slice(6, 38)
_RECORD_LENGTH = slice(3, 5)
_MAJOR_VERSION = b"\x03"
_TLS_13 = b"\x03\x04"


class _Suite(NamedTuple):
    cipher: Callable[[bytes], Any]
    digest: str
    key_size: int


_AES_128 = _Suite(AESGCM, "sha256", 16)
_AES_256 = _Suite(AESGCM, "sha384", 32)
_CHACHA = _Suite(ChaCha20Poly1305, "sha256", 32)
_SUITES = {
    0x1301: _AES_128,
    0x1302: _AES_256,
    0x1303: _CHACHA,
    0xC02B: _AES_128,
    0xC02F: _AES_128,
    0x009C: _AES_128,
    0x009E: _AES_128,
    0xC02C: _AES_256,
    0xC030: _AES_256,
    0x009D: _AES_256,
    0x009F: _AES_256,
    0xCCA8: _CHACHA,
    0xCCA9: _CHACHA,
    0xCCAA: _CHACHA,
}
"""Cipher suites with authenticated encryption, by their numbers at IANA."""


class KeyLog:
    """Secrets by the random bytes of a ClientHello, from the file ``path`` (it may grow) and captures (``more``)."""

    def __init__(self, path: Path | None, more: Callable[[], Iterable[bytearray]] = list) -> None:
        self._path = path
        self._embedded_logs = more
        self._read_bytes = 0
        self._secrets: dict[bytes, dict[bytes, bytes]] = {}
        # A client writes its secrets before it sends data, but maybe after the end of the handshake.
        self.patience = 0 if path is None else 4

    def find(self, client_random: bytes) -> dict[bytes, bytes]:
        """Return the secrets of a connection by their labels. Clients may write some of them later."""
        for embedded in self._embedded_logs():
            self._parse_lines(bytes(embedded))
            embedded.clear()
        # Read the complete lines that were appended since the last call.
        if self._path is not None and self._path.exists():
            with self._path.open("rb") as file:
                file.seek(self._read_bytes)
                lines, newline, _ = file.read().rpartition(b"\n")
            self._read_bytes += len(lines) + len(newline)
            self._parse_lines(lines)
        return self._secrets.get(client_random, {})

    def forget(self, client_random: bytes) -> None:
        """Forget the secrets of a connection that were found."""
        self._secrets.pop(client_random, None)

    def _parse_lines(self, lines: bytes) -> None:
        """Store the secrets of lines ``LABEL CLIENT_RANDOM SECRET``, in hex. Beyond a limit, drop the oldest ones."""
        for line in lines.splitlines():
            words = line.removeprefix(codecs.BOM_UTF8).split()
            if len(words) != 3 or words[0] not in _LABELS:
                continue
            try:
                client_random, secret = (bytes.fromhex(word.decode("ascii")) for word in words[1:])
            except ValueError:
                continue
            self._secrets.setdefault(client_random, {})[words[0]] = secret
            if len(self._secrets) > _MAX_SECRETS:
                del self._secrets[next(iter(self._secrets))]


class _RecordCipher:
    """What one side sends: its key, and the number of the next record."""

    def __init__(self, suite: _Suite, secret: bytes, key: bytes, iv: bytes) -> None:
        self.suite = suite
        self.secret = secret  # empty in TLS 1.2
        self._cipher = suite.cipher(key)
        self._iv = iv
        self._next_sequence = 0
        self.ahead = _AHEAD  # how many sequence numbers to try, as records may be missing
        self.failed = 0  # records that could not be decrypted

    def open(self, record: bytes) -> tuple[int, bytes] | None:
        """Return the type and the content of a record, or None if another key protects it."""
        header = record[:_HEADER_BYTES]
        body = record[_HEADER_BYTES:]
        is_tls13 = bool(self.secret)
        # With AES-GCM in TLS 1.2, a record begins with a part of its nonce.
        explicit = 0 if len(self._iv) == _NONCE_BYTES else _EXPLICIT_NONCE_BYTES
        size = len(body) - explicit - _TAG_BYTES
        if size < 0:
            self.failed += 1
            return None

        # The sequence number is not sent, and records may be missing. Only the right number decrypts the record.
        for number in range(self._next_sequence, self._next_sequence + self.ahead):
            sequence = number.to_bytes(8, "big")
            if explicit:
                nonce = self._iv + body[:explicit]
            else:
                nonce = (int.from_bytes(self._iv, "big") ^ number).to_bytes(_NONCE_BYTES, "big")
            associated_data = header if is_tls13 else sequence + header[:3] + struct.pack(">H", size)
            try:
                content = self._cipher.decrypt(nonce, body[explicit:], associated_data)
            except (InvalidTag, ValueError):
                continue

            self._next_sequence = number + 1
            self.ahead = 1
            if is_tls13:  # the type follows the content, then zeros
                content = content.rstrip(b"\0")
                return content[-1], content[:-1]
            return header[0], content
        self.failed += 1
        return None


def _derive_tls13_cipher(suite: _Suite, secret: bytes) -> _RecordCipher:
    """Return the cipher for a traffic secret of TLS 1.3 (RFC 8446, section 7.3)."""
    key = _expand(suite, secret, b"key", suite.key_size)
    iv = _expand(suite, secret, b"iv", 12)
    return _RecordCipher(suite, secret, key, iv)


def _expand(suite: _Suite, secret: bytes, label: bytes, size: int) -> bytes:
    """HKDF-Expand-Label without a context, of at most one block."""
    label = b"tls13 " + label
    info = struct.pack(">HB", size, len(label)) + label + b"\0\1"
    return hmac.digest(secret, info, suite.digest)[:size]


def _derive_tls12_ciphers(
    suite: _Suite, master: bytes, client_random: bytes, server_random: bytes
) -> tuple[_RecordCipher, _RecordCipher]:
    """Return the client's and the server's cipher for a master secret of TLS 1.2 (RFC 5246, section 6.3)."""
    seed = b"key expansion" + server_random + client_random
    key_size = suite.key_size
    iv_size = 12 if suite is _CHACHA else 4

    # P_hash (section 5) expands the secret to: client's key, server's key, client's IV, server's IV.
    key_block = b""
    step = seed
    while len(key_block) < 2 * (key_size + iv_size):
        step = hmac.digest(master, step, suite.digest)
        key_block += hmac.digest(master, step + seed, suite.digest)

    keys = (key_block[:key_size], key_block[key_size : 2 * key_size])
    ivs = key_block[2 * key_size :]
    return (
        _RecordCipher(suite, b"", keys[CLIENT], ivs[:iv_size]),
        _RecordCipher(suite, b"", keys[SERVER], ivs[iv_size : 2 * iv_size]),
    )


class TlsConnection:
    """Decrypts one connection. ``is_sealed``: this is impossible, as its secrets or its cipher are unknown."""

    def __init__(self, keys: KeyLog) -> None:
        self._key_log = keys
        self._buffers = (bytearray(), bytearray())
        self._client_random = self._server_random = b""
        self._cipher_suite = 0
        self._is_tls13 = False
        self._ciphers: tuple[_RecordCipher, _RecordCipher] | None = None
        self._out_of_sync = [False, False]
        self._undecrypted_records = 0  # encrypted records of the client, before its secrets were known
        self.is_sealed = False

    @property
    def is_open(self) -> bool:
        """Whether the secrets are known."""
        return self._ciphers is not None

    def data(self, side: int, payload: bytes) -> bytes:
        """Return the application data of the records that these bytes complete."""
        buffer = self._buffers[side]
        plaintexts = []
        if self._out_of_sync[side]:
            begins_record = payload[0] in (_HANDSHAKE, _DATA) and payload[1:2] == _MAJOR_VERSION
            if not begins_record:
                return b""

        self._out_of_sync[side] = False
        buffer += payload
        while len(buffer) >= _HEADER_BYTES and not self.is_sealed:
            end = _HEADER_BYTES + int.from_bytes(buffer[_RECORD_LENGTH], "big")
            if end > _MAX_RECORD_BYTES:
                self.hole(side)
                break
            if len(buffer) < end:
                break
            record = bytes(buffer[:end])
            del buffer[:end]
            plaintexts.append(self._decrypt_record(side, record))
        return b"".join(plaintexts)

    def hole(self, side: int) -> None:
        """Continue after missing bytes, at the next packet that begins with a record."""
        self._buffers[side].clear()
        self._out_of_sync[side] = True
        if self._ciphers is not None:
            self._ciphers[side].ahead = _AHEAD_AFTER_HOLE

    def _decrypt_record(self, side: int, record: bytes) -> bytes:
        """Return the application data of a record, or nothing. Set ``is_sealed`` after too many unreadable records."""
        record_type = record[0]
        if record_type == _HANDSHAKE and record[_HEADER_BYTES] == _HELLO_TYPES[side] and self._ciphers is None:
            self._parse_hello(side, record[_HEADER_BYTES:])
            return b""
        if record_type not in (_HANDSHAKE, _DATA):
            return b""
        if self._ciphers is None and not self._load_secrets():
            # The client may log its secrets a few records late.
            if side == CLIENT and record_type == _DATA and self._server_random:
                self._undecrypted_records += 1
                self.is_sealed = self._undecrypted_records > self._key_log.patience
            return b""

        assert self._ciphers is not None
        opened = self._ciphers[side].open(record)
        if opened is None:
            self.is_sealed = self._ciphers[side].failed > _MAX_FAILED
            return b""

        kind, content = opened
        if self._is_tls13 and kind == _HANDSHAKE and content.startswith(_KEY_UPDATE):
            self._update_key(side)
        return content if kind == _DATA else b""

    def _update_key(self, side: int) -> None:
        """Switch one side to its next traffic secret (RFC 8446, section 7.2)."""
        assert self._ciphers is not None
        old = self._ciphers[side]
        secret = _expand(old.suite, old.secret, b"traffic upd", len(old.secret))
        new = _derive_tls13_cipher(old.suite, secret)
        self._ciphers = (new, self._ciphers[SERVER]) if side == CLIENT else (self._ciphers[CLIENT], new)

    def _parse_hello(self, side: int, message: bytes) -> None:
        """Read a ClientHello or a ServerHello: 4 bytes of type and size, 2 of version, 32 random ones."""
        if side == CLIENT:
            self._client_random = message[_HELLO_RANDOM]
            return

        self._server_random = message[_HELLO_RANDOM]
        session_id_size = message[_HELLO_RANDOM.stop]
        offset = _HELLO_RANDOM.stop + 1 + session_id_size
        self._cipher_suite = int.from_bytes(message[offset : offset + 2], "big")
        offset += 5  # the suite (2), the compression (1), and the size of the extensions (2)

        # Each extension begins with 2 bytes of type and 2 of size.
        while offset + 4 <= len(message):
            kind, size = struct.unpack_from(">HH", message, offset)
            offset += 4
            if kind == _SUPPORTED_VERSIONS:
                self._is_tls13 = message.startswith(_TLS_13, offset)
            offset += size

    def _load_secrets(self) -> bool:
        """Find the secrets. Return whether they are known."""
        suite = _SUITES.get(self._cipher_suite)
        secrets = self._key_log.find(self._client_random)
        if suite is None:
            return False

        if self._is_tls13:
            client = secrets.get(b"CLIENT_TRAFFIC_SECRET_0")
            server = secrets.get(b"SERVER_TRAFFIC_SECRET_0")
            if client is not None and server is not None:
                self._ciphers = _derive_tls13_cipher(suite, client), _derive_tls13_cipher(suite, server)
        elif master := secrets.get(b"CLIENT_RANDOM"):
            self._ciphers = _derive_tls12_ciphers(suite, master, self._client_random, self._server_random)
        if self._ciphers is None:
            return False
        self._key_log.forget(self._client_random)
        return True
