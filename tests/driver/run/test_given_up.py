"""A run that is refused leaves nothing in the store. One that fails is kept."""

from unittest.mock import Mock

import pytest

from raftmon.driver.run.cluster.cluster import Cluster
from raftmon.driver.run.config import RunConfig
from raftmon.driver.run.runner import run
from raftmon.setup.errors import InputError, RaftmonError


@pytest.mark.parametrize(("error", "kept"), [(InputError, 0), (RaftmonError, 1)])
def test_only_a_failed_start_keeps_its_folder(tmp_path, monkeypatch, error, kept):
    monkeypatch.setattr(Cluster, "__enter__", Mock(side_effect=error("the cluster cannot start")))
    with pytest.raises(error, match="the cluster cannot start"):
        run(RunConfig(system="memory", faults="none"), tmp_path, Mock())
    assert len(list(tmp_path.glob("*/*/config.json"))) == kept
