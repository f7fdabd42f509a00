"""The interface for writing an adapter: ``from raftmon.systems import Definite, NodeCommand`` (docs/adapters.md).

An adapter says how to start one node of a system and how a client reads, writes and compares-and-sets on it. Everything
else a system can do is a capability: a small Protocol that the client or the adapter may implement.
"""

from __future__ import annotations

from raftmon.adapters.base import Adapter, Client, Definite, Indefinite, NoConnection, NodeCommand
from raftmon.adapters.capabilities import (
    Append,
    Authentication,
    Backups,
    Branches,
    Compact,
    ConfirmedWrites,
    Defragment,
    Downgrade,
    Fence,
    Forming,
    Granted,
    Hash,
    Inspect,
    Joinable,
    KeyVersion,
    Leader,
    Leadership,
    Learners,
    Lease,
    LeaseTimes,
    LocalRead,
    Lock,
    Logs,
    LogTransactions,
    Members,
    MoveLeader,
    Native,
    NodeClock,
    Objects,
    OneNode,
    PastReads,
    Queues,
    Revision,
    Snapshot,
    Taken,
    Transactions,
    Watch,
    WatchResponses,
    WriteAheadLog,
    capability,
)
from raftmon.adapters.clients.command_line import CommandFailed, CommandLine
from raftmon.adapters.clients.http_client import HttpClient
from raftmon.adapters.clients.line_adapter import LineAdapter
from raftmon.adapters.clients.line_client import LineClient
from raftmon.adapters.options import Options
from raftmon.adapters.outcomes import Row, judge, raise_outcome
from raftmon.adapters.polling import ask_until
from raftmon.adapters.raft_traits import RaftTraits
from raftmon.setup.plugins.raft_wire import raft_by_names
from raftmon.setup.topology import Host, Topology
from raftmon.setup.util.proto_files import compile_proto

__all__ = [
    "Adapter",
    "Append",
    "Authentication",
    "Backups",
    "Branches",
    "Client",
    "CommandFailed",
    "CommandLine",
    "Compact",
    "ConfirmedWrites",
    "Definite",
    "Defragment",
    "Downgrade",
    "Fence",
    "Forming",
    "Granted",
    "Hash",
    "Host",
    "HttpClient",
    "Indefinite",
    "Inspect",
    "Joinable",
    "KeyVersion",
    "Leader",
    "Leadership",
    "Learners",
    "Lease",
    "LeaseTimes",
    "LineAdapter",
    "LineClient",
    "LocalRead",
    "Lock",
    "LogTransactions",
    "Logs",
    "Members",
    "MoveLeader",
    "Native",
    "NoConnection",
    "NodeClock",
    "NodeCommand",
    "Objects",
    "OneNode",
    "Options",
    "PastReads",
    "Queues",
    "RaftTraits",
    "Revision",
    "Row",
    "Snapshot",
    "Taken",
    "Topology",
    "Transactions",
    "Watch",
    "WatchResponses",
    "WriteAheadLog",
    "ask_until",
    "capability",
    "compile_proto",
    "judge",
    "raft_by_names",
    "raise_outcome",
]
