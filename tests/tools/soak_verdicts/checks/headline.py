"""Check 3: no output begins with "no problem found" if the whole cluster served nobody for an election timeout."""

from __future__ import annotations

from collections.abc import Iterator

from tests.tools.soak_verdicts.checks.base import Mistake
from tests.tools.soak_verdicts.evidence import Evidence
from tests.tools.soak_verdicts.outputs import Outputs
from tests.tools.soak_verdicts.plans import Effect

_ALL_CLEAR = ("no problem found", "nothing to explain")


def check_headline(evidence: Evidence, outputs: Outputs) -> Iterator[Mistake]:
    headline = outputs.diagnosis.get("headline", "")
    is_injected = any(each["causes"] for each in outputs.results["incidents"] if each["node"] is None)
    if len(outputs.results["outages"]) == 1 and is_injected and "raftmon injected" not in headline:
        yield Mistake("the headline does not name the fault behind the outage", headline)

    evidence = evidence.select_node(None)
    client_faults = [act.period for act in evidence.acts if act.effect & Effect.CLIENTS]
    outages = [
        silence
        for silence in evidence.list_silences()
        if evidence.measure_wait_s(silence) >= evidence.plan.election_s
        and not any(silence.overlaps(period) for period in client_faults)
    ]
    if not outages:
        return

    texts = outputs.list_texts()
    texts["the report's findings"] = outputs.report.partition("\nFindings\n")[2]
    texts["explain --findings"] = headline
    for name, text in texts.items():
        if text.lstrip().lower().startswith(_ALL_CLEAR):
            yield Mistake(f"{name} begins with an all-clear above an outage", f"nobody was served from {outages[0]}")
