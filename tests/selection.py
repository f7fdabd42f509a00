"""A pytest plugin that divides the tests between ``make test`` and the rest of ``make test-all``.

``make test`` runs every fast test, and the other tests that are listed here. All remaining tests get the marker
``extended``. A listed or fast test stays out of ``make test`` if it has that marker itself.
"""

import pytest

from tests.tiers import NOT_FAST

WITHOUT_SERVERS = (
    "tests/monitor/",
    "tests/setup/network/",
    "tests/driver/checkers/test_register.py",
    "tests/driver/checkers/test_stores_agree.py",
    "tests/driver/checkers/wire/",
    "tests/driver/checkers/zones/",
    "tests/driver/cli/test_on_terminal.py",
    "tests/driver/cli/test_live_terminal.py::test_a_run_shows_its_progress_and_then_its_verdict",
    "tests/driver/testing/test_sandboxed.py",
    "tests/test_selection.py",
)
"""Prefixes of test ids. ``make test`` runs those of their tests that need no server, also with a real NFQUEUE."""

ON_ETCD = {
    "run the test scripts": (
        "tests/driver/testing/test_shipped_scripts.py",
        "tests/driver/testing/test_judging.py",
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


@pytest.hookimpl(trylast=True)  # after tests/tiers.py, which derives markers from fixtures
def pytest_itemcollected(item):
    if not belongs_to_make_test(item.nodeid, {marker.name for marker in item.iter_markers()}):
        item.add_marker("extended")


def belongs_to_make_test(test_id: str, markers: set[str]) -> bool:
    if markers & {"extended", "browser", "compiled", "programs"}:
        return False
    if "servers" in markers:
        return any(test_id.startswith(prefixes) for prefixes in ON_ETCD.values())
    return markers.isdisjoint(NOT_FAST) or test_id.startswith(WITHOUT_SERVERS)
