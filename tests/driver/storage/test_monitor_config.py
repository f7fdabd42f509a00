"""The codecs with which a recording is decoded."""

import pytest

from raftmon.driver.storage.monitor_config import list_codecs
from raftmon.monitor.config import MonitorConfig


@pytest.mark.parametrize(("mode", "reads_others"), [("presented", False), ("attach", True)])
def test_only_attached_hosts_may_run_other_systems(mode, reads_others):
    config = MonitorConfig(5, (), "/x", "/x/s", monotonic_ns=1, wall_ns=2, mode=mode, decode="etcd")
    first, *others = (codec.name for codec in list_codecs(config, ()))
    assert first == "etcd"
    assert ("zookeeper" in others) is reads_others
