"""Formats messages as a sequence diagram in Mermaid, which GitHub and GitLab render in tickets.

A label has the term as ``t3``, the commit index as ``c9``, and an entry as ``TERM/INDEX``, or without a term as ``i9``.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from raftmon.driver.analysis.account.record import MOMENT_NS
from raftmon.driver.analysis.messages.formatting import format_operations, format_rejection, shorten
from raftmon.driver.analysis.sequences.node_notes import NodeNote, interleave
from raftmon.monitor.raft.treatment import Fate, RuleEffect
from raftmon.setup.util.numeric_order import sort_numerically

_MARKS = {RuleEffect.FORGE: "[forged]", RuleEffect.REWRITE: "[rewritten]"}
_LABEL_CHARACTERS = 52
_LEAD_NS = 3_000_000_000  # longer than the usual election timeouts
_SYNTAX = re.compile(r"[^\w ,.=/()\[\]…-]")
_ARROWS = {None: "->>", Fate.LOST: "-x", Fate.LATE: "-->>", Fate.UNKNOWN: "-->>"}


def format_diagram(messages: Sequence[dict[str, Any]], notes: Sequence[NodeNote]) -> Iterator[str]:
    """Yield the lines of the diagram. A lost message ends in a cross, and one that was held up is dotted.

    It has the notes from shortly before the first message, which may be their effect, to the last one.
    """
    times_ns = [message["time_ns"] for message in messages]
    notes = [each for each in notes if times_ns and times_ns[0] - _LEAD_NS < each.time_ns <= times_ns[-1] + MOMENT_NS]
    nodes = {message[end] or "?" for message in messages for end in ("from", "to")} | {note.node for note in notes}
    # A node's name may be a keyword or an address, neither of which Mermaid takes as an identifier.
    aliases = {node: f"p{number}" for number, node in enumerate(sort_numerically(nodes), start=1)}

    yield "sequenceDiagram"
    for node, alias in aliases.items():
        yield f"    participant {alias} as {_escape(node)}"
    for item in interleave(messages, notes):
        if isinstance(item, NodeNote):
            text = f"{(item.time_ns - messages[0]['zero_ns']) / 1e9:.4f} s {item.node} {item.predicate}"
            yield f"    Note over {aliases[item.node]}: {_escape(text)}"
        else:
            arrow = f"{aliases[item['from'] or '?']}{_ARROWS[item['arrival']]}{aliases[item['to'] or '?']}"
            yield f"    {arrow}: {_escape(_format_label(item))}"


def _format_label(message: Mapping[str, Any]) -> str:
    """Return a short label, because the longest one sets the distance between two nodes. The arrow shows the fate."""
    words = [f"{message['at_s']:.4f} s", message["kind"], _MARKS.get(message["action"], "")]
    words += [f"[would {action}]" for action in message.get("would", ())]
    if message["group"]:
        words.append(f"group {message['group']}")
    if message["term"]:
        words.append(f"t{message['term']}")
    if message["index"]:
        words.append(f"{message['log_term']}/{message['index']}" if _has_entry(message) else f"i{message['index']}")
    if message["commit"]:
        words.append(f"c{message['commit']}")

    if message["kind"] in ("MsgVoteResp", "MsgPreVoteResp"):
        words.append("refused" if message["reject"] else "granted")
    elif message["reject"]:
        words.append(format_rejection(message))
    elif message["snapshot_index"]:
        words.append(f"up to {message['snapshot_index']}")
    elif message["entries"] > 1:
        words.append(f"{message['entries']} entries")
    else:
        words.append(format_operations(message["operations"], complete=False) or message.get("step", ""))
    return shorten(" ".join(filter(None, words)), _LABEL_CHARACTERS)


def _has_entry(message: Mapping[str, Any]) -> bool:
    return bool(message["log_term"]) and not message["reject"]


def _escape(text: str) -> str:
    """Replace what Mermaid could take for syntax or HTML by its entity codes. Keys and values come from clients."""
    return _SYNTAX.sub(lambda match: f"#{ord(match[0])};", text)
