"""The plugin's options. Each is called ``--raftmon-NAME``, and some also ``--NAME`` unless the project defines that.

The short names are never registered, because pytest stops if a ``conftest.py`` later defines an option that exists.
They are replaced in the command line instead.
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import pytest

from raftmon.setup.errors import InputError
from raftmon.setup.process.limits import START_S

DEFAULT_NODES = 3
SCRIPT_ATTEMPTS = 3
"""How often ``raftmon test`` tries by default to set up a test."""
SHORT_NAMES = ("system", "server", "system-option", "nodes", "client-hosts", "rules", "seed", "start-timeout", "store")
REWRITE_OPTION = "--raftmon-rewrite"
INVOCATION = pytest.StashKey[str]()
"""In the stash of the configuration: the invocation of ``raftmon test`` that runs the tests, if one does."""
_DIRECTED_TESTS = Path(__file__).resolve().with_name("scripts") / "raft"
_ALIASES = pytest.StashKey[set[str]]()
"""The short names under which ``config.getoption`` returns raftmon's values."""
_ADDITIVE = {"rule": "rule", "rule_option": "rule_option", "codecs": "codec", "server_flags": "server_flag"}
"""The marker's keywords that add to an option of the command line. All others replace the option's value."""
_LISTS = (*_ADDITIVE, "rules")
_NUMBERS = ("nodes", "client_hosts", "spares", "attempts")
_TEXTS = ("system", "server", "store")


def add_options(parser: pytest.Parser) -> None:
    """Add the options of clusters under test."""
    group = parser.getgroup("raftmon", "raftmon: clusters under test")

    def add(usage: str, help_text: str, **settings: Any) -> None:
        name, metavar = usage.split()
        if name in SHORT_NAMES:
            help_text += f"; also --{name}, unless your project defines that"
        group.addoption(f"--raftmon-{name}", metavar=metavar, help=help_text, **settings)

    add("system NAME", "the system under test (default: etcd)", default="etcd")
    add("server SPEC", "its server: etcd@3.5.1 or a path")
    add("server-flag FLAG", "an extra flag for the server", action="append", default=[])
    add("system-option K=V", "an option of its adapter", action="append", default=[])
    add("codec CODEC", "reads the nodes' messages: a name or FILE.py", action="append", default=[])
    add("nodes N", f"nodes of a cluster (default: {DEFAULT_NODES})", type=int, default=DEFAULT_NODES)
    add("client-hosts N", "client hosts (default: 1)", type=int, default=1)
    add("rule RULE", "a rule in every cluster", action="append", default=[])
    add("rules FILE.py", "your own rules, in every cluster", action="append", default=[])
    add("rule-option K=V", "sets context.options[K] in your rules files", action="append", default=[])
    add("seed N", "random seed (default: 0)", default="0")
    add("start-timeout T", f"how long a cluster may take to start (default: {START_S:g})", default=f"{START_S:g}")
    add("test-timeout T", "how long a sandboxed test may take before it is killed (default: no limit)")
    add("max-outage T", "fail a test with a workload if a connected majority serves no client for longer")
    add("attempts N", "attempts at a test that is not set up or has no verdict (default: 1)", type=int, default=1)
    add("store DIR", "where runs are kept (default: store)", default="store")
    add("keep WHICH", "keep the runs of failed tests (default), or all", choices=("failed", "all"), default="failed")
    group.addoption(REWRITE_OPTION, action="store_true", help="write the golden files of the tests' transcripts")
    group.addoption("--raftmon-exhaustive", action="store_true", help="the scripts take every combination")
    group.addoption("--raftmon-fail-known-bugs", action="store_true", help="a known bug of the server fails its test")


def _registered(parser: Any) -> list[Any]:
    """Return all options that pytest, plugins and conftest.py files have defined so far.

    They are private to pytest. If a new release hides them, the result is empty, and there are no short names.
    """
    try:
        return [option for group in (*parser._groups, parser._anonymous) for option in group.options]
    except AttributeError:
        return []


def expand_short_names(arguments: Sequence[str], parser: pytest.Parser) -> list[str]:
    """Return the command line with ``--raftmon-NAME`` for each ``--NAME`` that the project does not define."""
    taken = {name for option in _registered(parser) for name in option.names()}
    free = {f"--{name}" for name in SHORT_NAMES} - taken if taken else set()
    return [f"--raftmon-{word[2:]}" if word.partition("=")[0] in free else word for word in arguments]


def add_aliases(config: pytest.Config) -> None:
    """Let ``config.getoption`` accept the short names that the project does not define."""
    aliases = config.stash[_ALIASES] = set()
    parser = getattr(config, "_parser", None)
    if not _registered(parser):
        return

    # pytest 9 has moved this table from the configuration to the parser.
    attribute_of_flag = getattr(config, "_opt2dest", getattr(parser, "_opt2dest", {}))
    for name in SHORT_NAMES:
        attribute = name.replace("-", "_")
        if not hasattr(config.option, attribute):
            setattr(config.option, attribute, config.getoption(f"raftmon_{attribute}"))
            aliases.add(attribute)
        attribute_of_flag.setdefault(f"--{name}", attribute)


def release_aliases(config: pytest.Config) -> None:
    """Restore the project's own default of each option that a conftest.py defined after ``add_aliases``."""
    aliases = config.stash.get(_ALIASES, set())
    for option in _registered(getattr(config, "_parser", None)):
        if option.dest in aliases:
            aliases.remove(option.dest)
            setattr(config.option, option.dest, getattr(option, "default", None))


def read_markers(node: pytest.Item | pytest.Collector) -> dict[str, Any]:
    """Return the keywords of the markers ``cluster``. The closest marker wins. Raises InputError."""
    options: dict[str, Any] = {}
    for mark in reversed(list(node.iter_markers("cluster"))):
        if mark.args:
            raise InputError(f"the marker cluster of {node.name} takes only keywords, such as nodes=5")
        options |= {name: _read_keyword(node.name, name, value) for name, value in mark.kwargs.items()}
    return options


def _read_keyword(test: str, name: str, value: Any) -> Any:
    """Return a keyword's value. A text or a path counts as a list of one."""
    if name in _LISTS:
        values = [value] if isinstance(value, str | os.PathLike) else () if value is None else value
        if isinstance(values, list | tuple | set) and all(isinstance(one, str | os.PathLike) for one in values):
            return [os.fspath(one) for one in values]
        raise InputError(f"the cluster of {test} has {name}={value!r}: give a text, or a list of texts")
    if name == "nodes" and callable(value):  # it gets the adapter
        return value
    if name in _NUMBERS and (isinstance(value, bool) or not isinstance(value, int)):
        raise InputError(f"the cluster of {test} has {value!r} {name}: give a number")
    if name in _TEXTS and (value is not None or name != "server"):
        if not isinstance(value, str | os.PathLike):
            raise InputError(f"the cluster of {test} has {name}={value!r}: give a text")
        return os.fspath(value)
    return value


def cluster_options(node: pytest.Item | pytest.Collector) -> dict[str, Any]:
    """Return the options of a test's or a module's cluster, from the command line and the markers."""
    from raftmon.adapters.hooks import leave_backup_out
    from raftmon.adapters.options import system_option
    from raftmon.adapters.registry import system_meant

    given = node.config.option
    names = ("system", "server", "nodes", "client_hosts", "rules", "seed", "store", "start_timeout", "attempts")
    options = {name: getattr(given, f"raftmon_{name}") for name in names}
    options["max_outage"] = given.raftmon_max_outage
    options |= dict(map(system_option, given.raftmon_system_option))
    options["steered"] = "_steering" in getattr(node, "fixturenames", ())
    if node.path.resolve().is_relative_to(_DIRECTED_TESTS):
        options = leave_backup_out(options)
    options |= read_markers(node)

    for name, flag in _ADDITIVE.items():
        if values := getattr(given, f"raftmon_{flag}"):
            options[name] = [*values, *options.get(name, ())]
    return options | {"system": system_meant(options["system"], options["server"])}
