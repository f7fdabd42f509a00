"""Decides which of the user's environment variables reach a node, a client, an application or a server's tool.

They all inherit the user's variables, except those that point to something outside the sandbox. The sandbox sets
these aside when it begins, which also covers the client libraries in raftmon's own processes. A variable that an
adapter, a command or a test sets always applies. This module needs only the standard library.
"""

from __future__ import annotations

import os
from collections.abc import Mapping

_PROXIES = ("http_proxy", "https_proxy", "all_proxy", "grpc_proxy", "ftp_proxy", "socks_proxy", "ws_proxy", "wss_proxy")
"""In any letter case. Servers and clients would dial each other through a proxy that no host can reach."""
_OF_SYSTEMD = ("NOTIFY_SOCKET", "WATCHDOG_PID", "WATCHDOG_USEC", "LISTEN_FDS", "LISTEN_PID", "JOURNAL_STREAM")
"""A node would take itself for the service, such as a CI runner, that has started raftmon."""
_OF_DEBUGGING = ("PYTHONWARNINGS", "PYTHONINSPECT")
"""They are meant for the user's own code, and would make pip or the build of a package fail."""
_SET_ASIDE = "RAFTMON_OUTSIDE_"
_FROM_SHELL = dict(os.environ)


def set_aside_outside_variables() -> None:
    """Rename this process's variables that point outside the sandbox, so that only ``read_variable`` finds them."""
    for name in list(os.environ):
        if name.lower() in _PROXIES or name in _OF_SYSTEMD:
            os.environ[_SET_ASIDE + name] = os.environ.pop(name)


def read_variable(name: str) -> str | None:
    """Return a variable that the user's file asks for by name, even if it was set aside."""
    return os.environ.get(name, os.environ.get(_SET_ASIDE + name))


def build_environment(own: Mapping[str, str] | None = None, ignored_prefix: str = "") -> dict[str, str]:
    """Return the environment of a program that gets the variables ``own`` in addition.

    The shell's variables with ``ignored_prefix`` are left out. That is for a tool that raftmon points at its nodes,
    while the shell points it at the user's own cluster.
    """
    environment = {}
    for name, value in os.environ.items():
        is_ignored = bool(ignored_prefix) and name.startswith(ignored_prefix) and _FROM_SHELL.get(name) == value
        if not is_ignored and not name.startswith(_SET_ASIDE):
            environment[name] = value
    return environment | dict(own or {})


def build_installer_environment(own: Mapping[str, str] | None = None) -> dict[str, str]:
    """Return the environment of a program that downloads or builds something, with the variables ``own``."""
    inherited = {name: value for name, value in os.environ.items() if name not in _OF_DEBUGGING}
    return inherited | dict(own or {})
