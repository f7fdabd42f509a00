"""``raftmon …`` as a shell starts it: in a process of its own."""

from __future__ import annotations

import subprocess
from typing import Any

from raftmon.setup.process.python_child import module_command


def command_line(*words: object) -> list[str]:
    """The command line."""
    return module_command("raftmon.driver.cli", *map(str, words))


def raftmon(*words: object, **options: Any) -> subprocess.CompletedProcess[str]:
    """Run it to its end; ``options`` are those of subprocess.run."""
    how = {"capture_output": True, "text": True, "timeout": 300, "check": False}
    return subprocess.run(command_line(*words), **(how | options))
