"""A pytest plugin that divides the tests between ``make test``, ``make test-rest`` and ``make test-long``.

``make test`` runs every fast test, and the other tests that are listed here. All remaining tests get the marker
``extended``. A listed or fast test stays out of ``make test`` if it or its file has that marker.
Those of ``LONG``, and the cases that ``SAMPLES`` leaves out, also get the marker ``long``.
``make which TESTS=PATH`` shows the result.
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
    "tests/mutants/test_legal_variants.py::test_a_majority_that_answers_no_read_fails",
    "tests/mutants/test_toy_mutants.py::test_the_same_tests_reach_the_bugs_and_pass_if_they_are_off",
    "tests/mutants/test_toy_mutants.py::test_a_response_to_an_earlier_append_does_not_show",
    "tests/mutants/test_toy_mutants.py::test_an_awkward_state_names_a_voter",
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
    # CI tries Kafka in one run, and in a capture of random requests.
    "tests/adapters/contract/test_systems.py::test_the_system_keeps_every_promise[kafka",
    "tests/driver/run/test_kafka.py::test_a_controller_is_replaced_while_clients_work",
    "tests/driver/tools/captures/test_kafka.py::test_a_real_broker",
    # CI tries the sharded server with its other layouts.
    "tests/examples/test_shards.py::test_a_bug_in_one_group_is_named_with_that_group[field",
    "tests/examples/test_shards.py::test_a_bug_in_one_group_is_named_with_that_group[path",
    "tests/examples/test_shards.py::test_a_broken_rule_names_the_group_of_the_keys",
    # CI tries frozen examples on the default etcd. This test builds etcd 3.6 with seeded bugs.
    "tests/examples/test_frozen.py::test_a_seeded_bug_changes_a_transcript",
    # CI tries some cells of the table of bugs and entrances.
    "tests/entrances/test_table.py::test_a_bug_is_reported[long-",
    "tests/entrances/test_table.py::test_a_correct_server_passes[long-",
    "tests/entrances/test_table.py::test_all_entrances_have_equal_checks_and_verdicts[long-",
    # CI installs and runs raftmon without root in `make test-as-user`.
    "tests/setup/test_unprivileged.py",
    # CI tries the three jobs from a wheel.
    "tests/setup/test_wheel.py::test_the_workflow_for_ci_does_what_it_says",
    # CI runs the script `features` on the default etcd, which has known bugs too.
    "tests/driver/testing/test_features.py::test_an_old_release_shows_its_known_bugs_and_no_failure",
    # CI tries the live page's controls without servers, and the other pages in the browser.
    "tests/driver/tools/serve/test_live_cluster.py",
    # CI tries Dask without TLS.
    "tests/driver/tools/trials/test_dask_tls.py::test_the_guides_scheduler_and_worker_execute_a_sweep",
    # CI tries a smaller application.
    "tests/examples/test_applications.py::test_patroni_fails_over",
    # CI runs the guides' code, and checks the types of the source.
    "tests/examples/test_types.py::test_mypy_accepts_the_guides",
    # In CI, pytest-xdist compares the collections of its workers.
    "tests/support/test_selection.py::test_each_collection_has_the_same_tests_in_the_same_order",
)
"""Prefixes of the tests of ``make test-long``, for which CI has no time."""

SAMPLES = {
    "tests/driver/run/test_names_and_periods.py::test_timeline_and_lane_show_the_same_downtime_and_pause": (
        "halt_by_rule",
        "halt_in_test",
    ),
    "tests/driver/run/test_user_rules.py::test_a_rule_that_lasts_to_the_end_leaves_the_run_valid": ("hold", "python"),
    "tests/driver/scenarios/test_scenario.py::test_every_kind_of_scenario_runs_as_it_is": (
        "lost-write",
        "stuck",
        "upgrade",
    ),
    "tests/driver/tools/captures/test_http.py::test_real_servers": ("etcd",),
    "tests/driver/tools/compare/test_ranking.py"
    "::test_equal_settings_are_called_different_in_at_most_one_comparison_of_twenty": ("ab-1-", "abc-1-draw_ticks"),
    "tests/driver/tools/trials/test_interrupted.py::test_an_attempt_ends_with_its_cluster": ("--jobs",),
    "tests/entrances/test_additions.py::test_harmless_additions_change_no_pass": ("3-", "6-"),
    "tests/examples/test_frozen.py::test_an_example_gives_its_transcript": (
        "etcd-test_checkquorum",
        "etcd-test_figure_8e",
        "etcd-test_snapshot_succeed_via_app_resp",
        "etcd-test_campaign_learner_must_vote",
    ),
    "tests/examples/test_lines.py::test_clients_and_nodes_understand_each_other": ("js",),
    "tests/examples/test_register.py::test_the_tutorial": ("nats",),
    "tests/examples/test_speaks_raft.py::test_its_messages_are_ruled": ("codec0",),
    "tests/mutants/test_toy_mutants.py::test_the_directed_test_names_the_bug": (
        "commits_old_term",
        "never_syncs",
        "reads_without_quorum",
        "votes_twice",
    ),
    "tests/tools/soak_verdicts/test_fixed_seeds.py::test_nothing_that_raftmon_says_is_wrong": (
        "a partition and a pause",
        "another system loses its leader",
    ),
}
"""For tests with many costly cases, the prefixes of the cases that CI runs. ``make test-long`` has the others."""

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


def is_outside_sample(test_id: str) -> bool:
    function, _, case = test_id.partition("[")
    return function in SAMPLES and not case.startswith(SAMPLES[function])


def choose_target(test_id: str, markers: set[str]) -> Target:
    if test_id.startswith(LONG) or is_outside_sample(test_id):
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
