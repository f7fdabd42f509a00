"""Prints the results of ``raftmon messages --stats`` as text."""

from __future__ import annotations

from typing import Any

_SHOWN_STATES = 8
_KAFKA_INVARIANTS = ("named_leader", "in_sync_leader", "in_sync_complete", "no_cut_below_commit")


def print_statistics(stats: dict[str, Any]) -> None:
    """Print the statistics of a message database, one section after another."""
    _print_totals(stats)
    _print_links(stats)
    _print_lag(stats["lag"])
    _print_elections(stats["elections"])
    _print_node_states(stats["nodes"])
    _print_invariants(stats)


def _print_totals(stats: dict[str, Any]) -> None:
    """Print the number of messages, and the bytes that could not be decoded."""
    counters = stats["counters"]
    rate = f", {stats['per_second']:,.0f}/s" if stats["per_second"] else ""
    print(f"{stats['messages']:,} messages, {stats['bytes']:,} B in {stats['seconds']:.3f} s{rate}")
    if stats["puts"]:  # not every codec reads what entries write
        print(f"{stats['puts']:,} different puts in the log")
    print(
        f"unparsed {stats['unparsed_bytes']:,} B, skipped before a join {counters.get('skipped_bytes', 0):,} B, "
        f"holes {counters.get('hole_bytes', 0):,} B"
    )
    if counters.get("tls_bytes"):
        print(f"{counters['tls_bytes']:,} B are TLS, whose messages raftmon cannot read")
    if not stats["finished"]:
        print("the record is still being written, or its run broke off")


def _print_links(stats: dict[str, Any]) -> None:
    """Print the traffic of each link by kind of message, and the percentiles of its timings."""
    print("\nby link and kind")
    for link in stats["links"]:
        per_second = "" if link["per_second"] is None else f"{link['per_second']:>10,.1f}/s"
        print(
            f"  {link['from'] or '?':>8} -> {link['to'] or '?':<8} {link['kind']:<18} {link['messages']:>9,} "
            f"{link['bytes']:>12,} B {per_second}"
        )

    for title, key in (
        ("heartbeat interval", "heartbeat_interval_ms"),
        ("append round trip", "append_round_trip_ms"),
        ("heartbeat round trip", "heartbeat_round_trip_ms"),
    ):
        print(f"\n{title} (ms)")
        for link, numbers in stats[key].items():
            if numbers:
                spread = "  ".join(f"{name} {numbers[name]:>9.3f}" for name in ("p50", "p99", "max"))
                print(f"  {link:<18} {spread}  ({numbers['count']:,})")


def _print_elections(elections: list[dict[str, Any]]) -> None:
    """Print a line per election, with its candidate, cause, votes and winner."""
    print("\nelections")
    for election in elections:
        took = (
            "no winner" if election["took_ms"] is None else f"{election['winner']} leads after {election['took_ms']} ms"
        )
        silent = f" for {election['silent_ms']:.0f} ms" if election["silent_ms"] is not None else ""
        group = f" of {election['group']}" if election["group"] else ""
        print(
            f"  {election['at_s']:>10.3f} s  term {election['term']}{group}: {election['candidate']} stands "
            f"({election['cause']}{silent}), votes of {', '.join(election['votes']) or 'no node'}; {took}"
        )


def _print_node_states(states_by_node: dict[str, list[dict[str, Any]]]) -> None:
    """Print an evenly spaced sample of each node's states, which always includes the last one."""
    print("\nnodes (term, role, commit, match over time)")
    for node, states in states_by_node.items():
        print(f"  {node}")
        step = max(1, len(states) // _SHOWN_STATES)
        shown = states[::step]
        if shown[-1] is not states[-1]:
            shown.append(states[-1])
        for state in shown:
            place = f"commit {state['commit']:<9} match {state['match']}"
            print(f"    {state['at_s']:>10.3f} s  term {state['term']:<4} {state['role']:<10} {place}")


def _print_lag(followers: list[dict[str, Any]]) -> None:
    print("\nfollower lag (committed entries that a node has not acknowledged)")
    if not followers:
        print("  not known: the recording has no commit and response with an index")
    for follower in followers:
        name = f"{follower['node']} {follower['group']}".strip()
        spread = "  ".join(f"{rank} {follower['entries'][rank]:>5,}" for rank in ("p50", "p99", "max"))
        behind = f"up to {follower['longest_ms']:,.1f} ms behind"
        end = "removed" if follower["at_end"] is None else f"{follower['at_end']:,} at the end"
        print(f"  {name:<8} {spread} at {follower['max_at_s']:.3f} s; {behind}; {end}")


def _describe_state(rule: dict[str, Any]) -> str:
    """Describe whether a rule of Raft held.

    ``at_stake`` counts the occasions on which it could have been broken. Older recordings lack this field.
    """
    if rule["broken"]:
        return f"BROKEN {rule['broken']} times"
    if rule.get("at_stake") == 0:
        return "never at stake"
    if "at_stake" in rule and rule["at_stake"] is None and not rule["checked"]:
        return "not applicable"
    return "holds"


def _print_invariants(stats: dict[str, Any]) -> None:
    """Print whether each rule of Raft held, the limits of these checks, and each violation with its packets."""
    conformance = stats["conformance"]
    for title, rows in (("invariants", stats["invariants"]), ("conformance of nodes", conformance.get("rules", {}))):
        print(f"\n{title}")
        for name, result in rows.items():
            if name in _KAFKA_INVARIANTS and "kafka" not in stats["systems"]:
                continue
            state = _describe_state(result)
            print(f"  {name:<22} {state}, checked {result['checked']:,} times; not visible: {result['not_visible']}")

    if conformance.get("complete") is False:
        why = (conformance.get("not_asked") or {}).get("why", "bytes of the record are missing")
        print(f"  {why}: rules that rest on what was not seen were not asked from then on")
    for system, words in conformance.get("deviations", {}).items():
        print(f"  {system} differs by design: {words}")
    for violation in stats["violations"]:
        print(f"\n  {violation['invariant']}: {violation['sentence']}")
        for witness in violation["witnesses"]:
            print(f"    packet {witness['first_packet']}..{witness['last_packet']}: {witness['sentence']}")
