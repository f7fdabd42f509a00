"""The rewritten and forged messages of earlier releases, which did not name their rule.

That rule is guessed here, by the time in which it was in force, and by the links and kinds on which it acted.
"""

from __future__ import annotations

import sqlite3
from functools import partial

from raftmon.driver.histories.operation import NEVER
from raftmon.monitor.raft.database.reading import supply_columns
from raftmon.monitor.stored_counters import Counters, RuleHitsRow, RuleWindowRow

_DELIVERY_NS = 1_000_000_000  # a forged message is dated by its arrival, when its rule may be spent already
_REWRITES = """
    CREATE TEMP VIEW rewrites AS SELECT id AS message, guess_rule(time_ns, source, target, kind) AS rule
    FROM messages WHERE action = 'rewrite'
"""


def guess_altering_rules(connection: sqlite3.Connection, counters: Counters) -> None:
    """Let a connection to a database before format 4 show the table ``rewrites``, and the rules in ``forged``."""
    connection.create_function("guess_rule", 4, partial(_guess_rule, counters), deterministic=True)
    supply_columns(connection, "forged", rule="guess_rule(time_ns, source, target, NULL)")
    connection.execute("DROP TABLE IF EXISTS temp.rewrites")
    connection.execute(_REWRITES)


def _guess_rule(counters: Counters, time_ns: int, source: str, target: str, kind: str | None) -> str | None:
    """Return the rules that may have changed a message, joined by ``+``, which no rule's name contains."""
    names = []
    rules: list[RuleWindowRow | RuleHitsRow] = [*counters.rule_windows, *counters.rule_hits]
    for rule in rules:
        has_changed_data = rule.name in counters.rules and counters.rules[rule.name].changed
        was_in_force = rule.start_ns <= time_ns <= (rule.stop_ns or NEVER) + _DELIVERY_NS
        is_on_link = not rule.hit_links or f"{source}->{target}" in rule.hit_links
        is_on_kind = kind is None or not rule.hit_kinds or kind in rule.hit_kinds
        if has_changed_data and was_in_force and is_on_link and is_on_kind:
            names.append(rule.name)
    return "+".join(dict.fromkeys(names)) or None
