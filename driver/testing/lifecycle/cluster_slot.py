"""The life of a test's cluster: it is started, used by one or more tests, stopped and judged. Its run may be kept."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Sequence
from functools import partial
from typing import NamedTuple, cast

import pytest
from msgspec import structs

from raftmon.driver.analysis.results.rule_outcomes import list_lasting_rules
from raftmon.driver.analysis.verdict.experiment import collect_warnings
from raftmon.driver.analysis.verdict.notes import quote_doubt
from raftmon.driver.checkers.base import TEST_NAME, Valid
from raftmon.driver.run.cluster.disk_space import describe_shortage
from raftmon.driver.run.cluster.restored_keys import clear_workload_keys
from raftmon.driver.run.run import Run
from raftmon.driver.storage.config import RepeatCommand, update_config
from raftmon.driver.storage.crashes import list_crashes
from raftmon.driver.storage.node_data import tidy
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.results import Results
from raftmon.driver.storage.results_writer import save_results
from raftmon.driver.storage.rule_faults import describe_rules
from raftmon.driver.testing.fixtures.cluster_fixture import Activity, TestCluster
from raftmon.driver.testing.fixtures.observed_cluster import ObservedCluster
from raftmon.driver.testing.judging import (
    complete_recording,
    decide_test,
    describe_verdict,
    list_documented,
    observe_end,
)
from raftmon.driver.testing.lifecycle.relay import announce_run, announce_wait
from raftmon.driver.testing.lifecycle.repeat_command import format_options, format_selection
from raftmon.driver.testing.lifecycle.start import create_run
from raftmon.driver.testing.options import INVOCATION, cluster_options
from raftmon.driver.testing.outcomes import HARMLESS, UNDECIDED, BadVerdict, Ending, note
from raftmon.driver.testing.reporting.callers import Place, is_own_file
from raftmon.driver.testing.reporting.kept_runs import keep_for_good, mark_replaceable, seal
from raftmon.driver.testing.reporting.reports import COMMAND, OUTCOME, RUN_FOLDER, SEED, OwnOutcome, gravest
from raftmon.driver.testing.reporting.run_warnings import Notice, RunWarnings, issue_warnings
from raftmon.driver.testing.reporting.script_output import keyword_of, name_test, script_of, topic_of
from raftmon.driver.testing.reporting.stored_outcome import make_test_row, save_outcome
from raftmon.driver.testing.selection import uses_fixture
from raftmon.monitor.control.client import read_counters
from raftmon.monitor.rules.sources import split_window
from raftmon.setup.errors import InputError, RaftmonError
from raftmon.setup.util.shell_commands import format_command


class _Faults(NamedTuple):
    """What a test can leave behind on a shared cluster. ``rules`` has the names of rules and of waiting triggers."""

    running_nodes: set[str]
    rules: set[str]
    cut_count: int
    are_rules_paused: bool


class ClusterSlot:
    """Holds the cluster of ``owner``, which is a test or a module. A module's spent cluster is replaced."""

    def __init__(self, owner: pytest.Item | pytest.Module) -> None:
        self._owner = owner
        self._options = cluster_options(owner)
        self._is_judged = bool(self._options.get("judge", True))
        self._keeps_all = owner.config.getoption("raftmon_keep") == "all"
        self._stack = contextlib.ExitStack()
        self._cluster: TestCluster | None = None
        self._run: Run
        self._inner: ObservedCluster
        self._outcome = OwnOutcome()
        self._deciding_test: pytest.Item | pytest.Module | None = None
        self._last_test = owner
        self._users: list[pytest.Item | pytest.Module] = []  # of the running cluster
        self._option_words: list[str] = []
        self._inherited: _Faults  # what a test on a shared cluster began with

    def acquire(self, test: pytest.Item | pytest.Module) -> TestCluster:
        """Return the running cluster for a test. Raises InputError, RaftmonError or BadVerdict if it does not start."""
        if self._cluster is None:
            self._run = self._create_run(test)
            self._inner = cast(ObservedCluster, self._run.cluster)
            self._option_words = format_options(test.config, self._options)
            self._users = []
            self._inner.announce_wait = partial(announce_wait, test.config)
            self._outcome = OwnOutcome()
            self._deciding_test = None
            if isinstance(test, pytest.Item) and uses_fixture(test, "clients"):
                self._run.expect_clients()
            if invocation := test.config.stash.get(INVOCATION, ""):
                mark_replaceable(self._run.folder, invocation)
        self._users.append(test)
        self._record_command(test, self._list_needed(test))
        test.stash[RUN_FOLDER] = self._run.folder.path
        announce_run(test.config, self._run.folder.path)
        test.stash[SEED] = str(self._options["seed"])
        self._cluster = self._cluster or self._start()
        self._cluster.seed_choices(self._options["seed"])
        self._last_test = test
        self._cluster.thorough = bool(cluster_options(test).get("thorough"))
        self._cluster.is_shipped = is_own_file(str(test.path))
        self._cluster.is_judged = self._is_judged
        if INVOCATION in test.config.stash:  # a script must not blame the server for a backup's users or leases
            clear_workload_keys(self._inner, "register", {})
        if test is not self._owner:
            self._inherited = self._read_faults(self._cluster)
        return self._cluster

    def _read_faults(self, cluster: TestCluster) -> _Faults:
        inner = self._inner
        running_nodes = {node for node in inner.alive() if not inner.stopped(node)}
        rules: set[str] = set()
        are_rules_paused = False
        with contextlib.suppress(RaftmonError, OSError):  # the monitor has died
            if inner.monitor is not None:
                rules.update(rule["name"] for rule in inner.monitor.rules())
                rules.update(trigger["name"] for trigger in inner.monitor.triggers() if trigger["state"] == "waiting")
                are_rules_paused = read_counters(inner.monitor).paused
        return _Faults(running_nodes, rules, cluster.fault_count, are_rules_paused)

    def _undo_faults(self, cluster: TestCluster) -> bool:
        """End the faults and rules of the last test. Return whether the cluster is as that test found it.

        A new cluster would lack the data of earlier tests, which later ones may read.
        """
        inner = self._inner
        with contextlib.suppress(RaftmonError, OSError):
            if cluster.fault_count > self._inherited.cut_count:
                cluster.heal()
            # Removing one rule of a file removes all of them.
            while inner.monitor is not None and (added := self._read_faults(cluster).rules - self._inherited.rules):
                inner.monitor.remove(min(added))
            if (
                inner.monitor is not None
                and read_counters(inner.monitor).paused
                and not self._inherited.are_rules_paused
            ):
                inner.monitor.resume()
            for node in self._inherited.running_nodes.intersection(voter.name for voter in inner.list_voters()):
                if inner.stopped(node):
                    cluster.resume(node)
                elif node not in inner.alive():
                    cluster.start(node)
        return self._read_faults(cluster) == self._inherited

    def _create_run(self, test: pytest.Item | pytest.Module) -> Run:
        """Return a new run. In a script, it is named after the test, or after the module that shares it."""
        if INVOCATION not in test.config.stash:
            return create_run(self._options, self._owner.name)

        script = script_of(test)
        is_alone = test is self._owner or sum(other.path == test.path for other in test.session.items) == 1
        if is_alone and isinstance(test, pytest.Item):
            return create_run(self._options, keyword_of(test), script)
        return create_run(self._options, topic_of(test), script)

    def _list_needed(self, test: pytest.Item | pytest.Module) -> list[pytest.Item | pytest.Module]:
        """Return a test after those whose writes it may need. One that may be attempted again cannot need any."""
        if self._options["attempts"] > 1:
            return [test]
        return self._users[: self._users.index(test) + 1]

    def _record_command(
        self, subject: pytest.Item | pytest.Module, tests: Sequence[pytest.Item | pytest.Module]
    ) -> None:
        """Store the title of the run's ``subject``, and the command that repeats these tests."""
        folder = self._run.folder
        selected = [test for test in tests if isinstance(test, pytest.Item)] or tests  # a fixture acts for the module
        words = [*format_selection(selected), *self._option_words]
        command = RepeatCommand(name_test(subject), tuple(words), str(subject.config.invocation_params.dir))
        update_config(folder, test=command)
        subject.stash[COMMAND] = format_command(*words)

    def _record_decision(self, verdict: Ending) -> None:
        """Let the run stand for the test that did not pass. A verdict concerns all tests, and ends the last one."""
        if self._outcome.ending in HARMLESS:
            if verdict is not Ending.OK or len(self._users) == 1:
                self._deciding_test = self._last_test
            self._record_command(self._deciding_test or self._owner, self._users)
        elif self._deciding_test in self._users:
            self._record_command(self._deciding_test, self._list_needed(self._deciding_test))

    def _start(self) -> TestCluster:
        folder = self._run.folder
        try:
            self._stack.enter_context(self._run)
        except RaftmonError as error:
            if not isinstance(error, InputError) and (shortage := describe_shortage(folder)):
                error.args = (f"{shortage}\n{error}",)
            self._keep_unjudged(str(error))
            if violation := self._inner.first_violation():
                raise BadVerdict(Ending.FAILED, f"invalid: {violation}\nthe cluster did not start: {error}") from error
            raise
        cluster = self._stack.enter_context(contextlib.closing(TestCluster(self._run)))
        given = self._owner.config.option
        files = (str(split_window(os.path.abspath(path))[0]) for path in given.raftmon_rules)
        cluster.activity.warnings.session_rules = {*given.raftmon_rule, *files}
        for rule in self._inner.monitor.rules() if self._inner.monitor else ():
            cluster.activity.warnings.watch_rule(rule["name"], rule, is_initial=True)
        return cluster

    def _keep_unjudged(self, error: str) -> None:
        folder = self._run.folder
        keep_for_good(folder)
        save_results(folder, Results(error=error))
        tidy(folder, valid=False, keep=True)
        folder.hand_over()

    def release(self, test: pytest.Item) -> None:
        """End a test's use of the cluster, and ``close`` it unless it can serve the module's next test."""
        self._note_outcome(test)
        if self._outcome.ending not in (*HARMLESS, *UNDECIDED):
            keep_for_good(self._run.folder)
        if test.stash.get(OUTCOME, OwnOutcome()).ending not in HARMLESS:
            self._note_acting_rules()
        if test is self._owner or self._is_spent(test):
            self.close()
        elif errors := self._warn_of_ended_rules():
            self._outcome = self._outcome.then(OwnOutcome(Ending.NOT_SET_UP, errors))
            raise BadVerdict(Ending.NOT_SET_UP, errors)

    def _warn_of_ended_rules(self) -> str:
        """Issue the warnings of a test whose cluster goes on running. Return those that are errors."""
        assert self._cluster is not None
        warnings = self._cluster.activity.warnings
        with contextlib.suppress(RaftmonError, OSError):  # the monitor has died
            if self._inner.monitor is not None:
                warnings.check_rules(read_counters(self._inner.monitor), self._inner.topology, is_final=False)
        return self._issue_warnings(warnings)

    def _warn_at_end(self, activity: Activity, of_results: Sequence[str] = ()) -> str:
        """Issue the remaining warnings of a cluster that has stopped. Return those that are errors."""
        counters = Recording(self._run.folder).counters
        activity.warnings.check_rules(counters, self._inner.topology, is_final=True)
        for doubt in quote_doubt(self._run.folder):
            activity.warnings.add(Notice(doubt))
        activity.warnings.add_missing([*of_results, *collect_warnings((), counters)])
        return self._issue_warnings(activity.warnings)

    def _issue_warnings(self, warnings: RunWarnings) -> str:
        notices = warnings.take()
        test = self._last_test
        if test.stash.get(OUTCOME, OwnOutcome()).ending is Ending.NOT_APPLICABLE:
            return ""
        path, line, _ = test.reportinfo()
        # A test that ended early may not have come to the step that its fault or rule was meant for.
        requires_acts = self._is_judged and test.stash.get(OUTCOME, OwnOutcome()).ending is Ending.OK
        return "\n".join(issue_warnings(notices, Place(str(path), max(line or 0, 0) + 1), requires_acts=requires_acts))

    def _note_outcome(self, test: pytest.Item) -> None:
        """Keep the first of the gravest outcomes. A module's run is not applicable only if none of its tests is."""
        outcome = test.stash.get(OUTCOME, OwnOutcome())
        is_first = self._deciding_test is None
        if is_first or (outcome.ending is not Ending.NOT_APPLICABLE and self._outcome.then(outcome) is outcome):
            self._outcome = outcome
            self._deciding_test = self._owner if outcome.ending is Ending.OK else test

    def _note_acting_rules(self) -> None:
        """Name the rules from the options that acted during a test that did not pass, as they may be the cause."""
        monitor = self._inner.monitor
        if monitor is None or not (self._options.get("rule") or self._options["rules"]):
            return
        with contextlib.suppress(RaftmonError, OSError):  # the monitor has died
            if acting := list_lasting_rules(read_counters(monitor)):
                rules = [rule for rule in monitor.rules() if rule["name"] in acting]
                note(f"rules that acted and are still in force: {describe_rules(rules)}")

    def _is_spent(self, test: pytest.Item) -> bool:
        assert self._cluster is not None
        # Tests that may be repeated on a new cluster cannot depend on what earlier tests wrote.
        if self._cluster.spent or (self._outcome.ending not in HARMLESS and self._options["attempts"] > 1):
            return True

        # The verdict belongs to the test in which the violation happened, not to the module's last test.
        if self._is_judged and (self._inner.first_violation() or self._inner.crashes()):
            return True

        # A test that has failed could not undo its faults. Any other may leave them on purpose.
        return test.stash.get(OUTCOME, OwnOutcome()).ending not in HARMLESS and not self._undo_faults(self._cluster)

    def close(self) -> None:
        """Stop the cluster if it runs, and judge its run. Raises BadVerdict."""
        cluster = self._cluster
        self._cluster = None
        if cluster is None:
            return

        folder = self._run.folder
        activity = cluster.activity
        test_actions = activity.test_actions
        test_actions.has_failed = self._outcome.ending not in HARMLESS
        if self._owner.config.getoption("raftmon_rule") or self._owner.config.getoption("raftmon_rules"):
            test_actions.given_rules = sorted(self._inner.initial_rules)
        if not (self._is_judged or activity.required_checks or test_actions.has_failed or self._keeps_all):
            self._stack.close()
            if errors := self._warn_at_end(activity):
                self._keep_unjudged(errors)
                raise BadVerdict(Ending.NOT_SET_UP, errors)
            folder.remove()
            folder.hand_over()
            return

        is_complete = self._outcome.ending in (Ending.OK, Ending.KNOWN_BUG) and activity.ending_bug is None
        with self._stack:
            facts = observe_end(cluster, self._inner, must_work=self._is_judged and is_complete)
        results = self._run.verdict(complete_recording(folder, facts, activity))
        for run_note in results.notes:
            if run_note.topic == TEST_NAME:
                note(run_note.text)
        errors = self._warn_at_end(activity, results.warnings)
        results = structs.replace(
            results, warnings=list(dict.fromkeys([*results.warnings, *activity.warnings.sentences]))
        )

        valid, deciding = decide_test(results, activity, is_judged=self._is_judged)
        verdict = Ending.OK
        if valid is Valid.NO:
            verdict = Ending.FAILED
        elif valid is Valid.UNKNOWN:
            verdict = Ending.UNKNOWN
        elif errors:
            self._outcome = self._outcome.then(OwnOutcome(Ending.NOT_SET_UP, errors))

        self._record_decision(verdict)
        self._keep_or_remove(results, gravest([self._outcome.ending, verdict]), activity)
        folder.hand_over()
        if verdict is not Ending.OK:
            raise BadVerdict(verdict, "\n".join(filter(None, [describe_verdict(results, valid, deciding), errors])))
        for sentence in list_documented(results):
            note(sentence)
        if errors:
            raise BadVerdict(Ending.NOT_SET_UP, errors)

    def _keep_or_remove(self, results: Results, ending: Ending, activity: Activity) -> None:
        folder = self._run.folder
        names_log = bool(activity.known_bugs and list_crashes(Recording(folder)))
        if ending in HARMLESS and not (self._keeps_all or names_log):
            folder.remove()
            return

        test = make_test_row(self._deciding_test or self._owner, self._outcome, ending, results.test)
        if crashes := [row for row in results.exits if row.how.is_crash]:
            test.crashed = list(dict.fromkeys(crash.program for crash in crashes))
        if activity.known_bugs:
            test.known_bugs = list(activity.known_bugs.values())
        # A report would take a tenth of each test's CPU time.
        save_outcome(folder, results, test, with_report=ending not in HARMLESS)

        found_nothing = self._keeps_all and ending in (*HARMLESS, *UNDECIDED)
        if not found_nothing:
            keep_for_good(folder)
        tidy(folder, valid=found_nothing, keep=False)
        seal(folder)
