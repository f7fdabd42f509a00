"""The incidents of a run that lacks its stored ones are found again. The runs are of e1b7e21b."""

import json
import shutil
from pathlib import Path

import pytest

from raftmon.driver.cli import main

pytestmark = pytest.mark.slow


def explain(run, folder, capsys):
    """Return the first incident of the whole cluster, and the text of ``raftmon explain``."""
    shutil.unpack_archive(Path(__file__).with_name("incidents") / f"{run}.tar.xz", folder)
    main(["explain", str(folder), "--findings", "--json"])
    incidents = json.loads(capsys.readouterr().out)["incidents"]
    main(["explain", str(folder)])
    return next(incident for incident in incidents if incident["node"] is None), capsys.readouterr().out


def test_a_failover_is_one_phase(tmp_path, capsys):
    incident, text = explain("zookeeper-kill", tmp_path, capsys)

    assert incident["causes"] == ["kill-leader"]
    assert [phase["ms"] for phase in incident["phases"] if phase["kind"] == "failover"] == [5435.0]
    assert "until the followers noticed" in text


def test_a_cause_has_the_name_of_the_topologys_rule(tmp_path, capsys):
    incident, text = explain("lossy-links", tmp_path, capsys)

    assert incident["causes"] == ["rule loss-1"]
    assert "due to --link-loss" in text
    assert "loss-1" not in text
