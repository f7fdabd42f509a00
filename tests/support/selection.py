"""A pytest plugin that divides the tests between ``make test``, ``make test-rest`` and ``make test-long``.

``make test`` runs every fast test, and the other tests that are listed here. All remaining tests get the marker
``extended``. A listed or fast test stays out of ``make test`` if it or its file has that marker.
Those of ``LONG`` also get the marker ``long``. ``make which TESTS=PATH`` shows the result.
"""

from collections import Counter, defaultdict
from typing import NamedTuple

import pytest

from tests.support.tiers import NOT_FAST

WITHOUT_SERVERS = (
    "tests/monitor/",
    "tests/setup/network/",
    "tests/setup/test_host_settings.py",
    "tests/adapters/etcd/test_api.py",
    "tests/adapters/etcd/test_client.py",
    "tests/adapters/etcd/test_endpoint.py",
    "tests/adapters/etcd/test_extras.py",
    "tests/adapters/etcd/test_observer.py",
    "tests/adapters/etcd/test_plain_grpc.py",
    "tests/driver/analysis/account/",
    "tests/driver/analysis/incidents/test_runs.py",
    "tests/driver/analysis/messages/test_operations.py",
    "tests/driver/analysis/report/test_timeline.py",
    "tests/driver/checkers/test_register.py",
    "tests/driver/checkers/test_stores_agree.py",
    "tests/driver/checkers/wire/",
    "tests/driver/checkers/zones/",
    "tests/driver/cli/test_live_terminal.py::test_a_run_shows_its_progress_and_then_its_verdict[80-{}]",
    "tests/driver/testing/test_sandboxed.py",
)
"""Prefixes of test ids. ``make test`` runs those of their tests that need no server, also with a real NFQUEUE."""

ON_ETCD = {
    "run the test scripts": (
        "tests/driver/testing/test_shipped_scripts.py",
        "tests/driver/testing/test_judging.py",
        "tests/setup/test_host_settings.py::test_a_script_passes_in_an_awkward_shell",
        "tests/adapters/etcd/test_flags.py::test_an_unknown_flag_reaches_the_server_unless_it_is_to_be_left_out",
        "tests/driver/run/test_real.py::test_faults_are_done_and_healed_and_the_verdict_stands",
    ),
    "read the Raft messages": (
        "tests/driver/analysis/messages/test_live_etcd.py",
        "tests/driver/cli/test_live.py::test_ctl_exec_and_messages_work_on_a_run_that_is_on",
    ),
    "write packet rules": (
        "tests/driver/testing/test_message_rules.py",
        "tests/driver/run/test_real.py::test_strict_ends_the_run_at_the_first_exception_of_a_users_rule",
    ),
}
"""For each job of a user, the prefixes of the tests that ``make test`` runs on the default etcd."""

_SCRIPT_ON = "tests/driver/tools/search/api/test_script.py::test_a_script_on_real_servers_tells_right_data_from_wrong"
LONG = (
    # CI tries a run whose latency is below its clients' timeout.
    "tests/driver/run/test_latency.py::test_a_timeout_below_the_round_trip_stays_and_is_named",
    # CI looks for secrets in a run with all its exports, in a sweep and in a test.
    "tests/driver/cli/test_secrets.py::test_no_secret_is_printed_or_shared[long-",
    # CI tries the directed tests on the toy's mutants, on the examples and on etcd.
    "tests/mutants/test_legal_variants.py::test_a_legal_variant_keeps_the_rules",
    "tests/mutants/test_legal_variants.py::test_a_faulty_twin_breaks_its_rule",
    "tests/mutants/real/test_plugin.py::test_a_bug_is_caught_by_the_test_that_reached_it_in_the_control",
    # CI restarts nodes of Galera that catch up without a full copy.
    "tests/adapters/galera/test_state_transfer.py",
    # CI tries the searches on the servers that start quickly.
    "tests/adapters/kafka/test_requests.py::test_a_right_cluster_is_silent",
    "tests/adapters/kafka/test_search.py::test_a_write_is_acknowledged_message_by_message",
    "tests/adapters/hashicorp/test_search.py::test_a_write_is_acknowledged_message_by_message",
    "tests/adapters/rabbitmq/test_requests.py::test_a_right_cluster_is_silent",
    f"{_SCRIPT_ON}[galera",
    f"{_SCRIPT_ON}[rabbitmq",
    f"{_SCRIPT_ON}[zookeeper",
    # CI tries the sharded server with its other layouts.
    "tests/examples/test_shards.py::test_a_bug_in_one_group_is_named_with_that_group[field",
    "tests/examples/test_shards.py::test_a_bug_in_one_group_is_named_with_that_group[path",
    "tests/examples/test_shards.py::test_a_broken_rule_names_the_group_of_the_keys",
    # CI tries the frozen examples on the default etcd. These tests build etcd 3.6, with and without seeded bugs.
    "tests/examples/test_frozen.py::test_an_example_gives_its_transcript[long-",
    "tests/examples/test_frozen.py::test_a_seeded_bug_changes_a_transcript",
    # CI tries some cells of the table of bugs and entrances.
    "tests/entrances/test_table.py::test_a_bug_is_reported[long-",
    "tests/entrances/test_table.py::test_a_correct_server_passes[long-",
    "tests/entrances/test_table.py::test_all_entrances_have_equal_checks_and_verdicts[long-",
    # CI installs and runs raftmon without root in `make test-as-user`.
    "tests/setup/test_unprivileged.py",
)
"""Prefixes of the tests of ``make test-long``, for which CI has no time."""

REPEATED = (
    "tests/monitor/",
    "tests/setup/network/",
    "tests/adapters/etcd/codec/",
    "tests/adapters/etcd/editing/",
    "tests/driver/histories/readers/",
    "tests/driver/checkers/linearizability/",
)
"""Folders whose code takes other paths when compiled, or as root. ``make test-rest`` repeats their serverless tests."""

_TARGET = pytest.StashKey["Target"]()


class Target(NamedTuple):
    """The first of ``make check``, ``test``, ``test-rest`` and ``test-long`` that runs a test, and why."""

    name: str
    reason: str


def choose_target(test_id: str, markers: set[str]) -> Target:
    if test_id.startswith(LONG):
        return Target("test-long", "listed in tests/support/selection.py")
    if excluding := markers & {"extended", "browser", "compiled", "programs", "root"}:
        return Target("test-rest", f"marked {min(excluding)}")
    needs = markers.intersection(NOT_FAST)
    if not needs:
        return Target("check", "fast, so make test runs them too")

    listed = sum(ON_ETCD.values(), ()) if "servers" in needs else WITHOUT_SERVERS
    if test_id.startswith(listed):
        return Target("test", "listed in tests/support/selection.py")
    return Target("test-rest", f"marked {' and '.join(sorted(needs))}, and not listed")


def pytest_addoption(parser):
    parser.addoption("--which", action="store_true", help="run nothing, and say which target of make runs the tests")


@pytest.hookimpl(trylast=True)  # after tests/support/tiers.py, which derives markers from fixtures
def pytest_itemcollected(item):
    item.stash[_TARGET] = choose_target(item.nodeid, {marker.name for marker in item.iter_markers()})
    if item.stash[_TARGET].name in ("test-rest", "test-long"):
        item.add_marker("extended")
    elif item.nodeid.startswith(REPEATED) and not item.get_closest_marker("servers"):
        item.add_marker("repeated")
    if item.stash[_TARGET].name == "test-long":
        item.add_marker("long")


@pytest.hookimpl(tryfirst=True)
def pytest_runtestloop(session):
    if not session.config.option.which:
        return None
    targets_by_file = defaultdict(Counter)
    for item in session.items:
        targets_by_file[item.nodeid.partition("::")[0]][item.stash[_TARGET]] += 1
    for path, targets in sorted(targets_by_file.items()):
        print(path)
        for target, count in sorted(targets.items()):
            print(f"{count:6}  make {target.name:9}  {target.reason}")
    return True
