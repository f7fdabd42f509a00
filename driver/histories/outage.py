"""The record of an outage. ``outages`` finds them, and takes long to import."""

from __future__ import annotations

from dataclasses import dataclass

from raftmon.driver.quantities import format_duration


@dataclass(frozen=True, repr=False)
class Outage:
    """The time from the first call that got no answer to the next answer, in seconds on the run's clock.

    ``node`` is the one that the clients asked, or None for the whole cluster. With ``at_least``, no answer came before
    the clients stopped. In a recording without clients, ``of_clients`` is false, and it is a time without a leader.
    With ``of_writes``, only the writes failed.
    """

    node: str | None
    start_s: float
    end_s: float
    at_least: bool = False
    of_clients: bool = True
    of_writes: bool = False

    @property
    def ms(self) -> float:
        """The length in milliseconds."""
        return round((self.end_s - self.start_s) * 1000, 1)

    def measure_shared_ms(self, start_s: float, end_s: float) -> float:
        """Return how much of it lies in a period."""
        return max(min(self.end_s, end_s) - max(self.start_s, start_s), 0) * 1000

    def describe(self) -> str:
        """Return one line on who was affected, and when. It has no end, which rounding could set against the length."""
        length, when = format_duration(self.ms), f"starting at {self.start_s:z.1f} s"
        if self.at_least:
            end = "until the clients stopped" if self.of_clients else "to the end"
            length, when = f"at least {length}", f"from {self.start_s:z.1f} s {end}"
        return f"{self._describe_lack()} for {length}, {when}"

    def _describe_lack(self) -> str:
        lack = "accepted no write" if self.of_writes else "served no client"
        if not self.of_clients:
            lack = "answered no leader" if self.node else "had no leader with a majority"
        return f"{self.node or 'the whole cluster'} {lack}"

    def __str__(self) -> str:
        return self.describe()

    def __repr__(self) -> str:
        return f"<{type(self).__name__}: {self.describe()}>"
