"""Checks and judges folders that a test has made or changed."""

import sqlite3

import msgspec
from msgspec import structs

from raftmon.driver.analysis.verdict.checks import Kind, run_checks
from raftmon.driver.analysis.verdict.judge import judge
from raftmon.driver.storage.config import Config
from raftmon.driver.storage.recording import Recording


def judge_anew(folder, facts):
    """Return the results of a run that has just ended with these facts, whatever results its folder has."""
    recording = Recording(folder)
    recording.facts = structs.replace(facts, settled_checks=[])
    recording.results_content = {}
    return judge(recording)


def check_messages(folder, history, workload, *, live=False):
    """Return the results on the messages in a folder, as if a run with this history and workload had recorded them."""
    recording = Recording(folder)
    recording.history = history
    recording.is_live = live
    options = recording.settings.workload_options
    settings = type(recording.settings)(system="etcd", workload=workload, workload_options=options)
    recording.config = structs.replace(recording.config, settings=settings)
    return run_checks(recording, (), only=[Kind.MESSAGES]).results


def check_applications(recording):
    """Return the results on the user's programs."""
    return run_checks(recording, (), only=[Kind.APPLICATION]).results


def make_recording(facts, config=None, **parts):
    """Return a recording without a folder. ``config`` is the content of config.json, ``parts`` are properties."""
    recording = Recording()
    recording.facts = facts
    recording.config = msgspec.convert(config or {}, Config)
    vars(recording).update(parts)
    return recording


def make_messages(*, has_appends=False, removed_ns=None):
    """Return a database with only what the checks of the nodes ask: entries that were sent, and a member's removal."""
    database = sqlite3.connect(":memory:")
    database.execute("CREATE TABLE messages (id, time_ns, kind, entries, action)")
    database.execute("CREATE TABLE entries (message, detail)")
    if has_appends or removed_ns is not None:
        database.execute("INSERT INTO messages VALUES (1, ?, 'MsgApp', 1, NULL)", (removed_ns,))
    if removed_ns is not None:
        database.execute("INSERT INTO entries VALUES (1, 'remove_node')")
    return database
