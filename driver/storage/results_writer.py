"""Writes ``results.json`` and ``facts.json``.

The results of a run are written when it has been judged, when it fails, and again when its test ends later. The
obvious way is that each of these places dumps its record into the file. That loses data in three ways: a failure that a
signal handler reports replaces the verdict of another thread, a full disk leaves half a file, and writing a record
again drops the fields that another release added. So ``save_results`` is the only writer.
"""

from __future__ import annotations

import contextlib
from typing import Any

import msgspec

from raftmon.driver.storage.client_counts import FleetStats
from raftmon.driver.storage.config import StoredSettings
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.results import STORED_FACTS, Results, RunFacts
from raftmon.driver.storage.run_folder import FACTS, FACTS_FORMAT, RESULTS, RunFolder

_ONLY_IF_SET = ("error", "test", "scenario", "experiment")


def save_results(folder: RunFolder, results: Results) -> None:
    """Write a run's ``results.json``, completely or not at all.

    The results of a run that failed before any check never replace other results. They never raise either, because the
    caller has the run's own error to report. For all others, this raises OSError if the file cannot be written.
    """
    content = format_results(results)
    if results.error is not None and not results.checkers:
        with contextlib.suppress(OSError):
            folder.save(RESULTS, content, may_replace=False)
    else:
        earlier = Recording(folder)
        if earlier.has_results:
            content = _keep_unknown_fields(earlier.results_content, format_results(earlier.results), content)
        folder.save(RESULTS, content)
    with contextlib.suppress(OSError):
        folder.release_reserve()


def save_facts(folder: RunFolder, facts: RunFacts) -> None:
    """Write ``facts.json``, by which ``raftmon check`` can judge the run whatever happens from now on."""
    folder.save(FACTS, {"format": FACTS_FORMAT, **_format_facts(facts)})


def format_results(results: Results) -> dict[str, Any]:
    """Return the content of ``results.json`` as plain values, with the fields that follow from the others."""
    content = {"valid": results.valid.value, "sentences": results.sentences, **_format_facts(results)}
    if results.settings == StoredSettings():
        content["config"] = {}
    if not results.monitor:
        content["monitor"] = None
    if results.incidents is not None:
        content["incidents"] = [incident.to_json() for incident in results.incidents]
    content["write_incidents"] = [incident.to_json() for incident in results.write_incidents]

    absent_if_empty: tuple[str, ...] = _ONLY_IF_SET
    if results.error is not None or not results.checkers:  # an empty list of outages would claim that there were none
        absent_if_empty = tuple(name for name in content if name not in (*STORED_FACTS, "stayed_down"))
    return {name: value for name, value in content.items() if value or name not in absent_if_empty}


def _format_facts(facts: RunFacts) -> dict[str, Any]:
    content: dict[str, Any] = msgspec.to_builtins(facts, enc_hook=_simplify, builtin_types=(bytes,))
    content["stayed_down"] = msgspec.to_builtins(facts.stayed_down)
    if facts.clients == FleetStats():  # raftmon's clients did not work
        content["clients"] = {}
    return content


def _simplify(value: Any) -> Any:
    """Return a plain form of whatever a checker has put into its details, such as numpy's numbers."""
    return value.tolist() if hasattr(value, "tolist") else str(value)


def _keep_unknown_fields(stored: Any, known: Any, new: Any) -> Any:
    """Return ``new`` with all parts of ``stored`` that the record did not take. ``known`` is what it did take.

    What a migration has appended to a list is kept too, because the new file is not migrated again.
    """
    if isinstance(stored, list) and isinstance(known, list | tuple):
        stored = [*stored, *known[len(stored) :]]
    if new == known:
        return stored
    if isinstance(stored, dict) and isinstance(known, dict) and isinstance(new, dict):
        merged = dict(new)
        for name, value in stored.items():
            if name not in known:
                merged.setdefault(name, value)
            elif name in new:
                merged[name] = _keep_unknown_fields(value, known[name], new[name])
        return merged
    if isinstance(stored, list) and isinstance(known, list | tuple) and len(stored) == len(known):
        return new and [stored[known.index(row)] if row in known else row for row in new]
    return new
