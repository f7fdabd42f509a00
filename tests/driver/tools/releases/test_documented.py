"""What documentation promises, and the settings that it recommends."""

import pytest

from raftmon.adapters.options import system_option
from raftmon.adapters.registry import SYSTEMS, system
from raftmon.driver.tools.releases.atlas import PROMISED, RECOMMENDED, find_promise, with_recommended
from raftmon.driver.tools.trials.matrix import asked_system
from raftmon.setup.errors import InputError


def test_every_system_with_a_server_says_what_is_promised_and_where():
    assert set(PROMISED) == {name for name, kind in SYSTEMS.items() if kind.server}
    assert all(one.source.startswith("https://") for one in (*PROMISED.values(), *RECOMMENDED.values()))


def test_recommended_settings_are_known_to_the_adapters_and_stand_beside_the_defaults():
    found = list(with_recommended(["etcd", "redis@7.0.15", "nats(sync_interval=10s)"], str))
    assert found == ["etcd", "redis@7.0.15", "redis@7.0.15(min_replicas=1,wait=1)", "nats(sync_interval=10s)"]
    for one in with_recommended(list(RECOMMENDED), lambda server: "2.10.0"):
        asked = asked_system(one)
        assert system(asked.name, dict(map(system_option, asked.settings))).name


def test_a_release_that_does_not_know_them_is_refused():
    with pytest.raises(InputError, match=r"nats is 2\.9\.10 here, and sync_interval=always needs 2\.10 or newer"):
        list(with_recommended(["nats"], lambda server: "2.9.10"))


def test_a_system_with_recommended_settings_has_a_promise_of_its_own():
    assert find_promise("nats@2.12.6(sync_interval=always)") == RECOMMENDED["nats"]
    assert find_promise("nats(sync_interval=10s)") == find_promise("nats") == PROMISED["nats"]
    assert find_promise("./mine.py") is None
