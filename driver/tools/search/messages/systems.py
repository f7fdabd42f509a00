"""The systems whose messages ``raftmon search`` can deliver one by one."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace

from raftmon.adapters.declarations import SearchedSystem
from raftmon.adapters.hooks import CRASH, hooks
from raftmon.adapters.registry import SYSTEMS, system_kind, with_server
from raftmon.driver.run.cluster.options import spoken_codec
from raftmon.driver.run.spec import ClusterSpec
from raftmon.driver.tools.search.engine.subject import Subject
from raftmon.setup.errors import InputError
from raftmon.setup.plugins.registry import is_file, whole_path
from raftmon.setup.shipped_files import locate
from raftmon.setup.util.file_names import has_suffix

_NODES = 3
_OWN = SearchedSystem()
"""A system with the user's own adapter."""
_OWN_IN_ORDER = SearchedSystem("raftmon.driver.testing.stepping.spliced_network:InOrderNetwork", in_order=True)
"""A system whose codec requires that no message of a connection is missing."""

SEARCHED: Mapping[str, SearchedSystem] = {name: kind.searched for name, kind in SYSTEMS.items() if kind.searched}


def searched_system(name: str, codecs: Iterable[str] = ()) -> SearchedSystem:
    """Return the row of a system or adapter file. Raises InputError if single messages cannot be delivered."""
    if is_file(name):
        return _describe_adapter_file(name, codecs)
    if name not in SEARCHED:
        raise InputError(
            f"the messages of {name} cannot be delivered one by one: {', '.join(SEARCHED)} can be searched, and an "
            "adapter of your own (FILE.py)"
        )
    return SEARCHED[name]


def _describe_adapter_file(file: str, codecs: Iterable[str]) -> SearchedSystem:
    """Return how a user's adapter is searched. Raises InputError unless a codec can separate its messages."""
    adapter = system_kind(file).load()
    codec = spoken_codec(adapter, codecs)

    # Without a name, the codec is not known yet: an adapter may choose its name when it is created.
    name = getattr(adapter, "name", None)
    can_separate_messages = codec is not None and codec.takes_rules
    if name is not None and not can_separate_messages:
        if codec is None:
            reason = f"no codec reads what {name} says: give one with --codec (a name or FILE.py)"
        else:
            reason = "its codec has no unit"
        raise InputError(
            f"the messages of {file} cannot be delivered one by one: {reason} ({locate('docs/reference/raft.md')})"
        )

    searched = _OWN_IN_ORDER if codec is not None and codec.in_order else _OWN
    if has_suffix(file, ".toml"):  # its writes stay at their node, and a follower may refuse them
        searched = replace(searched, program="raftmon.driver.tools.search.messages.generator:draw_operations_at_leader")

    # Schedules crash no node if the adapter declares that its system does not survive that.
    survives = hooks(adapter).survives
    if isinstance(survives, tuple | list) and CRASH not in survives:
        return replace(searched, crashes=False)
    return searched


def make_spec(subject: Subject, seed: int) -> ClusterSpec:
    """Return the spec of a searched cluster. Installs the server, or raises InputError if it is not available."""
    defaults = searched_system(subject.system, subject.codecs).options
    return ClusterSpec.star(
        _NODES,
        seed=str(seed),
        system=whole_path(subject.system),
        system_options=with_server(subject.system, subject.server, {**defaults, **subject.options}),
        codecs=tuple(map(whole_path, subject.codecs)),
        peers=subject.peers,
    )
