"""Releases between two ends, and a row for each line of them."""

import pytest

from raftmon.driver.scenarios.scenario import Scenario
from raftmon.driver.tools.releases import tables
from raftmon.driver.tools.releases.tables import between, named_by, rows
from raftmon.setup.errors import InputError

KNOWN = ["2.9.0", "2.9.10", "2.10.0-RC.1", "2.10.0", "2.10.1", "2.12.0", "2.12.1-RC.2", "2.12.1", "2.12.2"]


@pytest.mark.parametrize(
    ("ends", "found"),
    [
        ((None, None), ["2.9.0", "2.9.10", "2.10.0", "2.10.1", "2.12.0", "2.12.1", "2.12.2"]),
        (("2.10", "v2.12.1"), ["2.10.0", "2.10.1", "2.12.0", "2.12.1"]),
        (("nats@2.10.1", "2.12"), ["2.10.1", "2.12.0", "2.12.1", "2.12.2"]),
        (("2.10.0-RC.1", "2.10.1"), ["2.10.0-RC.1", "2.10.0", "2.10.1"]),
        (("2.12.0", "2.12.1-RC.2"), ["2.12.0", "2.12.1-RC.2"]),
        (("2.12.1", "2.12.1"), ["2.12.1"]),
    ],
)
def test_both_ends_are_included_and_candidates_only_as_ends(ends, found):
    assert between(KNOWN, *ends) == found


@pytest.mark.parametrize(
    ("ends", "words"),
    [
        (
            ("2.11", None),
            "--from 2.11: there is no such release; there are 2.9.0 to 2.12.2, in the lines 2.9, 2.10, 2.12",
        ),
        ((None, "2.12.7"), "--to 2.12.7: there is no such release; there are 2.12.0, 2.12.1, 2.12.2"),
        (("2.12", "2.9"), "give the older release first"),
    ],
)
def test_ends_that_are_none_are_refused_in_words(ends, words):
    with pytest.raises(InputError, match=words):
        between(KNOWN, *ends)


def test_each_line_is_a_row_and_ends_at_releases_that_the_scenario_names():
    versions = between(KNOWN, None, None)
    assert rows(versions, []) == [["2.9.0", "2.9.10"], ["2.10.0", "2.10.1"], ["2.12.0", "2.12.1", "2.12.2"]]
    assert rows(versions, ["2.9.10", "2.12.1"])[2:] == [["2.12.0", "2.12.1"], ["2.12.1", "2.12.2"]]


def test_patch_numbers_that_the_registry_does_not_list_are_put_in(monkeypatch):
    monkeypatch.setattr(tables, "releases", lambda system: ["3.8.1", "3.8.3", "3.9.0-rc.0", "3.9.0"])
    found, listed = tables.known_releases("etcd", ["3.8.5"])
    assert [one for one in found if one > "3.8"] == ["3.8.0", "3.8.1", "3.8.2", "3.8.3", "3.8.5", "3.9.0-rc.0", "3.9.0"]
    assert listed


def test_the_versions_that_a_scenario_names_are_put_in_order():
    scenario = Scenario("a", "nats", "t", "s", "n", ("nats@2.12.1", "nats@2.9.10", "/my/nats-server"), ("nats@2.12.6",))
    assert named_by(scenario) == ["2.9.10", "2.12.1", "2.12.6"]
