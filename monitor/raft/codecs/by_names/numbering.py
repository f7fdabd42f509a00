"""Learns how a server numbers its log entries, and converts its indexes to the paper's, which begin at 1."""

from __future__ import annotations

_EMPTY_ENDS = (-1, 0, 1)  # the last is that of a log that begins at 1 with a dummy entry


class Numbering:
    """``first_index`` is the server's index of its first entry, or None until an append has shown it."""

    def __init__(self, first_index: int | None) -> None:
        self.first_index = first_index
        self._empty_vote: int | None = None
        self._commits_from_minus_one = False

    def learn_append(self, previous: int, previous_term: int, commit: int, *, has_entries: bool) -> None:
        """Learn the first log index from the first append with entries. ``previous`` is the index before them.

        Heartbeats do not show the first index, because some leave their fields at zero.
        """
        self._commits_from_minus_one |= commit < 0
        if self.first_index is None and has_entries:
            follows_nothing = previous < 0 or previous_term <= 0
            self.first_index = previous + 1 if follows_nothing and previous in _EMPTY_ENDS else 1

    def learn_empty_vote(self, last_index: int) -> None:
        """Learn the last index that a candidate with an empty log states."""
        if self._empty_vote is None:
            self._empty_vote = last_index

    @property
    def votes_differ(self) -> bool:
        """Whether candidates describe an empty log otherwise than leaders do. They may then state a length."""
        if self._empty_vote is None or self.first_index is None:
            return False
        return self._empty_vote > self.first_index - 1

    def convert(self, index: int) -> int:
        """Return the paper's index for one of the server. Before the first entry was sent, that is 0."""
        return 0 if self.first_index is None else max(0, index + 1 - self.first_index)

    def convert_length(self, length: int) -> int:
        """Return the paper's last index of a log of this length."""
        return max(0, length - (self._empty_vote or 0))

    def convert_commit(self, commit: int) -> int:
        """Return the paper's commit index. If 0 means both nothing and the first entry, this is the lower reading."""
        if self.first_index == 0 and not self._commits_from_minus_one:
            return max(0, commit)
        return self.convert(commit)
