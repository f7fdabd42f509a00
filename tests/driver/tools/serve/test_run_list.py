"""The list of a store's runs."""

from __future__ import annotations

import pytest

from raftmon.driver.storage.index import select_runs
from raftmon.driver.storage.run_folder import RESULTS, RunFolder
from raftmon.driver.tools.serve.pages import render_run_list


@pytest.mark.parametrize(("windows", "error"), [([5], "Expected `object`"), ([{}], "missing required field")])
def test_a_damaged_run_stays_listed_and_the_error_is_named(tmp_path, windows, error):
    folder = RunFolder.create(tmp_path, "battered")
    folder.save("config.json", {"config": {"system": "etcd"}})
    folder.save(RESULTS, {"valid": "valid"})
    folder.save("monitor.json", {"rule_windows": windows})

    with pytest.warns(RuntimeWarning, match=rf"left out \$.rule_windows\[0\] of monitor.json: .*{error}"):
        page = render_run_list(select_runs(tmp_path), "", None)
    assert folder.title in page


@pytest.mark.parametrize(("results", "shown"), [(None, "halves"), ({"faults": [{"name": "kill-one"}]}, "kill-one")])
def test_a_run_is_listed_with_its_recorded_faults_or_else_with_those_of_its_plan(tmp_path, results, shown):
    folder = RunFolder.create(tmp_path, "drawn")
    plan = [{"name": "halves", "start_s": 1, "stop_s": 2}]
    folder.save("config.json", {"config": {"system": "etcd", "faults": "random"}, "faults": plan})
    if results is not None:
        folder.save(RESULTS, results)

    assert f'<td title="random">{shown}' in render_run_list(select_runs(tmp_path), "", None)
