"""Checks, before a run starts, that its monitor supports all its rules."""

from __future__ import annotations

from collections.abc import Iterable

from raftmon.monitor.message_rules.spliced import NOT_RECORDED, message_rules
from raftmon.monitor.message_rules.stage import MessageRules
from raftmon.monitor.message_rules.triggers import parse_trigger, split_waiting
from raftmon.monitor.packets.tls_share import ENCRYPTED
from raftmon.monitor.raft.codecs.base import Codec
from raftmon.monitor.rules.language import ruleset_from_items
from raftmon.monitor.rules.node_signals import NodeSignals
from raftmon.monitor.rules.rule import RuleSet, named_roles, with_roles
from raftmon.setup.errors import InputError
from raftmon.setup.topology import Topology


def check_rules(
    lines: Iterable[str], topology: Topology, codec: Codec | None, *, tls: bool = False, record: bool = True
) -> None:
    """Raise InputError if a line is not a rule, or if this cluster's monitor would reject it.

    Lines can have the form ``when TRIGGER: RULE``. ``codec`` decodes the nodes' protocol; None if there is none.
    ``tls`` is whether the nodes encrypt it, and ``record`` whether the monitor records their packets.
    """
    nodes = topology.node_names()
    clients = [host.name for host in topology.clients]
    names = [*nodes, *clients]
    stage = message_rules(codec, present=bytes, send=lambda _packet: None, clients=clients)
    if tls:
        stage = MessageRules(why_not=ENCRYPTED)
    elif not record:
        stage = MessageRules(why_not=NOT_RECORDED)
    signals = NodeSignals(possible=True, on_act=lambda _act: None)

    immediate = []
    waiting = []
    for line in lines:
        split = split_waiting(line)
        if split is not None:
            trigger, rule_text = split
            stage.arm(parse_trigger(trigger, names), 0)
            waiting.append(rule_text)
        else:
            immediate.append(line)

    # The immediate rules take effect together, and each waiting one by itself.
    for group in (immediate, *([rule] for rule in waiting)):
        rules = ruleset_from_items(group, names)
        if tls and any(named_roles(rule, names) for rule in rules):
            raise InputError(
                f"a rule cannot find the leader or a follower: {ENCRYPTED}; give --leader n1, and name the nodes"
            )

        # Any node can stand in for the leader: what is possible does not depend on the node.
        resolved = [with_roles(rule, nodes[0], nodes[1:2]) if named_roles(rule, names) else rule for rule in rules]
        checked = RuleSet(tuple(resolved), rules.names)
        stage.check(checked)
        signals.check(checked)
