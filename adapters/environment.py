"""Environment variables that configure a server, such as ``ETCD_*``. They are a part of a run's configuration.

An adapter with the hook ``environment_prefix`` has the option ``environment``, a list of ``NAME=VALUE``. Its nodes get
exactly these variables with that prefix. Without the option, they get those of the caller.
"""

from __future__ import annotations

import os
from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from raftmon.adapters.base import NodeCommand
from raftmon.setup.errors import InputError

OPTION = "environment"

_SECRETS = ("PASSWORD", "SECRET")
"""Variables with these words are not inherited, because everything that reaches the nodes is printed and recorded."""


def choose_variables(prefix: str, options: Mapping[str, Any]) -> list[str]:
    """Return the variables for the nodes as ``NAME=VALUE``. Raises InputError if the option has anything else."""
    if not prefix:
        return []

    given = options.get(OPTION)
    if given is None:
        return [
            f"{name}={value}"
            for name, value in sorted(os.environ.items())
            if name.startswith(prefix) and value and not any(word in name for word in _SECRETS)
        ]

    variables = list(given) if isinstance(given, list | tuple) else [given]
    for variable in variables:
        if not isinstance(variable, str) or not variable.startswith(prefix) or "=" not in variable:
            raise InputError(f"the option {OPTION} has {variable!r}: give {prefix}NAME=VALUE, or a JSON list of them")
    return variables


def list_withheld(prefix: str, variables: list[str]) -> list[str]:
    """Return the names of the caller's variables with the prefix that the nodes do not get."""
    names = {variable.partition("=")[0] for variable in variables}
    return [name for name in sorted(os.environ) if prefix and name.startswith(prefix) and name not in names]


def apply_variables(command: NodeCommand, prefix: str, variables: list[str]) -> NodeCommand:
    """Return the command with these variables, and without any other of the caller's that has the prefix."""
    values = dict(variable.split("=", 1) for variable in variables)
    removals = [f"-u{name}" for name in list_withheld(prefix, variables)]
    argv = ("env", *removals, *command.argv) if removals else command.argv
    return replace(command, argv=argv, env={**command.env, **values})
