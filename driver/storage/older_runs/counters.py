"""The ``monitor.json`` of earlier releases."""

from __future__ import annotations

import re

from raftmon.monitor.stored_counters import RuleOwner

_SETUP_RULE = re.compile(r"first-leader(-refused)?|(latency|loss|rate)-\d+")


def guess_rule_owner(name: str) -> RuleOwner:
    """Return the owner of a rule in a ``monitor.json`` that has no ``rule_owners``."""
    if name.startswith(("fault-", "dead-")):
        return RuleOwner.FAULT
    return RuleOwner.SETUP if _SETUP_RULE.fullmatch(name) else RuleOwner.USER
