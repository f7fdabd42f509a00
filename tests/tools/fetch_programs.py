"""Fetches the programs of the extended tests into the cache, if the system has none. Needs no root."""

import os
import sys

from raftmon.setup.errors import RaftmonError
from tests.tools import browsers, postgresql


def main() -> int:
    """Return 1 if CI lacks a program. Elsewhere, the tests that need it are skipped."""
    is_required = os.environ.get("CI") == "true"
    for subject, program, find, fetch in (
        ("Patroni", "PostgreSQL", postgresql.find_environment, postgresql.fetch),
        ("the pages", "Chromium", browsers.browser, browsers.fetch_browser),
    ):
        try:
            if find() is None:
                fetch()
        except (RaftmonError, OSError) as error:
            if is_required:
                print(f"the tests of {subject} need {program}: {error}", file=sys.stderr)
                return 1
            print(f"the tests of {subject} will be skipped: {error}", file=sys.stderr)
    return 0


if __name__ == "__main__":
    sys.exit(main())
