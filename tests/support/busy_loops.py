"""Loads the machine while something is measured."""

import contextlib
import subprocess
import sys
from collections.abc import Iterator

from raftmon.setup.process.python_child import end_with_parent


@contextlib.contextmanager
def keep_busy(loops: int) -> Iterator[None]:
    """Run so many processes that do nothing but take time."""
    command = [sys.executable, "-S", "-c", "while True: pass"]
    started = [subprocess.Popen(command, preexec_fn=end_with_parent) for _ in range(loops)]
    try:
        yield
    finally:
        for process in started:
            process.kill()
            process.wait()
