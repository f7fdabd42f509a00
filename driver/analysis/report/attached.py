"""Enters the recording of an attached monitor into a store, with its results and its report."""

from __future__ import annotations

import os
import re
import shutil
from pathlib import Path

from raftmon.driver.analysis.report.report import write_report
from raftmon.driver.storage.config import Config, save_config
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.results import Results
from raftmon.driver.storage.results_writer import save_results
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.monitor.config import MONITOR_CONFIG_FILE
from raftmon.monitor.raft.database.location import MESSAGES_FILE
from raftmon.monitor.stored_counters import COUNTERS_FILE
from raftmon.setup.util.atomic_write import write_whole

_CAPTURE = "packets.pcapng"
_FILES = (MONITOR_CONFIG_FILE, COUNTERS_FILE, "events.jsonl", MESSAGES_FILE, _CAPTURE)


def store_recording(recording: RunFolder, results: Results, store: Path) -> RunFolder:
    """Create a run in the store with hard links to the recording's files, and return it. Both get the report.

    The recording's folder belongs to the user: no file in it is replaced, and ``raftmon clean`` never removes it.
    Raises RaftmonError or OSError if a folder cannot be written.
    """
    system = re.sub(r"[^\w-]+", "-", results.settings.system or "cluster")
    run = RunFolder.create(store, f"attached-{system}")
    for name in _FILES:
        if (recording.path / name).exists():
            _link_or_copy(recording.path / name, run.path / name)

    monitor = Recording(recording).monitor_config
    config = Config(
        settings=results.settings,
        nodes={host.name: (host.address, host.presented or host.address) for host in monitor.hosts},
        monotonic_ns=monitor.monotonic_ns,
        wall_ns=monitor.wall_ns,
    )
    save_config(run, config)
    save_results(run, results)

    report = write_report(Recording(run))
    if not os.path.lexists(recording.path / report.name):
        write_whole(recording.path / report.name, report.read_bytes())
    run.hand_over()
    return run


def _link_or_copy(source: Path, target: Path) -> None:
    try:
        os.link(source, target)
    except OSError:
        # The store is on another filesystem. The capture is large, and no page needs it.
        if source.name != _CAPTURE:
            shutil.copyfile(source, target)
