"""Reads ``monitor-config.json``, which says whom a monitor watched and how it decoded their messages."""

from __future__ import annotations

import warnings
from collections.abc import Iterable
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec

from raftmon.driver.storage.run_folder import json_object
from raftmon.monitor.config import MONITOR_CONFIG_FILE, MonitorConfig
from raftmon.setup.errors import InputError
from raftmon.setup.util.records import DamageWarning, convert_intact_parts

if TYPE_CHECKING:
    from raftmon.monitor.raft.codecs.base import Codec

_NO_MONITOR = {"queue": 0, "hosts": (), "folder": "", "control": "", "monotonic_ns": 0, "wall_ns": 0}


def read_monitor_config(folder: Path) -> MonitorConfig:
    """Return the configuration of a folder's monitor. If the file is missing or damaged, it has no hosts or times."""
    stored = json_object(folder / MONITOR_CONFIG_FILE)
    try:
        return convert_intact_parts(_NO_MONITOR | stored, MonitorConfig, MONITOR_CONFIG_FILE)
    except (msgspec.ValidationError, InputError) as error:
        warnings.warn(f"raftmon left out {MONITOR_CONFIG_FILE}: {error}", DamageWarning, stacklevel=1)
        return msgspec.convert(_NO_MONITOR, MonitorConfig)


def list_codecs(config: MonitorConfig, given: Iterable[str]) -> tuple[Codec, ...]:
    """Return the codecs, those of ``given`` files too, in the order in which the monitor's own recorder asked them."""
    from raftmon.monitor.raft.codecs.base import asked_first  # only a command that decodes needs the codecs
    from raftmon.monitor.raft.codecs.table import codecs_for
    from raftmon.setup.plugins.raft_wire import names_raft_codec

    settings = filter(names_raft_codec, config.codecs)  # they are data, so they need no trust
    return asked_first(config.decode, codecs_for(config.only_system, [*settings, *given]))
