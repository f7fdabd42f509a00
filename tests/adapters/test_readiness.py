"""What an adapter's ``ready`` raises while a node starts is a no, and is told if it stays so."""

import threading
from types import SimpleNamespace

import pytest

from raftmon.adapters.polling import ask_until
from raftmon.adapters.readiness import Readiness
from raftmon.setup.topology import Topology

TOPOLOGY = Topology.star(1)
NODE = TOPOLOGY.nodes[0]


class Adapter:
    def __init__(self, *answers):
        self.answers = list(answers)

    def ready(self, node, topology, timeout_s):
        assert topology is TOPOLOGY
        answer = self.answers.pop(0)
        if isinstance(answer, Exception):
            raise answer
        return answer


def test_a_node_that_cannot_answer_yet_is_asked_again():
    readiness = Readiness(Adapter(ConnectionRefusedError("no"), KeyError("role"), True), TOPOLOGY)
    assert not readiness.ask(NODE, 1.0)
    assert not readiness.ask(NODE, 1.0)
    assert f"ready raised KeyError: 'role' ({__file__}, line " in readiness.advice(NODE)
    assert readiness.ask(NODE, 1.0)
    assert "raised" not in readiness.advice(NODE)
    assert "--start-timeout" in readiness.advice(NODE)


def test_a_mistake_that_more_time_does_not_mend_is_told_at_once():
    with pytest.raises(NameError):
        Readiness(Adapter(NameError("prot")), TOPOLOGY).ask(NODE, 1.0)


def test_an_adapter_that_never_answers_is_given_up_and_told():
    ended = threading.Event()
    adapter = SimpleNamespace(ready=lambda *_: ended.wait())
    readiness = Readiness(adapter, TOPOLOGY)
    assert not readiness.ask(NODE, 1.0, 0.05)
    assert "(ready does not return: give its client a time-out, timeout_s)" in readiness.advice(NODE)
    ended.set()
    assert readiness.ask(NODE, 1.0, 60.0)


def test_what_ask_until_was_told_last_is_in_the_advice():
    def ready(_node, _topology, timeout_s):
        return ask_until(lambda left_s: {}["leader"], timeout_s, 0.001)

    readiness = Readiness(SimpleNamespace(ready=ready), TOPOLOGY)
    assert not readiness.ask(NODE, 0.01)
    assert "ready raised KeyError: 'leader'" in readiness.advice(NODE)
    assert readiness.advice(NODE, "no packet passed").endswith(": no packet passed")
