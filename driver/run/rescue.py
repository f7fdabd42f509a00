"""Saves what is known of a run of ``raftmon run`` that fails, is aborted, or never gets a cluster."""

from __future__ import annotations

import contextlib
import time

from raftmon.driver.run.cluster.disk_space import describe_shortage
from raftmon.driver.run.interruption import find_terminal, tell
from raftmon.driver.run.plan import RunPlan
from raftmon.driver.run.run import Run
from raftmon.driver.storage.config import StoredSettings
from raftmon.driver.storage.node_data import tidy
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.results import Results, RunFacts
from raftmon.driver.storage.results_writer import save_results
from raftmon.driver.storage.run_folder import FACTS, RESULTS, RunFolder
from raftmon.setup.errors import InputError, NotFormed, RaftmonError, is_full
from raftmon.setup.plugins.user_code import UserCodeFailed, place_in_user_code, with_place
from raftmon.setup.redaction import format_traceback, redact
from raftmon.setup.util import events
from raftmon.setup.util.eventlog import open_event_log
from raftmon.setup.util.shell_commands import format_command


class Rescue:
    """Saves what is known of a run that does not reach its verdict. ``run`` is None until it has been created."""

    def __init__(self, folder: RunFolder, *, has_own_drive: bool) -> None:
        self.run: Run | None = None
        self._folder = folder
        self._has_own_drive = has_own_drive

    def save_unformed(self, error: NotFormed, plan: RunPlan) -> Results:
        """Save and return the results of a run whose cluster never formed."""
        self._folder.withdraw()
        settings = StoredSettings(**plan.config.to_json())
        results = Results(**self._get_facts().list_facts(), settings=settings, error=str(error))
        save_results(self._folder, results)
        self._folder.hand_over()
        return results

    def give_up(self, error: BaseException) -> None:
        """Save what is known of a failed run, or remove a run that was refused as impossible.

        Raises the exception that replaces ``error``, if there is one.
        """
        folder = self._folder
        folder.withdraw()
        facts = self._get_facts()
        facts.interrupted |= isinstance(error, KeyboardInterrupt)
        was_refused = isinstance(error, InputError) and not self._has_own_drive and facts.began_ns is None
        if was_refused:
            folder.remove_unless_named(error)
            folder.hand_over()  # under sudo, the store's link "latest" may be new, and belong to root
            return

        failure = events.RunFailed(error=redact(f"{type(error).__name__}: {error}"), trace=format_traceback())
        open_event_log(folder.events, "driver").record(failure)
        is_own_failure = (
            isinstance(error, RaftmonError | MemoryError) or not isinstance(error, Exception) or is_full(error)
        )
        is_in_user_code = not is_own_failure and place_in_user_code(error) is not None
        reason = with_place(error) if is_in_user_code else _describe_error(error, folder)
        save_results(folder, Results(**facts.list_facts(), error=reason))
        tidy(folder, valid=False, keep=True, hurry=facts.interrupted)
        folder.hand_over()

        message = f"{reason}\n{self._describe_remains()}"
        if is_in_user_code:
            raise UserCodeFailed(message) from error
        if is_full(error) or (isinstance(error, InputError | MemoryError) and folder.awaits_verdict):
            raise RaftmonError(message) from error  # no argument was wrong if the run's own files cannot be judged
        if isinstance(error, RaftmonError):
            raise type(error)(message) from error
        error.add_note(self._describe_remains())

    def leave_at_once(self, why: str) -> None:
        """Save what is known just before the process ends. This runs in a signal handler, so it must take no lock."""
        folder = self._folder
        facts = self._get_facts()
        facts.interrupted = True
        is_unsaved = not any((folder.path / name).exists() for name in (FACTS, RESULTS))
        if is_unsaved and self.run is not None and facts.began_ns is not None:
            facts.ended_ns = facts.ended_ns or time.monotonic_ns()
            with contextlib.suppress(OSError):
                self.run.save_facts()
        reason = f"interrupted, and aborted ({why})"
        save_results(folder, Results(**facts.list_facts(), error=reason))
        folder.withdraw()
        folder.hand_over()
        tell(f"raftmon: {reason}; {self._describe_remains()}", find_terminal() or 2)

    def _describe_remains(self) -> str:
        """Say where the run is, and how to get its verdict if that is possible."""
        text = f"what was recorded is in {self._folder.path}"
        if self._folder.awaits_verdict:
            return f"{text}\nto judge it: {format_command('raftmon', 'check', self._folder.path)}"
        if (results := Recording(self._folder).results).checkers:
            return f"{text}\nits verdict was saved: {results.valid}"
        return text

    def _get_facts(self) -> RunFacts:
        return RunFacts() if self.run is None else self.run.facts


def _describe_error(error: BaseException, folder: RunFolder) -> str:
    """Return the message for an error, with the free disk space if that may be the reason."""
    free_mb = folder.free_bytes / 1e6
    text = redact(str(error)) or type(error).__name__
    shortage = describe_shortage(folder)
    has_room = not shortage
    if is_full(error) and has_room:  # another disk, such as that of standard output, or a limit of this user
        left = f"{free_mb:,.0f} MB are free in {folder.path}"
        return f"what the run writes finds no room ({error}), and it ended there; {left}"

    is_own_failure = isinstance(error, RaftmonError) and not isinstance(error, InputError)
    if is_full(error):
        text = f"the disk is full ({error}), and the run ended there"
    elif has_room or not is_own_failure:
        return text
    return f"{text}\n{shortage}"
