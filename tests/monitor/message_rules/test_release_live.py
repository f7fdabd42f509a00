"""The effect of a Python rule with an option on a real etcd."""

from pathlib import Path

import pytest

from raftmon.testing import Indefinite, eventually

RULES = Path(__file__).with_name("gate_rules.py")


@pytest.mark.cluster(rules=[str(RULES)], rule_option=["value=111"])
def test_a_held_write_takes_effect_when_the_rule_releases_it(cluster):
    leader = cluster.leader()
    client = cluster.client(cluster.others(leader)[0])

    with pytest.raises(Indefinite):
        client.write("held", 111)
    assert client.read("held") is None

    client.write("open", 1)
    eventually(lambda: client.read("held") == 111, "the released proposal is committed")
