"""Check 6: a kill, a pause or a cut that lasts three election timeouts has its finding, also beside a mild rule."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import NamedTuple

from tests.tools.soak_verdicts.checks.base import Mistake
from tests.tools.soak_verdicts.evidence import Act, Evidence, Period
from tests.tools.soak_verdicts.outputs import Outputs
from tests.tools.soak_verdicts.plans import CUTS, Effect

_TIMEOUTS = 3
_SHORTEST_CUT_S = 3.0  # two followers of etcd exchange only a keepalive every 1.7 s
_CUT_BY_RULE = re.compile(r"n\d+<?->n\d+ (drop|reject)")
_CAUSES = {
    "kill": {"dead"},
    "pause": {"paused"},
    "cut": {"unreachable", "one-way-loss", "refused", "reset", "injected-packets"},
}
_HIDING = {
    "kill": Effect.MEMBERS,
    "pause": Effect.MEMBERS | Effect.KILL,
    "cut": Effect.MEMBERS | Effect.KILL | Effect.PAUSE | Effect.DROP | Effect.REJECT | Effect.NARROW,
}
"""What else may silence the same member, so that its finding stands for both. Delays and message rules never may."""


class _Due(NamedTuple):
    """A finding that must name one of ``nodes``."""

    what: str
    nodes: frozenset[str]


def check_silence(evidence: Evidence, outputs: Outputs) -> Iterator[Mistake]:
    for act in evidence.acts:
        period = _find_certain_period(evidence, act)
        if period.length_s < _TIMEOUTS * evidence.plan.election_s:
            continue
        others = [each for each in evidence.acts if each is not act and each.period.overlaps(period)]
        for due in _list_due(evidence, act, period):
            is_hidden = any(each.effect & _HIDING[due.what] and each.reaches(*due.nodes) for each in others)
            found = _list_causes(evidence, outputs, due, period) - {"injected"}
            if not (found if is_hidden else found & _CAUSES[due.what]):
                yield Mistake(f"a long {due.what} has no finding", f"{act.name}: {sorted(due.nodes)}, {period}")


def _find_certain_period(evidence: Evidence, act: Act) -> Period:
    """Return when an act was in force while the clients worked."""
    in_force_s = act.period.start_s + act.injection_s
    return Period(max(in_force_s, 0), min(act.period.stop_s, evidence.plan.duration_s))


def _list_due(evidence: Evidence, act: Act, period: Period) -> Iterator[_Due]:
    if act.effect in (Effect.KILL, Effect.PAUSE):
        for node in sorted(act.nodes):
            yield _Due("kill" if act.effect is Effect.KILL else "pause", frozenset([node]))
    elif act.nodes and period.length_s >= _SHORTEST_CUT_S and _is_cut(evidence, act):
        yield _Due("cut", act.nodes)


def _is_cut(evidence: Evidence, act: Act) -> bool:
    """Whether an act stops a link that is in use. Only in etcd do any two members talk to each other."""
    is_etcd = evidence.plan.server.startswith("etcd")
    if act.is_rule:
        return is_etcd and any(
            rule.name == act.name and _CUT_BY_RULE.fullmatch(rule.text) for rule in evidence.plan.rules
        )
    return act.name in CUTS or (is_etcd and act.name == "cut")


def _list_causes(evidence: Evidence, outputs: Outputs, due: _Due, period: Period) -> set[str]:
    return {
        finding["cause"]
        for finding in outputs.findings
        if not due.nodes.isdisjoint(finding["members"])
        and evidence.convert(finding["start_ns"], finding["end_ns"]).overlaps(period)
    }
