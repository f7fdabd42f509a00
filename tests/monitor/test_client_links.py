"""A rule that names a client host acts on its packets, which pass the monitor as long as the rule is there."""

import pytest

from tests.monitor.live import Live, echo, exchange, retransmitted, until


@pytest.mark.net
def test_a_rule_on_a_clients_link_holds_and_leaves_others_alone(tmp_path):
    with Live(tmp_path, leave_to_kernel=True, wanted_clients=True) as live:
        cut, accepted = live.connect("c1", "n1")
        echo(accepted)
        other, accepted_there = live.connect("c1", "n2")
        echo(accepted_there)
        nobody = live.client.add("drop")  # names no client
        assert exchange(cut, b"before") == b"before"
        live.client.remove(nobody)
        name = live.client.add("c1->n1 drop")
        cut.sendall(b"lost")
        until(lambda: retransmitted(cut) > 0)
        assert live.client.stats()["rules"][name]["hits"] > 0
        assert exchange(other, b"free") == b"free"
        live.client.remove(name)
        assert exchange(cut, b"after") == b"lostafter"
        assert live.finish()["links"]["c1->n2"] == 0
