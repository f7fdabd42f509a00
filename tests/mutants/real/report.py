"""The complete measurement of a set of real bugs: its file, and its tables in README.md."""

from __future__ import annotations

import dataclasses
import json
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from tests.mutants.real.catalog import BugSet, read_bugs
from tests.mutants.real.measurement import Finding
from tests.mutants.real.outcomes import write_json
from tests.mutants.table import format_table
from tests.mutants.trials import Detection

_DETECTIONS = [detection for detection in Detection if detection is not Detection.NAMED]


@dataclass(frozen=True)
class SetReport:
    """The findings on all bugs of a set at a commit. Of the ``tests``, those in ``not_passed`` failed the control."""

    bug_set: BugSet
    commit: str
    tests: int
    not_passed: Sequence[str]
    findings: Sequence[Finding]

    def save(self, path: Path) -> None:
        """Write the report as JSON."""
        write_json(path, dataclasses.asdict(self))

    @classmethod
    def load(cls, path: Path) -> SetReport:
        """Read what ``save`` wrote."""
        fields = json.loads(path.read_text())
        findings = [Finding(**found | {"detection": Detection(found["detection"])}) for found in fields["findings"]]
        return cls(**fields | {"bug_set": BugSet(fields["bug_set"]), "findings": findings})

    def format_tables(self, *, only_misses: bool = False) -> str:
        """Return the share of bugs that were caught, the totals, and a row per bug or per miss."""
        counts = Counter(finding.detection for finding in self.findings)
        caught, total = counts[Detection.CAUGHT], len(self.findings)
        control = "all tests passed"
        if self.not_passed:
            control = f"{self.tests - len(self.not_passed)} of its {self.tests} tests passed"
        share = (
            f"Of the set `{self.bug_set}`, `raftmon test all` caught {caught} of {total} bugs "
            f"({caught / total:.0%}). With all bugs off, {control}. <!-- commit {self.commit} -->"
        )
        bugs = {bug.name: bug for bug in read_bugs(self.bug_set)}
        rows = []
        for finding in self.findings:
            if only_misses and finding.detection is Detection.CAUGHT:
                continue
            bug = bugs[finding.bug]
            test = f"`{finding.test.partition('::test_')[2]}`" if finding.test else ""
            title = f"[`{bug.name}`]({bug.fix}): {bug.description}"
            rows.append([title, str(finding.reaching_tests), finding.detection, test])

        if not rows:
            return share
        totals = format_table(_DETECTIONS, [[str(counts[detection]) for detection in _DETECTIONS]])
        return "\n\n".join([share, totals, format_table(["bug", "tests that reach it", "result", "by"], rows)])
