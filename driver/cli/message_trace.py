"""``raftmon messages --trace``: prints how far a write came on each node."""

from __future__ import annotations

from raftmon.driver.analysis.messages.trace import WriteTrace


def print_outcome(trace: WriteTrace, content: str) -> None:
    """Print what became of the entry, whose operations are ``content``, and a row for each node."""
    write = trace.write
    if not write.index:
        print(f"\n{content}\nNo leader sent an entry for this proposal.")
        return

    start_ns = trace.steps[0].message["time_ns"] if trace.steps else write.time_ns

    def format_time(time_ns: int | None) -> str:
        return "–" if time_ns is None else f"{(time_ns - start_ns) / 1e6:,.3f}"

    print(f"\nentry {write.index} of term {write.term}: {content}")
    for verb, message in (("Committed", trace.committed_by), ("Replaced", trace.replaced_by)):
        if message is not None:
            print(
                f"{verb} by {message['source']} in term {message['term']} after {format_time(message['time_ns'])} ms."
            )
    if trace.committed_by is None:
        print("No recorded message announces its commit.")

    width = max(len(name) for name in ("node", *trace.nodes))
    print(f"\n{'node':<{width}} {'received':>12} {'acknowledged':>14} {'committed':>12}  (ms after the first message)")
    for name, node in sorted(trace.nodes.items()):
        received = format_time(node.received_ns)
        acknowledged = "leader" if node.is_author else format_time(node.acknowledged_ns)
        print(f"{name:<{width}} {received:>12} {acknowledged:>14} {format_time(node.committed_ns):>12}")
