"""Convert a history; the extension of OUT sets the format (.jsonl, .edn, .log, .txt; add .gz to compress).

raftmon convert history.edn history.jsonl.gz
zstdcat history.edn.zst | raftmon convert - history.jsonl
"""

from __future__ import annotations

import argparse
import sys
from collections.abc import Iterator
from pathlib import Path

from raftmon.driver.cli.arguments import CommandParser, command
from raftmon.driver.cli.standard_input import name_of_input, progress, spooled_input
from raftmon.driver.histories.history import History
from raftmon.driver.histories.readers.formats import FORMATS, Reading, read_history
from raftmon.driver.histories.writers import WRITERS, choose_format, dump_history, keys_in_values
from raftmon.driver.storage.output_kinds import refuse_different, refuse_source
from raftmon.setup.util.atomic_write import written_whole
from raftmon.setup.util.private_files import creating_private_files


@command(__doc__)
def parser(options: CommandParser) -> None:
    options.add("source", "a history, or a run's folder; - is standard input", Path, metavar="IN")
    options.add("target", "the file to write; an existing one must have the same content", Path, metavar="OUT")
    options.add("--format NAME", f"of IN: auto, {', '.join(FORMATS)}", default="auto")
    options.share("read")
    options.add("--to NAME", f"of OUT: auto, {', '.join(WRITERS)}", default="auto")


def main(arguments: argparse.Namespace) -> int:
    """Convert, and say what was wrong with the original."""
    written = choose_format(arguments.target, arguments.to)
    reading = Reading()
    with spooled_input(arguments.source) as path, progress(f"reading {name_of_input(arguments.source)}", reading.share):
        history = read_history(path, arguments.format, reading, read=arguments.read)
    refuse_source(arguments.target, history.meta.source)
    with creating_private_files(), written_whole(arguments.target) as draft:
        dump_history(history, draft, written)
        refuse_different(arguments.target, draft)
    for lost in _describe_losses(history, written):
        print(f"raftmon convert: {arguments.target}: {lost}", file=sys.stderr)
    for problem in history.problems:
        print(f"raftmon convert: {name_of_input(arguments.source)}: {problem}", file=sys.stderr)
    print(f"{len(history)} operations, {history.meta.format} to {written}: {arguments.target}")
    return 0


def _describe_losses(history: History, target_format: str) -> Iterator[str]:
    """Yield a warning for each part of a history that the target format cannot hold, or other tools will not find."""
    if (
        target_format == "edn"
        and any(operation.key is not None for operation in history)
        and not keys_in_values(history)
    ):
        yield "some operations have no key, so keys are written to a field :key, which Elle and Knossos do not know"
    if target_format == "jepsen-log":
        fields = {name for operation in history for name in operation.extra or ()}
        if any(operation.has_seen for operation in history):
            fields.add("seen")
        if fields:
            yield f"a text log has no further fields ({', '.join(sorted(fields))}), and a checker may ask for them"
