"""The phases of a run and their time limits, and the format of progress messages."""

from __future__ import annotations

from raftmon.driver.storage.client_counts import FleetStats

WORKING = "working"
STOPPING = "taking the cluster down"
STOPPING_AND_DECODING = f"{STOPPING}, and decoding the remaining messages"
PHASES = {
    "starting the cluster": "at most 60 s plus --start-timeout",
    "connecting clients": "at most 20 s until there is a leader, and 25 s for the clients",
    "healing": "at most 60 s for the faults, then the operations' timeout",
    "stopping clients": "at most the operations' timeout",
    # 20 s for a leader, 15 s after rules were lifted, 15 s for the reads and 10 s for the stores
    "final reads": "at most 60 s, plus --start-timeout for late nodes",
    STOPPING_AND_DECODING: "at most 90 s, plus the time to decode a long run",
    STOPPING: "at most 90 s, plus the time to save a long run's records",
    "judging": "at most 60 s for each checker and 200,000 operations",
    "writing the report": "the verdict is in results.json already",
}
"""How long each phase of a run may take beside the work itself, in words; past that it is given up."""


class Progress:
    """Gets what a user may want to see of a run. This class shows nothing, and ``RunScreen`` shows all."""

    def phase(self, text: str) -> None:
        """Show that a phase begins."""

    def event(self, text: str) -> None:
        """Show a sentence."""

    def began(self, begin_ns: int) -> None:
        """Count seconds from this time (CLOCK_MONOTONIC)."""

    def work(self, done_s: float, whole_s: float, stats: FleetStats) -> None:
        """Show how far the clients are."""


def progress_line(what: str, elapsed_s: float, share: float | None, limit_s: float | None) -> str:
    """Return a progress message. ``share`` is the completed part, and ``limit_s`` the time limit."""
    if share:
        return f"{what}: {share:.0%}, about {elapsed_s * (1 - share) / share:.0f} s left"
    bound = "" if limit_s is None else f" of at most {limit_s:g} s"
    return f"{what}: {elapsed_s:.0f} s{bound}"
