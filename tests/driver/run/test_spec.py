"""The specs of a cluster and of a load."""

import pickle
from types import SimpleNamespace

import pytest

from raftmon.driver.run.spec import ClusterSpec, LoadSpec
from raftmon.setup.errors import InputError
from raftmon.setup.topology import Topology


@pytest.mark.parametrize("given", [{}, {"rules": ("drop",)}, {"scripts": ("mine.py",)}])
def test_raftmons_own_rules_come_first_and_are_not_the_users(given):
    spec = ClusterSpec(Topology.star(3), **given).with_setup_rules(["far: delay 5ms"])

    assert (spec.rules[0], spec.setup_rules) == ("far: delay 5ms", ("far",))
    assert spec.has_user_rules == bool(given)


@pytest.mark.parametrize("reason", [None, "option", "no monitor", "system"])
def test_nodes_use_their_real_addresses_only_for_a_reason(reason):
    adapter = SimpleNamespace(transparent=reason == "system")

    spec = ClusterSpec.star(3, transparent=reason == "option", monitored=reason != "no monitor", adapter=adapter)

    assert spec.topology.transparent == (reason is not None)


def test_the_specs_can_be_sent_to_another_process():
    specs = ClusterSpec.star(3, spares=1, system="memory"), LoadSpec("set", {"keys": 2}, rate=10.0)

    assert pickle.loads(pickle.dumps(specs)) == specs


def test_a_load_that_no_client_can_send_is_refused():
    with pytest.raises(InputError, match="unknown arrival 'never'"):
        LoadSpec(arrival="never")
    with pytest.raises(InputError, match="node 'n9'"):
        LoadSpec(pin="n1,n9").select_nodes(["n1", "n2"])


@pytest.mark.parametrize("name", ["nodes", "client_hosts", "spares"])
def test_no_cluster_has_more_than_64_hosts_of_a_kind(name):
    ClusterSpec.star(**{"nodes": 3, name: 64}, transparent=True)
    with pytest.raises(InputError, match=f"{name} is 65: .* at most 64"):
        ClusterSpec.star(**{"nodes": 3, name: 65}, transparent=True)


@pytest.mark.parametrize(("name", "limit"), [("clients", 10_000), ("rate", 1_000_000)])
def test_no_load_is_past_the_limits_of_a_run(name, limit):
    LoadSpec(**{name: limit})
    with pytest.raises(InputError, match=f"at most {limit:,}"):
        LoadSpec(**{name: limit + 1})
