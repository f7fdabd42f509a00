"""Reads a JSON list of arguments for ``raftmon explain``, and prints the list of its answers, with null for none.

Any checkout's interpreter can run this file, and imports raftmon only once.
"""

import contextlib
import io
import json
import sys
from typing import Any

from raftmon.driver.cli import main


def explain(arguments: list[str]) -> dict[str, Any] | None:
    """Return the answer, or None if ``explain`` refuses the capture or fails."""
    with contextlib.redirect_stdout(io.StringIO()) as output:
        status = main(["explain", "--json", *arguments])
    return json.loads(output.getvalue()) if status == 0 else None


if __name__ == "__main__":
    json.dump([explain(arguments) for arguments in json.load(sys.stdin)], sys.stdout)
