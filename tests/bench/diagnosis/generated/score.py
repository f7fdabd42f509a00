"""Score ``explain`` on recorded runs: ``python -m tests.bench.diagnosis.generated.score FOLDER [PATTERN]``."""

from __future__ import annotations

import argparse
import json
import statistics
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator, Sequence
from fnmatch import fnmatch
from pathlib import Path
from typing import NamedTuple

from tests.bench.diagnosis.generated.claims import Answer
from tests.bench.diagnosis.generated.judge import Fault, Mistake, count_causes, count_explained, judge, select_excused
from tests.bench.diagnosis.generated.sight import Sight
from tests.bench.diagnosis.generated.truth import FILE, Kind, load_truth

MIN_TRUE_SHARE = 0.95
MAX_MEDIAN_CAUSES = 2
MAX_OMITTING_SHARE = 0.05
_EXPLAINER = Path(__file__).with_name("explain_all.py")


class Case(NamedTuple):
    """One capture. Its name is like ``1007/n2``."""

    name: str
    capture: Path
    sight: Sight

    def list_arguments(self) -> list[str]:
        """Return the arguments of ``explain``."""
        return [str(self.capture), *(f"--node={name}={host}" for name, host in self.sight.truth.addresses.items())]


def list_cases(corpus: Path) -> Iterator[Case]:
    """Yield the captures of a folder of runs, in the order of their seeds."""
    for folder in sorted((file.parent for file in corpus.glob(f"*/{FILE}")), key=lambda path: int(path.name)):
        truth = load_truth(folder)
        for member in truth.captures:
            yield Case(f"{folder.name}/{member}", next(folder.glob(f"{member}.pcap*")), Sight(truth, member))


def explain_all(cases: Sequence[Case], python: str = sys.executable) -> list[Answer | None]:
    """Return the answers of the raftmon that an interpreter has."""
    requests = json.dumps([case.list_arguments() for case in cases])
    output = subprocess.run([python, "-P", _EXPLAINER], input=requests, stdout=subprocess.PIPE, text=True, check=True)
    return json.loads(output.stdout)


def _print_case(case: Case, answer: Answer | None, mistakes: Sequence[Mistake]) -> None:
    truth, zero_s = case.sight.truth, case.sight.span.start_s
    print(f"{case.name} of {truth.plan}")
    periods: dict[str, list[str]] = {}
    for trouble in (each for each in truth.troubles if each.kind is not Kind.IN_TRANSIT):
        start_s, end_s = (min(max(time_s, zero_s), case.sight.span.end_s) - zero_s for time_s in trouble.span)
        periods.setdefault(f"{start_s:.1f} s to {end_s:.1f} s {trouble.kind}", []).append("->".join(trouble.ends))
    for period, subjects in periods.items():
        print(f"    truth: {period}: {' '.join(subjects)}")
    print(f"    says: {answer['headline'] if answer else 'nothing: it refuses the capture, or fails'}")
    for finding in answer["findings"] if answer else ():
        print(f"      [{' or '.join([finding['cause'], *finding['alternatives']])}] {finding['symptom']}")
    for mistake in mistakes:
        print(f"  ! {mistake.fault}: {mistake.text}")


def _print_scores(cases: Sequence[Case], answers: Sequence[Answer | None], found: Sequence[list[Mistake]]) -> bool:
    """Return whether the aims are met."""
    faults = [{mistake.fault for mistake in mistakes} for mistakes in found]
    wrong = sum(bool(each - {Fault.OMISSION, Fault.CAUSE}) for each in faults)
    omitting = sum(Fault.OMISSION in each for each in faults)
    print(f"{len(cases)} captures of {len({case.capture.parent for case in cases})} runs")
    print(f"{wrong:4} have a false observation or headline ({wrong / len(cases):.1%})")
    for fault, count in Counter(
        fault for each in faults for fault in each - {Fault.OMISSION, Fault.CAUSE}
    ).most_common():
        print(f"{count:9} {fault}")
    print(f"{omitting:4} have an omission ({omitting / len(cases):.1%})")
    print(f"{answers.count(None):4} got no answer")
    pairs = list(zip((case.sight for case in cases), answers, strict=True))
    print(f"{sum(bool(select_excused(*pair)) for pair in pairs):4} name a member that the busy machine slowed down")
    absences = sum(len(list(case.sight.list_absences())) for case in cases)
    explained = sum(count_explained(*pair) for pair in pairs)
    print(f"{explained} of {absences} dead or cut-off members have a true cause")
    lists = [each for pair in pairs for each in count_causes(*pair)]
    true = sum(is_true for _, is_true in lists)
    median = statistics.median([length for length, _ in lists] or [0])
    print(f"{true} of {len(lists)} findings list the true cause, among {median:g} at the median")
    are_causes_right = true >= MIN_TRUE_SHARE * len(lists) and median <= MAX_MEDIAN_CAUSES
    return not wrong and are_causes_right and omitting <= MAX_OMITTING_SHARE * len(cases)


def main() -> int:
    """Print the mistakes and the scores. Return 1 if an aim is missed."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", type=Path)
    parser.add_argument("pattern", nargs="?", default="*", help="of the captures' names, such as '1007/*'")
    parser.add_argument("--first", type=int, metavar="N", help="score only that many captures")
    parser.add_argument("--python", default=sys.executable, help="of the checkout whose explain is scored")
    parser.add_argument("--answers", type=Path, metavar="FILE", help="keeps the answers, and has them the next time")
    parser.add_argument("-v", "--verbose", action="store_true", help="also print the captures without a mistake")
    arguments = parser.parse_args()

    cases = [case for case in list_cases(arguments.folder) if fnmatch(case.name, arguments.pattern)][: arguments.first]
    if not cases:
        parser.error(f"{arguments.folder} has no such capture: record it with tests.bench.diagnosis.generated.record")
    known = json.loads(arguments.answers.read_bytes()) if arguments.answers and arguments.answers.exists() else {}
    if new := [case for case in cases if case.name not in known]:
        known.update(zip((case.name for case in new), explain_all(new, arguments.python), strict=True))
    if arguments.answers:
        arguments.answers.write_text(json.dumps(known))

    answers = [known[case.name] for case in cases]
    found = [judge(case.sight, answer) for case, answer in zip(cases, answers, strict=True)]
    for case, answer, mistakes in zip(cases, answers, found, strict=True):
        if mistakes or not answer or arguments.verbose:
            _print_case(case, answer, mistakes)
    return int(not _print_scores(cases, answers, found))


if __name__ == "__main__":
    sys.exit(main())
