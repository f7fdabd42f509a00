"""A folder in the store that stays only if something has gone wrong in it."""

from __future__ import annotations

import contextlib
import os
import shutil
import sys
import tempfile
import uuid
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from raftmon.driver.storage.results import Results
from raftmon.driver.storage.results_writer import save_results
from raftmon.driver.storage.run_folder import RunFolder


@dataclass(slots=True)
class ScratchRun:
    """The folder in which a cluster runs. ``has_failed`` keeps it."""

    path: Path
    has_failed: bool = False


@contextlib.contextmanager
def open_scratch_run(store: Path) -> Iterator[ScratchRun]:
    """Yield a folder for ``raftmon test adapter``. It stays, and is named, if it has nodes and the block fails."""
    if not os.access(next(filter(os.path.exists, (store, *store.absolute().parents))), os.W_OK):
        store = Path(tempfile.gettempdir(), f"raftmon-store-{uuid.uuid4().hex}")  # the check needs no store
    new_parents = [path for path in (store / "test-adapter", store) if not path.exists()]
    folder = RunFolder.create(store.absolute(), "test-adapter", is_latest=False)
    scratch = ScratchRun(folder.path)
    failure = "the adapter did not keep its contract"
    try:
        yield scratch
    except Exception as error:
        scratch.has_failed = True
        failure = str(error)
        raise
    finally:
        log = next(folder.path.rglob("stdout.log"), None) if scratch.has_failed else None
        if log is not None:
            save_results(folder, Results(error=failure))
            folder.hand_over()
            print(f"the nodes' output is in {log.parents[1]}", file=sys.stderr, flush=True)
        else:
            shutil.rmtree(folder.path, ignore_errors=True)
            for parent in new_parents:
                with contextlib.suppress(OSError):  # another run uses it
                    parent.rmdir()
