"""The rules and the codec that follow from a cluster's spec."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from raftmon.adapters.capabilities import MoveLeader
from raftmon.adapters.hooks import hooks
from raftmon.adapters.raft_traits import traits_of
from raftmon.monitor.raft.codecs.base import Codec, load_built_in
from raftmon.monitor.raft.codecs.table import all_codecs, codec_of, codecs_for
from raftmon.setup.errors import InputError
from raftmon.setup.plugins.raft_wire import NAME, names_raft_codec, parse_settings, with_codec, with_half_commits
from raftmon.setup.plugins.registry import is_file
from raftmon.setup.util.notices import notify_once

RULES = ("first-leader", "first-leader-refused")
"""The names of the rules that ``write_election_rules`` returns."""


def first_rules(node: str, nodes: int, adapter: object) -> tuple[str, ...]:
    """Return the rules by which only this node can win an election. Empty if leaders can hand over.

    Raises InputError if the cluster has no such node, or only one.
    """
    names = [f"n{number}" for number in range(1, nodes + 1)]
    rules = write_election_rules(node, names)
    return () if isinstance(adapter, MoveLeader) else rules


def write_election_rules(node: str, names: Sequence[str]) -> tuple[str, ...]:
    """Return the lines ``NAME: RULE`` by which only one of the named nodes can win an election.

    The others' requests still reach the node, so its next term is newer than theirs. Its links are not silent either,
    which some systems take for broken connections. Raises InputError if there is no such node, or no other.
    """
    if node not in names:
        raise InputError(f"leader {node!r}: there is no such node (available: {', '.join(names)})")
    if len(names) == 1:
        raise InputError("a cluster of one node has no other leader: leave leader out")
    rivals = ",".join(name for name in names if name != node)
    requests_rule, responses_rule = RULES
    return (
        f"{requests_rule}: {rivals}->{rivals} (MsgVote or MsgPreVote) drop",
        f"{responses_rule}: {node}->{rivals} (MsgVoteResp or MsgPreVoteResp) drop",
    )


def spoken_codec(adapter: object, codecs: Iterable[str] = ()) -> Codec | None:
    """Return the codec for messages between an adapter's nodes, or None if there is none or they talk TLS.

    ``adapter`` may be its class. ``codecs`` are the names and paths from ``--codec``. Raises InputError if one of them
    does not exist or cannot be loaded.
    """
    codecs = tuple(codecs)
    name = getattr(adapter, "name", None)
    available = codecs_for(name, list_codecs(adapter, codecs))
    speaks = hooks(adapter).speaks
    codec = available[0] if names_raft_codec(speaks) else codec_of(name, available, speaks)
    if codec is None and codecs:  # a file whose ``systems`` do not name the adapter
        codec = available[0]
    elif codec is not None and codecs and codec in load_built_in():
        notify_once(f"--codec {codecs[0]} does not name this adapter in its systems, so {codec.name} reads the nodes")
    return None if hooks(adapter).peers_use_tls else codec


def list_codecs(adapter: object, given: tuple[str, ...]) -> tuple[str, ...]:
    """Return the argument of ``all_codecs`` for an adapter's nodes: its settings, if it has any, and ``given``.

    A codec that the settings name wins over ``given``, and that wins over the reader by names.
    """
    speaks = hooks(adapter).speaks
    if not names_raft_codec(speaks):
        return given
    if traits_of(adapter).commits_with_half:
        speaks = with_half_commits(speaks)

    declared = "" if speaks == NAME else parse_settings(speaks).codec
    candidates = all_codecs([declared] if declared else given)
    # Prefer a file or an installed codec that names the adapter.
    fitting = codec_of(getattr(adapter, "name", None), candidates)
    own = None if declared or fitting in load_built_in() else fitting
    if own is None and not declared and not given:
        return (speaks,)

    chosen = own or candidates[0]
    if declared and given and declared not in given:
        notify_once(f"the system names the codec {chosen.name}, so --codec {given[0]} reads only other connections")

    files = [declared] if is_file(declared) and declared not in given else []
    settings = chosen.settings if chosen.settings not in ("", NAME) else speaks
    return (with_codec(settings, chosen.name), *files, *given)
