"""What scenarios say of releases, held against what was measured (docs/atlas.json)."""

import pytest

from raftmon.driver.releases.tables import AtlasRow
from raftmon.driver.scenarios.loader import scenarios
from tests.tools.bug_tables import IN_README, tables

BUGS = [row for table in tables() if table.system for row in table.rows]


@pytest.mark.parametrize("row", BUGS, ids=lambda row: row.name)
def test_the_atlas_agrees_with_a_scenario(row: AtlasRow) -> None:
    scenario = scenarios()[row.name].scenario
    shown = {release: cell.shown for release, cell in row.cells.items() if cell.shown is not None}
    assert all(shown.get(release, 1) for release in scenario.affected)
    if not scenario.control_options:
        assert not any(shown.get(release) for release in scenario.control)
    if not scenario.control:
        assert all(shown.values()), "a release was free of it: name it as control"
    assert row.since().disagrees == ""


def test_the_readme_s_bugs_need_a_real_network_or_none() -> None:
    assert [name for name in IN_README if scenarios()[name].scenario.beyond_tcp] == []
    assert [name for name, one in scenarios().items() if one.scenario.beyond_tcp] == [
        "etcd-copied-read",
        "nats-late-heartbeat",
    ]
