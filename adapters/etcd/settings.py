"""Refuses flags and ``ETCD_*`` variables that etcd would ignore, or that would cancel raftmon's own flags.

etcd decides by the scheme of its URLs whether it uses TLS. With ``http://`` it only logs that it ignores certificates.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from raftmon.adapters.etcd.tls import EtcdTls
from raftmon.setup.errors import InputError

ENVIRONMENT_PREFIX = "ETCD_"

_CERTIFICATES = ("auto-tls", "cert-file", "key-file", "trusted-ca-file", "client-cert-file", "client-key-file")
"""Flags that raftmon's own certificates replace. Each exists with the prefix ``peer-`` too."""
_NEED_CLIENT_TLS = ("client-cert-auth", "client-crl-file", "client-cert-allowed-hostname")
_NEED_PEER_TLS = (
    "peer-client-cert-auth",
    "peer-crl-file",
    "peer-cert-allowed-cn",
    "peer-cert-allowed-hostname",
    "peer-skip-client-san-verification",
    "cipher-suites",
    "tls-min-version",
    "tls-max-version",
)
_PEER_URLS = ("listen-peer-urls", "initial-advertise-peer-urls", "initial-cluster")
_CLIENT_URLS = ("listen-client-urls", "advertise-client-urls")
_FALSE = ("false", "f", "0")


class Setting(NamedTuple):
    """A flag or a variable. ``name`` is that of the flag without dashes, and ``source`` is what the user wrote."""

    name: str
    value: str
    source: str


def _parse_flags(flags: Sequence[str]) -> Iterator[Setting]:
    for flag in flags:
        if flag.startswith("-"):
            name, _, value = flag.partition("=")
            yield Setting(name.lstrip("-"), value, f"the server flag {name}")


def _parse_variables(variables: Sequence[str]) -> Iterator[Setting]:
    for variable in variables:
        name, _, value = variable.partition("=")
        flag = name.removeprefix(ENVIRONMENT_PREFIX).lower().replace("_", "-")
        yield Setting(flag, value, f"the environment variable {name}")


def parse_settings(flags: Sequence[str], variables: Sequence[str]) -> list[Setting]:
    """Return the settings of flags (``--name=value``) and of variables (``ETCD_NAME=VALUE``)."""
    return [*_parse_flags(flags), *_parse_variables(variables)]


def check_settings(flags: Sequence[str], variables: Sequence[str], tls: EtcdTls) -> None:
    """Raise InputError for the first of the user's flags and variables that cannot have its effect."""
    settings = parse_settings(flags, variables)
    # A further listener, such as one for metrics, uses the certificates that the user gives for clients.
    has_own_listener = any(setting.name.startswith("listen-") and "https://" in setting.value for setting in settings)

    for setting in settings:
        problem = _find_url_problem(setting, tls)
        if problem is None and (setting.name.startswith("peer-") or not has_own_listener):
            problem = _find_tls_problem(setting, tls)
        if problem is not None:
            raise InputError(f"{setting.source} {problem}")


def _find_url_problem(setting: Setting, tls: EtcdTls) -> str | None:
    """Return why a setting conflicts with raftmon's URLs, as the end of a sentence about the setting. Else None."""
    if setting.name == "config-file":
        return "makes etcd ignore all flags, also those that form the cluster: give each setting as --server-flag"

    only_https = "https://" in setting.value and "http://" not in setting.value
    if only_https and setting.name in _PEER_URLS and not tls.of_peers:
        return "asks for TLS between peers: give --system-option tls=peers instead"
    if only_https and setting.name in _CLIENT_URLS and not tls.of_clients:
        return "asks for TLS with clients: give --system-option tls=all instead"
    return None


def _find_tls_problem(setting: Setting, tls: EtcdTls) -> str | None:
    """Return why a setting of TLS would have no effect, as the end of a sentence about the setting. Else None."""
    name = setting.name.removeprefix("experimental-")
    if setting.value.lower() in _FALSE:
        return None

    if name.removeprefix("peer-") in _CERTIFICATES:
        mode = "peers" if name.startswith("peer-") else "all"
        return f"does not turn TLS on: leave it out, and let --system-option tls={mode} generate the certificates"
    if name in _NEED_PEER_TLS and not tls.of_peers:
        return "has no effect on a cluster without TLS: add --system-option tls=peers"
    if name in _NEED_CLIENT_TLS and not tls.of_clients:
        return "has no effect if clients connect without TLS: add --system-option tls=all"
    return None


def check_conflicts(argv: Sequence[str], variables: Sequence[str]) -> None:
    """Raise InputError if a variable sets the same as a flag on the command line: etcd then refuses to start."""
    flag_names = {setting.name for setting in _parse_flags(argv)}
    for setting in _parse_variables(variables):
        if setting.name in flag_names:
            raise InputError(f"{setting.source} conflicts with the flag --{setting.name} of every node: unset it")
