"""Names the faults and rules behind a trouble."""

from __future__ import annotations

from collections.abc import Sequence

from raftmon.driver.analysis.findings.visibility.injections import Injection
from raftmon.driver.quantities import enumerated

_MOST_QUOTED_CHARS = 240


def list_injections(injections: Sequence[Injection]) -> list[str]:
    """Return each injection's text once, in their order.

    Rules that would fill more than a few lines, as those of a directed test do, are only named, in the place of the
    first. The timeline has their texts.
    """
    name_by_text = {each.text: each.rule for each in injections if each.rule}
    if sum(map(len, name_by_text)) <= _MOST_QUOTED_CHARS:
        return list(dict.fromkeys(each.text for each in injections))

    names = list(dict.fromkeys(name_by_text.values()))
    noun = "rule" if len(names) == 1 else "rules"
    all_rules = f"{noun} {enumerated(names)}"
    return list(dict.fromkeys(all_rules if each.rule else each.text for each in injections))
