"""Prints the results of ``raftmon messages --stats`` as text: a summary for one screen, and with ``-v`` the rest."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from operator import itemgetter
from typing import Any, TypeVar

from raftmon.driver.analysis.messages.omissions import describe_omissions, describe_other_requests
from raftmon.driver.quantities import counted
from raftmon.driver.wrapping import print_columns, print_wrapped
from raftmon.monitor.raft.checks import describe_left_out, list_never_at_stake
from raftmon.monitor.raft.conformance.rules import UNSEEN
from raftmon.monitor.raft.inferences import describe_doubts, list_doubted
from raftmon.monitor.raft.message import name_group
from raftmon.monitor.raft.violations import LIMITS
from raftmon.setup.shipped_files import locate
from raftmon.setup.util.numeric_order import sort_numerically

T = TypeVar("T")

_SHOWN_ROWS = 6  # of a table in the summary
_SHOWN_VIOLATIONS = 3
_SHOWN_SILENCES = 2
_SHOWN_STATES = 8
_LABEL_WIDTH = 11
_RANKS = ("p50", "p99", "max")
_KAFKA_INVARIANTS = ("named_leader", "in_sync_leader", "in_sync_complete", "no_cut_below_commit")


def print_statistics(stats: dict[str, Any], *, verbose: bool = False) -> None:
    """Print round trips, lag, losses and a line each about elections and Raft's properties. ``verbose`` adds more."""
    rate = f", {stats['per_second']:,.0f}/s" if stats["per_second"] else ""
    selection = "" if stats["selected_from"] is None else f", selected from {stats['selected_from']:,}"
    print(f"{counted(stats['messages'], 'message')} in {stats['seconds']:.3f} s{rate}{selection}")
    if selection and not stats["messages"]:
        return
    print(f"{stats['bytes']:,} B in messages, without packet headers, TCP's ACKs and other traffic")
    if not selection:
        _print_other_traffic(stats)
    if not stats["finished"]:
        print("the record is still being written, or its run broke off")

    limit = None if verbose else _SHOWN_ROWS
    _print_round_trips(stats, limit)
    _print_lag(stats["lag"], limit)
    print()
    for silence in _keep_worst(stats["unanswered"], None if verbose else _SHOWN_SILENCES, itemgetter("seconds")):
        _print_labelled("silent", _describe_silence(silence))
    _print_labelled("losses", _describe_losses(stats["losses"]))
    whole = "in the whole recording: " if selection else ""
    if omissions := describe_omissions(stats["counters"]):
        _print_labelled("missing", whole + "; ".join(omissions))
    _print_labelled("elections", _summarize_elections(stats["elections"]))
    _print_labelled("Raft", whole + _summarize_rules(stats))
    kinds = sorted(stats["kinds"].items(), key=lambda item: -item[1])
    _print_labelled("kinds", ", ".join(f"{kind} {count:,}" for kind, count in kinds) or "none")
    _print_violations(stats["violations"][: None if verbose else _SHOWN_VIOLATIONS])

    if verbose:
        _print_links(stats)
        _print_elections(stats["elections"])
        _print_node_states(stats["nodes"])
        _print_rules(stats)
    else:
        print("\n-v adds each link's traffic, each election, the nodes' states and each property.")


def _print_other_traffic(stats: dict[str, Any]) -> None:
    other_bytes = stats["counters"].get("foreign_bytes", 0) - stats["counters"].get("tls_bytes", 0)
    if other_bytes > 0 and stats["messages"]:  # without any, they may be Raft in a protocol that no codec reads
        print(f"{other_bytes:,} B on other connections between the nodes are not Raft")
    if other_requests := describe_other_requests(stats["counters"]):
        print_wrapped(other_requests, indent=2)


def _print_labelled(label: str, text: str) -> None:
    print_wrapped(f"{label:<{_LABEL_WIDTH}}{text}", indent=_LABEL_WIDTH)


def _keep_worst(items: Sequence[T], limit: int | None, severity: Callable[[T], float]) -> list[T]:
    """Return the ``limit`` items with the highest severity, in their original order."""
    worst = sorted(items, key=severity, reverse=True)[:limit]
    return [item for item in items if item in worst]


def _format_times(summary: Mapping[str, Any] | None) -> list[str]:
    return [f"{summary[rank]:,.2f}" if summary else "–" for rank in _RANKS]


def _print_round_trips(stats: dict[str, Any], limit: int | None) -> None:
    """Print the round trips of appends and heartbeats for the ``limit`` slowest links."""
    tables = (stats["append_round_trip_ms"], stats["heartbeat_round_trip_ms"])
    links = sort_numerically({link for table in tables for link in table})
    if not links:
        selected = "" if stats["selected_from"] is None else "selected "
        print(f"\nround trips are not known: no {selected}append or heartbeat has a recorded response")
        return

    shown = _keep_worst(links, limit, lambda link: max(table[link]["p99"] for table in tables if link in table))
    selection = f", the slowest {len(shown)} of {len(links)} links" if len(shown) < len(links) else ""
    print(f"\nround trips (ms){selection}")
    heading = ["link", "append p50", "p99", "max", "heartbeat p50", "p99", "max"]
    rows = [[link, *(cell for table in tables for cell in _format_times(table.get(link)))] for link in shown]
    print_columns([heading, *rows], "<>>>>>>", margin=2)


def _print_lag(followers: list[dict[str, Any]], limit: int | None) -> None:
    """Print the lag of the ``limit`` followers that were behind for the longest time."""
    if not followers:
        print("\nfollower lag is not known: this time has no commit and response with an index")
        return

    shown = _keep_worst(followers, limit, lambda follower: follower["longest_ms"])
    selection = f", the worst {len(shown)} of {len(followers)}" if len(shown) < len(followers) else ""
    print(f"\nfollower lag (committed entries not yet acknowledged){selection}")
    rows = [
        [
            follower["node"] + name_group(follower["group"], "in"),
            *(f"{follower['entries'][rank]:,}" for rank in _RANKS),
            f"{follower['max_at_s']:.3f} s",
            "removed" if follower["at_end"] is None else f"{follower['at_end']:,}",
            f"{follower['longest_ms']:,.1f} ms",
        ]
        for follower in shown
    ]
    print_columns([["node", *_RANKS, "max at", "at the end", "longest behind"], *rows], "<>>>>>>", margin=2)


def _describe_silence(silence: Mapping[str, Any]) -> str:
    follower = silence["to"] + name_group(silence["group"], "in")
    end = "" if silence["answered_again"] else ", and did not answer again in that term"
    return (
        f"{follower} answered none of {silence['heartbeats']:,} heartbeats from {silence['from']} "
        f"for {silence['seconds']:.1f} s, starting at {silence['at_s']:.1f} s{end}"
    )


def _describe_losses(losses: Mapping[str, Any] | None) -> str:
    if losses is None:
        return "not known: only a run records which packets were dropped"
    if not any(losses.values()):
        return "none"
    clauses = [f"{losses['lost']:,} lost"]
    if losses["late"]:
        clauses.append(f"{losses['late']:,} delivered later (up to {losses['longest_late_ms']:,.0f} ms)")
    if losses["unknown"]:
        clauses.append(f"{losses['unknown']:,} stopped with an unknown outcome")
    if losses["copies"]:
        clauses.append(f"{losses['copies']:,} delivered again")
    if losses["forged"]:
        clauses.append(f"{losses['forged']:,} forged")
    return ", ".join(clauses)


def _summarize_elections(elections: list[dict[str, Any]]) -> str:
    won = [election for election in elections if election["took_ms"] is not None]
    if not won:
        return f"{len(elections):,}, without a winner" if elections else "none"
    last = won[-1]
    failed = f" ({len(elections) - len(won):,} without a winner)" if len(won) < len(elections) else ""
    term = f"term {last['term']}{name_group(last['group'])}"
    latest = f"{last['winner']} won {term} at {last['at_s']:.3f} s, in {last['took_ms']:,.1f} ms"
    return f"{len(elections):,}{failed}; {'most recently, ' if len(won) > 1 else ''}{latest}"


def _select_rules(stats: dict[str, Any]) -> dict[str, dict[str, Any]]:
    """Return the results of the properties that apply to the recorded system."""
    rules = {}
    for name, rule in {**stats["invariants"], **stats["conformance"].get("rules", {})}.items():
        # ``at_stake`` counts the occasions to violate a property. Older recordings lack it.
        applies = rule["at_stake"] is not None if "at_stake" in rule else True
        if name in _KAFKA_INVARIANTS and "kafka" not in stats["systems"]:
            applies = False
        if applies or rule["checked"] or rule["broken"]:
            rules[name] = rule
    return rules


def _list_unchecked(stats: dict[str, Any]) -> set[str]:
    """Return the properties that were skipped for all or part of the recording."""
    conformance = stats["conformance"]
    skipped_for_gaps = (conformance.get("not_asked") or {}).get("rules", ())
    unchecked = {*skipped_for_gaps, *list_doubted(stats), *conformance.get("excused", {})}
    return {*unchecked, *conformance.get("left_out", {})} & _select_rules(stats).keys()


def _count_occasions(rule: Mapping[str, Any]) -> int:
    return int(rule["checked"] if rule.get("at_stake") is None else rule["at_stake"])


def _list_unexercised(stats: dict[str, Any]) -> list[str]:
    unexercised = list_never_at_stake(stats)
    unchecked = _list_unchecked(stats)
    return [
        name
        for name, rule in _select_rules(stats).items()
        if name in unexercised or not (_count_occasions(rule) or rule["broken"] or name in unchecked)
    ]


def _summarize_rules(stats: dict[str, Any]) -> str:
    rules = _select_rules(stats)
    if not rules or not stats["messages"]:
        return counted(len(stats["violations"]), "violation") if stats["violations"] else "nothing was checked"
    violations = len(stats["violations"])
    clauses = [counted(violations, "violation").upper() if violations else "no violation"]
    if unexercised := _list_unexercised(stats):
        clauses.append(f"{len(unexercised)} of {len(rules)} properties were not exercised")
    if unchecked := _list_unchecked(stats):
        clauses.append(f"{len(unchecked)} of {len(rules)} properties could not be fully checked")
    return "; ".join([*clauses, *describe_left_out(stats)])


def _print_violations(violations: list[dict[str, Any]]) -> None:
    for violation in violations:
        print(f"\n  {violation['invariant']}: {violation['sentence']}")
        for witness in violation["witnesses"]:
            print(f"    packet {witness['first_packet']}..{witness['last_packet']}: {witness['sentence']}")


def _print_links(stats: dict[str, Any]) -> None:
    """Print the traffic of each link by kind of message, and the time between its heartbeats."""
    print("\ntraffic by link and kind")
    rows = [
        [
            f"{link['from'] or '?'}->{link['to'] or '?'}",
            link["kind"],
            f"{link['messages']:,}",
            f"{link['bytes']:,}",
            "–" if link["per_second"] is None else f"{link['per_second']:,.1f}",
        ]
        for link in stats["links"]
    ]
    print_columns([["link", "kind", "messages", "bytes", "per second"], *rows], "<<>>>", margin=2)
    if stats["puts"]:  # not every codec reads what entries write
        print(f"  {stats['puts']:,} different puts in the log")

    if intervals := stats["heartbeat_interval_ms"]:
        print("\nheartbeat interval (ms)")
        rows = [[link, *_format_times(times), f"{times['count']:,}"] for link, times in intervals.items()]
        print_columns([["link", *_RANKS, "count"], *rows], "<>>>>", margin=2)


def _print_elections(elections: list[dict[str, Any]]) -> None:
    """Print a line per election, with its candidate, cause, votes and winner."""
    rows = []
    for election in elections:
        took_ms = election["took_ms"]
        result = "no winner" if took_ms is None else f"{election['winner']} leads after {took_ms:,.1f} ms"
        silent = f" for {election['silent_ms']:,.0f} ms" if election["silent_ms"] is not None else ""
        group = name_group(election["group"])
        votes = f"votes from {', '.join(election['votes'])}" if election["votes"] else "no recorded votes"
        earliest_s = election["earliest_s"]
        ran = "is a candidate" if earliest_s is None else f"became a candidate at some time since {earliest_s:.3f} s"
        candidacy = f"{election['candidate']} {ran} ({election['cause']}{silent})"
        rows.append([f"{election['at_s']:.3f} s", f"term {election['term']}{group}: {candidacy}, {votes}; {result}"])
    if rows:
        print("\nelections")
        print_columns(rows, "><", margin=2)


def _print_node_states(states_by_node: dict[str, list[dict[str, Any]]]) -> None:
    """Print an evenly spaced sample of each node's states, which always includes the last one."""
    rows = []
    for node, states in sort_numerically(states_by_node.items()):
        shown = states[:: max(1, len(states) // _SHOWN_STATES)]
        if shown[-1] is not states[-1]:
            shown.append(states[-1])
        for state in shown:
            numbers = (str(state[name]) for name in ("term", "commit", "match"))
            rows.append([node if state is shown[0] else "", f"{state['at_s']:.3f}", state["role"], *numbers])
    if rows:
        print("\nnode states over time (a sample)")
        print_columns([["node", "seconds", "role", "term", "commit", "match"], *rows], "<><>>>", margin=2)


def _print_rules(stats: dict[str, Any]) -> None:
    """Print each property's result and what its check cannot see, and then why some were skipped."""
    unexercised = _list_unexercised(stats)
    unchecked = _list_unchecked(stats)
    rows = []
    for name, rule in _select_rules(stats).items():
        if rule["broken"]:
            result = f"VIOLATED {counted(rule['broken'], 'time')}"
        elif name in unexercised:
            result = "not exercised"
        elif name in unchecked:
            result = "not fully checked"
        else:
            result = f"held {counted(_count_occasions(rule), 'time')}"
        rows.append([name, result, LIMITS.get(name) or UNSEEN.get(name) or rule["not_visible"]])
    if not rows:
        return

    print(f"\nRaft's invariants and per-node properties ({locate('docs/reference/raft.md')})")
    print_columns([["property", "result", "limits of the check"], *rows], "<<<", margin=2)
    print()
    if unexercised:
        print(f"not exercised, because no node had an occasion to violate them: {', '.join(unexercised)}")
    conformance = stats["conformance"]
    if conformance.get("complete") is False:
        why = (conformance.get("not_asked") or {}).get("why", "bytes of the record are missing")
        print(f"{why}: from then on, properties that need every message were skipped")
    for clause in describe_doubts(stats):
        print(clause)
    for name, reason in conformance.get("excused", {}).items():
        print(f"{name} was skipped after {reason}")
    for system, difference in conformance.get("deviations", {}).items():
        print(f"{system} differs by design: {difference}")
