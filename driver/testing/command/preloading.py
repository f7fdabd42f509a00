"""Imports once for ``raftmon test`` what the processes of each test would import again."""

from __future__ import annotations

import contextlib
from importlib import import_module

import msgspec
import pytest

from raftmon.adapters.hooks import hooks
from raftmon.adapters.raft_traits import traits_of
from raftmon.adapters.registry import loads_user_code, system, with_server
from raftmon.driver.run.clients.launcher import PROGRAM as CLIENT_HOST
from raftmon.driver.storage.config import Config
from raftmon.driver.storage.results import Results
from raftmon.driver.testing.options import cluster_options
from raftmon.driver.testing.server_features.features import features_of
from raftmon.monitor.raft.codecs.table import codec_of, codecs_for
from raftmon.monitor.stored_counters import Counters
from raftmon.setup.disks import disk
from raftmon.setup.errors import RaftmonError
from raftmon.setup.network.firewall import import_iptc
from raftmon.setup.plugins.names import by_name
from raftmon.setup.process.forking import preload
from raftmon.setup.process.limits import uncollected
from raftmon.setup.speedups.loader import TWINS, twin


@uncollected()
def preload_for(test: pytest.Item) -> None:
    """Import the libraries and programs for tests that have the options of ``test``."""
    with contextlib.suppress(RaftmonError):  # the firewall has another backend
        import_iptc()
    for record in (Config, Counters, Results):
        msgspec.json.Decoder(record)  # msgspec evaluates the annotations of all nested records at their first use

    options = cluster_options(test)
    name = options["system"]
    if loads_user_code(name):
        return
    with contextlib.suppress(RaftmonError, ImportError, OSError):  # the tests report it
        adapter = system(name, with_server(name, options["server"], {}))
        hooks(adapter).client_class()
        traits_of(adapter)  # an adapter may run its server to learn them, and remembers the answer
        features_of(adapter)

    if not (options["rules"] or options.get("codecs")):  # a user's code gets a new interpreter
        preload_programs()
        preload(CLIENT_HOST)
        _preload_codec(name)


def preload_programs() -> None:
    """Let this process and its forks start the monitor, the recorder and the disks by forking."""
    import_module("raftmon.monitor.process")
    preload("raftmon.monitor")
    preload("raftmon.monitor.recorder")
    for name in TWINS:
        twin(name)
    if disk.why_not() is None:
        preload("raftmon.setup.disks")


def _preload_codec(system_name: str) -> None:
    """Read the installed packages' entry points, and import the parts that the system's codec loads on demand."""
    if (codec := codec_of(system_name, codecs_for(system_name))) is None:
        return
    if codec.editable:
        by_name(codec.editor)
    if codec.heads:
        by_name(codec.heads)
