"""The table of etcd's track record counts only the bugs that a release has."""

from tests.tools.track_record import format_record


def test_a_release_has_its_shown_missed_and_other_bugs():
    tests = [{"outcome": "known bug", "known_bugs": ["etcd-18667", "etcd-15528"]}, {"outcome": "ok"}, {"outcome": None}]

    row = format_record({"3.5.37": {"tests": tests}}).splitlines()[-1]

    assert row == "| 3.5.37 | **1 of 2** | 18667 | 18055 | 1 | 1 known bug, 1 ok, 1 not run |"
