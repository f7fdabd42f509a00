"""Reads the statements in an answer of ``raftmon explain --json``, and puts their times on the truth's clock."""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, NamedTuple

from tests.bench.diagnosis.generated.truth import Span, Truth

Answer = dict[str, Any]

_NAME = r"\bn\d+\b"
_NAMES = rf"{_NAME}(?:(?:, | and ){_NAME})*"
_LABELLED = re.compile(
    rf"(?P<link>links? (?:between|of|from) (?:{_NAME} (?:to|with) )?)?(?P<names>{_NAMES}) \((?P<label>[^)]*)"
)


@dataclass(frozen=True)
class Claim:
    """A finding. It is about ``members``, or about their links with ``peers``. One of ``causes`` is said to hold."""

    members: tuple[str, ...]
    peers: tuple[str, ...]
    direction: tuple[str, ...] | None
    causes: tuple[str, ...]
    span: Span
    is_ongoing: bool
    stall_s: float
    """The length of the stalls that it states, or else of the whole period."""
    text: str


class Subject(NamedTuple):
    """Who a line blames in the form "n1 (dead)" or "the link between n1 and n2 (slow link)"."""

    members: tuple[str, ...]
    is_link: bool
    label: str = ""


def find_names(text: str) -> tuple[str, ...]:
    """Return the members that a text mentions."""
    return tuple(dict.fromkeys(re.findall(_NAME, text)))


def find_subjects(text: str) -> Iterator[Subject]:
    """Yield who a headline, or the cause of an incident, blames."""
    for match in _LABELLED.finditer(text):
        yield Subject(find_names(f"{match['link']} {match['names']}"), bool(match["link"]), match["label"])


def find_lasting(headline: str) -> tuple[str, ...] | None:
    """Return the members for which a headline says that the trouble lasts: () for all, and None for none."""
    match = re.search(r"lasts to the end(?: for ([^.]*))?", headline)
    return match and find_names(match[1] or "")


def read_span(truth: Truth, answer: Answer, row: dict[str, Any]) -> Span:
    """Return the period of a finding or an incident."""
    offset_s = (answer["zero_ns"] - truth.zero_ns) / 1e9
    return Span(row["start_s"] + offset_s, row["end_s"] + offset_s)


def read_silences(truth: Truth, answer: Answer, fact: dict[str, Any], here: str) -> Iterator[Claim]:
    """Yield the times in which a member is said to be silent, as findings. Closed connections state an exit."""
    for match in re.finditer(r"[Ss]ilent from (-?[\d.]+) s to (?:([\d.]+) s|the end)(: it closed its)?", fact["text"]):
        span = read_span(truth, answer, {"start_s": float(match[1]), "end_s": float(match[2] or match[1])})
        yield Claim(
            members=(fact["member"],),
            peers=() if fact["member"] == here else (here,),
            direction=None,
            causes=("dead",) if match[3] else ("missing",),
            span=span if match[2] else Span(span.start_s, max(span.start_s, truth.captures[here].end_s)),
            is_ongoing=not match[2],
            stall_s=0,
            text=fact["text"],
        )


def read_claims(truth: Truth, answer: Answer) -> Iterator[Claim]:
    """Yield the findings."""
    for row in answer["findings"]:
        members = tuple(row["members"] or [row["member"]])
        causes = (row["cause"], *row["alternatives"])
        span = read_span(truth, answer, row)
        stall = re.search(r"stalls for (\d+) ms", row["reason"])
        yield Claim(
            members=members,
            peers=tuple(dict.fromkeys(peer for peer in row["peers"] if peer not in members)),
            direction=row["link"] and tuple(row["link"]),
            causes=causes,
            span=span,
            stall_s=int(stall[1]) / 1000 if stall else span.end_s - span.start_s,
            is_ongoing=row["ongoing"],
            text=f"[{' or '.join(causes)}] {row['symptom']}",
        )
