"""Tells the usual response to a kind of request from those of requests that failed for a moment.

A failure need not look like one, and a write that reports it may still be stored. So a single response proves nothing.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Hashable, Sequence
from typing import Protocol, TypeVar

_USUAL_SHARE = 2 / 3
_MIN_OF_ONE_NODE = 4


class Sample(Protocol):
    """A response of a node."""

    node: str


_Sample = TypeVar("_Sample", bound=Sample)


def select_usual(samples: Sequence[_Sample], read_trait: Callable[[_Sample], Hashable]) -> list[_Sample]:
    """Return the samples with a trait that most of them have, or that one node has every time, as a proxy may."""
    traits = [read_trait(sample) for sample in samples]
    usual = {trait for trait, count in Counter(traits).items() if count >= _USUAL_SHARE * len(samples)}

    by_node = defaultdict(list)
    for sample, trait in zip(samples, traits, strict=True):
        by_node[sample.node].append(trait)
    usual.update(own[0] for own in by_node.values() if len(own) >= _MIN_OF_ONE_NODE and len(set(own)) == 1)
    return [sample for sample, trait in zip(samples, traits, strict=True) if trait in usual]
