"""Finds the user's settings that the tests of each script replace with their own."""

from __future__ import annotations

import contextlib
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

import pytest

from raftmon.adapters.hooks import hooks
from raftmon.driver.testing.options import DEFAULT_NODES, cluster_options
from raftmon.driver.testing.script_output import script_of
from raftmon.driver.testing.start import choose_adapter
from raftmon.setup.errors import RaftmonError


def _list_values(options: Mapping[str, Any]) -> dict[str, object]:
    adapter, _ = choose_adapter(options)
    settings = hooks(adapter).server_settings
    values: dict[str, object] = dict(settings.list_values()) if settings else {}
    nodes = options["nodes"](adapter) if callable(options["nodes"]) else options["nodes"]
    return values if nodes == DEFAULT_NODES else {**values, "--nodes": nodes}


def format_replaced(tests: Sequence[pytest.Item]) -> Iterator[str]:
    """Yield a heading and a line for each script in which a test ran without one of the user's settings."""
    replaced: dict[str, Counter[str]] = defaultdict(Counter)
    with contextlib.suppress(RaftmonError):  # the tests have reported it
        if not tests or not (given := _list_values(cluster_options(tests[0].session))):
            return
        for test in tests:
            used = _list_values(cluster_options(test))
            if names := [name for name in given if used.get(name) != given[name]]:
                replaced[script_of(test)].update(names)

    if replaced:
        yield "your settings that tests replaced:"
    totals = Counter(map(script_of, tests))
    for script, counts in replaced.items():
        yield f"  {script}: " + ", ".join(f"{name} in {count} of {totals[script]}" for name, count in counts.items())
