"""The script ``pairs``: two events hit one node, which then takes every role. The seed chooses the pairs."""

import contextlib

import pytest

from raftmon.driver.testing.events.following import configure
from raftmon.driver.testing.events.generator import choose_event_pairs, list_allowed_pairs, list_event_pairs
from raftmon.driver.testing.lifecycle.start import choose_adapter
from raftmon.driver.testing.options import cluster_options
from raftmon.driver.testing.reporting.script_output import format_keyword
from raftmon.setup.errors import RaftmonError
from raftmon.testing import follow_node


def select_pairs(config, options):
    """Return the pairs to run. If the system allows none, one stands in, and reports why."""
    pairs = list_event_pairs()
    if named := [pair for pair in pairs if format_keyword(pair.title) in config.getoption("only", ())]:
        return named  # whatever the seed chooses

    allowed = []
    with contextlib.suppress(RaftmonError):
        adapter, _ = choose_adapter({**options, "configure": configure})
        allowed = list_allowed_pairs(adapter, options.get("codecs", ()))
    if not config.getoption("raftmon_exhaustive"):
        allowed = choose_event_pairs(allowed, options["seed"])
    return allowed or pairs[:1]


def pytest_generate_tests(metafunc):
    options = cluster_options(metafunc.definition)
    parameters = []
    for pair in select_pairs(metafunc.config, options):
        title = pytest.mark.raftmon_title(pair.title, source=pair.write_test(options["seed"]))
        parameters.append(pytest.param(pair, marks=[pair.make_marker(), title], id=format_keyword(pair.title)))
    metafunc.parametrize("pair", parameters)


def test_pair(cluster, pair):
    with follow_node(cluster, pair.role) as node:
        pair.play(node)
