"""The list of a store's runs."""

from __future__ import annotations

import pytest

from raftmon.driver.serve.pages import render_run_list
from raftmon.driver.storage.index import select_runs
from raftmon.driver.storage.run_folder import RESULTS, RunFolder


@pytest.mark.parametrize(("windows", "error"), [([5], "Expected `object`"), ([{}], "missing required field")])
def test_a_damaged_run_stays_listed_and_the_error_is_named(tmp_path, windows, error):
    folder = RunFolder.create(tmp_path, "battered")
    folder.save("config.json", {"config": {"system": "etcd"}})
    folder.save(RESULTS, {"valid": "valid"})
    folder.save("monitor.json", {"rule_windows": windows})

    with pytest.warns(RuntimeWarning, match=rf"left out \$.rule_windows\[0\] of monitor.json: .*{error}"):
        page = render_run_list(select_runs(tmp_path), "", None)
    assert folder.title in page
