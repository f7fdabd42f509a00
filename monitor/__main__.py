"""The monitor process: ``python -m raftmon.monitor CONFIG.json [DESCRIPTOR [PIPE]]``.

It is ready when its control socket responds. It ends on ``stop``, SIGTERM, SIGINT or SIGHUP: it sends all held packets,
the recorder completes its files, and ``monitor.json`` is written. DESCRIPTOR is the shared memory of the run's
heartbeats, if other processes watch this one. PIPE is the descriptor for the lines about rules that a user sees.
"""

from __future__ import annotations

import faulthandler
import os
import signal
import sys
from collections.abc import Sequence
from importlib import import_module
from pathlib import Path

from raftmon.monitor.config import MonitorConfig
from raftmon.monitor.fidelity import Heartbeats
from raftmon.monitor.recorder.process import RecorderProcess
from raftmon.setup.errors import EXIT_INTERNAL, InputError, RaftmonError
from raftmon.setup.plugins.registry import is_file
from raftmon.setup.process.forking import preload
from raftmon.setup.process.limits import lasting_imports
from raftmon.setup.process.user_threads import abandon_threads_at_exit
from raftmon.setup.util.optional_imports import hide_module


def main(argv: Sequence[str]) -> int:
    """Run a monitor, and return its exit status."""
    faulthandler.enable()  # a crash in C, of a user's rule for one, leaves its place in monitor.log
    if len(argv) not in (1, 2, 3):
        print("usage: python -m raftmon.monitor CONFIG.json [DESCRIPTOR [PIPE]]", file=sys.stderr)
        return InputError.exit_status
    try:
        text = Path(argv[0]).read_bytes()
    except OSError as error:
        print(f"raftmon monitor: cannot read {argv[0]}: {error.strerror}", file=sys.stderr)
        return InputError.exit_status
    recorder: RecorderProcess | None = None
    try:
        config = MonitorConfig.from_json(text, argv[0])
        beats = Heartbeats(int(argv[1])) if len(argv) > 1 else Heartbeats.new()
        if config.record:
            if not any(map(is_file, config.codecs)):  # a user's codec gets a new interpreter
                preload("raftmon.monitor.recorder")  # the monitor needs most of its modules too
            recorder = RecorderProcess(Path(argv[0]), config.record_backlog_bytes, beats)
        with lasting_imports():
            from raftmon.monitor.process import Monitor

            with hide_module("rich"):  # structlog needs it only for a terminal, and it doubles the import's time
                import_module("structlog")

        shown = None
        if len(argv) > 2:
            shown = os.fdopen(int(argv[2]), "w", encoding="utf-8", errors="backslashreplace", closefd=False)
            os.set_inheritable(shown.fileno(), False)
        process = Monitor(config, Path(argv[0]), recorder, beats, shown)
        recorder = None  # it is the process's now
        for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
            signal.signal(number, lambda *_: process.stop())
        process.run()
    except RaftmonError as error:
        print(f"raftmon monitor: {error}", file=sys.stderr)
        return error.exit_status
    except OSError as error:
        print(f"raftmon monitor: {error}", file=sys.stderr)
        return EXIT_INTERNAL
    finally:
        if recorder is not None:
            recorder.abandon()
    return 0


if __name__ == "__main__":
    abandon_threads_at_exit()
    raise SystemExit(main(sys.argv[1:]))
