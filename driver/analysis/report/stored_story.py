"""Takes a run's story from its own ``report.html``, which has it as JSON, in place of building it again.

A report may be old, or another person's. So it counts only if ``derived.json`` has its digest, which is void after any
change to the run or to raftmon.
"""

from __future__ import annotations

import hashlib
from typing import Any

import orjson

from raftmon.driver.storage.private_data import is_private
from raftmon.driver.storage.recording import Recording
from raftmon.setup.util.shell_commands import format_command

_DIGEST = "digest of the report"
_BEFORE_STORY = b'<script type="application/json" id="story">'  # see web/frame.html


def vouch_for_report(recording: Recording) -> dict[str, str]:
    """Return the answer for ``derived.json`` that lets ``recall_inspection`` use the report that was just written."""
    page = b"" if is_private(recording) else _read_report(recording)  # a private run's has only a part of the story
    return {_DIGEST: hashlib.sha256(page).hexdigest()} if page else {}


def recall_inspection(recording: Recording) -> dict[str, Any]:
    """Return ``build_inspection``."""
    from raftmon.driver.analysis.report.inspection import build_inspection

    if recording.has_own_messages and (digest := recording.derived.get(_DIGEST)):
        page = _read_report(recording)
        if hashlib.sha256(page).hexdigest() == digest:
            story: dict[str, Any] = orjson.loads(page.partition(_BEFORE_STORY)[2].partition(b"</script>")[0])
            return story | {"command_run": format_command(recording.folder.path)}  # as this command has named the run
    return build_inspection(recording)


def _read_report(recording: Recording) -> bytes:
    path = recording.folder.path / "report.html"
    try:
        return path.read_bytes() if path.is_file() else b""
    except OSError:
        return b""
