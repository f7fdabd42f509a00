"""A certificate authority for one cluster, and the files with which its nodes and clients talk mutual TLS."""

from __future__ import annotations

import datetime
import ipaddress
import threading
from collections.abc import Sequence
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from raftmon.adapters.tls_identity import AUTHORITY, NODE_NAME, TlsIdentity

_VALIDITY = datetime.timedelta(days=3650)
"""Certificates are valid for this long before and after their creation, because faults shift the nodes' clocks."""

_SIGNS_CERTIFICATES = x509.KeyUsage(
    digital_signature=True,
    content_commitment=False,
    key_encipherment=False,
    data_encipherment=False,
    key_agreement=False,
    key_cert_sign=True,
    crl_sign=True,
    encipher_only=False,
    decipher_only=False,
)
_ISSUING = threading.Lock()  # faults start nodes on their own threads


def issue_certificate(identity: TlsIdentity, addresses: Sequence[str] = (), *, user: str = "") -> None:
    """Write the identity's key and certificate unless they exist. The first call for a folder creates the authority.

    ``addresses`` are the IP addresses of a node. Without them, the certificate is for a client. ``user`` becomes
    its common name.
    """
    authority = TlsIdentity(identity.folder, AUTHORITY)
    with _ISSUING:
        if not authority.certificate.exists():
            identity.folder.mkdir(mode=0o700, parents=True, exist_ok=True)
            _create_authority(authority)
        if not identity.certificate.exists():
            _create_leaf(identity, authority, addresses, user)


def _create_authority(authority: TlsIdentity) -> None:
    key = _create_key(authority.key)
    builder = _begin_certificate(_make_name(AUTHORITY), key)
    builder = builder.add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
    builder = builder.add_extension(_SIGNS_CERTIFICATES, critical=True)
    _sign(builder, key, authority.certificate)


def _create_leaf(identity: TlsIdentity, authority: TlsIdentity, addresses: Sequence[str], user: str) -> None:
    """Write a key, and a certificate signed by the authority. With ``addresses``, a server can use it too."""
    builder = _begin_certificate(_make_name(identity.name, user), _create_key(identity.key))

    usages = [ExtendedKeyUsageOID.CLIENT_AUTH]
    if addresses:
        usages.append(ExtendedKeyUsageOID.SERVER_AUTH)
        names = [x509.IPAddress(ipaddress.ip_address(address)) for address in dict.fromkeys(addresses)]
        builder = builder.add_extension(x509.SubjectAlternativeName([*names, x509.DNSName(NODE_NAME)]), critical=False)
    builder = builder.add_extension(x509.ExtendedKeyUsage(usages), critical=False)

    authority_key = serialization.load_pem_private_key(authority.key.read_bytes(), password=None)
    assert isinstance(authority_key, ec.EllipticCurvePrivateKey)
    _sign(builder, authority_key, identity.certificate)


def _create_key(path: Path) -> ec.EllipticCurvePrivateKey:
    key = ec.generate_private_key(ec.SECP256R1())
    path.touch(mode=0o600)
    path.write_bytes(
        key.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    )
    return key


def _make_name(holder: str, user: str = "") -> x509.Name:
    # etcd takes a common name for the user of requests that have no token.
    return x509.Name(
        [
            x509.NameAttribute(NameOID.ORGANIZATION_NAME, "raftmon test cluster"),
            x509.NameAttribute(NameOID.ORGANIZATIONAL_UNIT_NAME, holder),
            *([x509.NameAttribute(NameOID.COMMON_NAME, user)] if user else []),
        ]
    )


def _begin_certificate(subject: x509.Name, key: ec.EllipticCurvePrivateKey) -> x509.CertificateBuilder:
    now = datetime.datetime.now(datetime.UTC)
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(_make_name(AUTHORITY))
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - _VALIDITY)
        .not_valid_after(now + _VALIDITY)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
    )


def _sign(builder: x509.CertificateBuilder, authority_key: ec.EllipticCurvePrivateKey, path: Path) -> None:
    identifier = x509.AuthorityKeyIdentifier.from_issuer_public_key(authority_key.public_key())
    certificate = builder.add_extension(identifier, critical=False).sign(authority_key, hashes.SHA256())
    path.write_bytes(certificate.public_bytes(serialization.Encoding.PEM))
