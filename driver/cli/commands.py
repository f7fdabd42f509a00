"""The commands, each with its line of help."""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

LASTING = frozenset(
    (
        "run",
        "check",
        "decode",
        "test",
        "reproduce",
        "bisect",
        "explore",
        "sweep",
        "compare",
        "replay",
        "shrink",
        "search",
        "upgrade-check",
        "change-check",
        "atlas",
    )
)
"""Commands that gain from compiled modules: what is missing of them is compiled when such a command has ended."""


class CommandGroup(NamedTuple):
    """Commands for one purpose, each with its line of help, and an example."""

    purpose: str
    example: str
    commands: Mapping[str, str]


GROUPS = (
    CommandGroup(
        "run a cluster",
        "raftmon run --nodes 5 --fault halves@5s..10s",
        {
            "run": "run a cluster with a client workload and faults, and check the recorded history",
            "test": "run the test scripts against a system: sanity, multi-client, restart, partition, raft",
            "monitor": "attach to an existing cluster: monitor, filter and record its traffic",
            "exec": "run a command on a node of a live run",
            "ctl": "change the rules of a live run, or watch its monitor",
            "top": "watch a live run: nodes, terms, links, rules, messages",
            "list": "list the systems, faults, checkers, workloads and topologies",
            "servers": "list or install the server binaries of the systems under test",
            "doctor": "check that this machine can run raftmon (tries every kernel feature it needs)",
        },
    ),
    CommandGroup(
        "understand a run",
        "raftmon explain",
        {
            "explain": "explain an invalid run: its cause, and the evidence of clients, messages and stores",
            "timeline": "print a timeline of terms, leaders, elections, faults and client outages",
            "messages": "list the Raft messages of a run or capture, or show statistics",
            "serve": "show the store in a browser",
            "runs": "list recorded runs with verdicts and sizes",
            "clean": "remove recorded runs",
        },
    ),
    CommandGroup(
        "find bugs",
        "raftmon search --system etcd --minutes 10",
        {
            "search": "search for bugs: programs over the whole API, orders of messages, faults in time",
            "explore": "search for bugs: mutate schedules of faults that reached new states",
            "sweep": "run every combination of systems, workloads, faults and seeds, in one table",
            "step": "debug a cluster whose time stands still: its messages are delivered one by one",
        },
    ),
    CommandGroup(
        "prove a bug",
        "raftmon reproduce --list",
        {
            "reproduce": "reproduce known bugs, with a control version",
            "scenario": "begin a scenario of your own: a file that runs as it is",
            "shrink": "shrink an invalid run to a scenario of a few lines",
            "replay": "run a recorded plan again, with each fault after the same message, and list what differed",
        },
    ),
    CommandGroup(
        "compare releases and systems",
        "raftmon upgrade-check --from etcd@3.5.16 --to etcd@3.6.4",
        {
            "bisect": "find the release that introduced or fixed what a scenario shows",
            "upgrade-check": "check whether a cluster can go from one version to another, and back",
            "change-check": "check whether a changed server is worse than its base, for a pull request",
            "atlas": "measure releases by known bugs, and systems by faults: one page to publish",
            "compare": "run the same experiment on several systems and compare the results (HAOC 2021)",
            "reckon": "run a reckon experiment, with reckon's arguments and result file",
        },
    ),
    CommandGroup(
        "read what others recorded",
        "raftmon check history.edn",
        {
            "check": "check a run, a history (Jepsen's EDN, JSON, CSV and others), or a capture of clients' traffic",
            "convert": "convert a history to another format",
            "decode": "decode the Raft messages in a pcap or pcapng capture into messages.sqlite",
            "export": "export packets for Wireshark, with Raft messages as packet comments",
        },
    ),
)
"""Every command once, in the order of ``raftmon --help``."""
COMMANDS = {name: summary for group in GROUPS for name, summary in group.commands.items()}


def command_module(name: str) -> str:
    """Return the name of a command's module: ``raftmon change-check`` is in ``change_check.py``."""
    return f"raftmon.driver.cli.{'listing' if name == 'list' else name.replace('-', '_')}"
