"""The alternatives that a finding may name."""

from raftmon.driver.analysis.health.causes import Cause

INDISTINGUISHABLE = frozenset(
    frozenset((cause, other)) for cause in Cause for other in Cause if other in cause.traits.look_alikes
)
"""The pairs of causes that can produce the same packets at one capture point."""
