"""Builds the command that repeats tests with their options and their seed."""

from __future__ import annotations

import os
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

import pytest

from raftmon.adapters import environment
from raftmon.adapters.hooks import record_options
from raftmon.adapters.options import format_system_option, system_option
from raftmon.adapters.registry import hide_options
from raftmon.driver.quantities import duration_s, plain_number
from raftmon.driver.testing.lifecycle.start import choose_adapter
from raftmon.driver.testing.options import DEFAULT_NODES, INVOCATION, SCRIPT_ATTEMPTS
from raftmon.driver.testing.reporting.script_output import keyword_of, script_of
from raftmon.setup.process.limits import START_S
from raftmon.setup.util.secret_variables import hide_value
from raftmon.setup.util.shell_commands import find_option_values

_PLUGIN_PREFIX = "--raftmon-"
_DEFAULTS: Mapping[str, Any] = {
    "system": "etcd",
    "server": None,
    "server-flag": [],
    "system-option": [],
    "codec": [],
    "nodes": DEFAULT_NODES,
    "client-hosts": 1,
    "rule": [],
    "rules": [],
    "rule-option": [],
    "start-timeout": plain_number(START_S),
    "test-timeout": None,
    "max-outage": None,
    "attempts": 1,
    "exhaustive": False,
    "fail-known-bugs": False,
    "store": "store",
    "seed": None,
}
"""The plugin's options that define a test, each with its default, which the command omits."""


def format_selection(tests: Sequence[pytest.Item | pytest.Module]) -> list[str]:
    """Return the program, and the words that select exactly these tests of one module."""
    config = tests[0].config
    if INVOCATION in config.stash:
        words = ["raftmon", "test", script_of(tests[0])]
        for test in tests:
            if isinstance(test, pytest.Item):
                words += ["--only", keyword_of(test)]
        return words

    path = os.path.relpath(tests[0].path, config.invocation_params.dir)
    words = ["pytest"]
    for test in tests:
        _, separator, name = test.nodeid.partition("::")
        if test.name in name:  # pytest-xdist appends the name of a group
            name = name.rpartition(test.name)[0] + test.name
        words.append(path + separator + name)
    return words


def format_options(config: pytest.Config, cluster: Mapping[str, Any]) -> list[str]:
    """Return the options of this session, without secrets. ``cluster`` is the result of ``cluster_options``."""
    values = {name: config.getoption(_PLUGIN_PREFIX + name) for name in _DEFAULTS}
    values["start-timeout"] = plain_number(duration_s(values["start-timeout"], "--start-timeout"))
    values["server-flag"], values["system-option"] = _record_system(values, cluster)
    values["rule-option"] = hide_value(values["rule-option"])
    if INVOCATION in config.stash:
        if config.getoption("has_default_timeout"):
            del values["test-timeout"]
        values["repeat"] = config.getoption("rounds")  # a race may need as many again
        return list(_format_values("--", values, {**_DEFAULTS, "repeat": 1, "attempts": SCRIPT_ATTEMPTS}))

    for name, value in values.items():
        if isinstance(value, list):  # pytest adds these again
            configured = [text for _, _, text in find_option_values(config.getini("addopts"), name)]
            values[name] = [text for text in value if text not in configured]
    words = list(_format_values(_PLUGIN_PREFIX, values, _DEFAULTS))
    words += [f"-W{action}" for action in config.getoption("pythonwarnings") or ()]
    return words


def _record_system(values: Mapping[str, Any], cluster: Mapping[str, Any]) -> tuple[list[str], list[str]]:
    """Return the given flags and options as a run may record them, with the variables that the nodes inherit."""
    flags = values["server-flag"]
    given = dict(map(system_option, values["system-option"]))
    # The test adds its markers by itself.
    adapter, _ = choose_adapter({**cluster, "server_flags": flags, "steered": False, "configure": None})
    recorded = record_options(adapter, {})

    if environment.OPTION in recorded:
        given[environment.OPTION] = recorded[environment.OPTION]
    options = [format_system_option(name, value) for name, value in hide_options(cluster["system"], given).items()]
    return recorded.get("server_flags", flags), options


def _format_values(prefix: str, values: Mapping[str, Any], defaults: Mapping[str, Any]) -> Iterator[str]:
    for name, value in values.items():
        if value == defaults[name]:
            continue
        if value is True:
            yield prefix + name
            continue
        for text in value if isinstance(value, list) else [str(value)]:
            # pytest would take a separate value for a path when it looks for its configuration.
            if text.startswith("-") or prefix == _PLUGIN_PREFIX:
                yield f"{prefix}{name}={text}"
            else:
                yield from (prefix + name, text)
