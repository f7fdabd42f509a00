"""Combines the adapter's options that configure etcd's servers."""

from __future__ import annotations

import shutil
import textwrap
from collections.abc import Collection, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

from raftmon.adapters import environment
from raftmon.adapters.etcd.backups import check_backup
from raftmon.adapters.etcd.flags import (
    ENVIRONMENT_PREFIX,
    Setting,
    find_unknown,
    parse_flags,
    parse_variable,
    split_gates,
    translate_flags,
    version_numbers,
)
from raftmon.adapters.etcd.settings import (
    NOT_READ,
    RELEASE,
    REMARKS,
    RESOLVED,
    TIMERS,
    WITHHELD,
    anchor_paths,
    index_settings,
    sort_settings,
    writes_outside,
)
from raftmon.adapters.etcd.tls import MODES
from raftmon.adapters.options import Options
from raftmon.setup.errors import InputError

HEARTBEAT_MS = 100
ELECTION_MS = 1000
FLAG_OF_OPTION = {
    "heartbeat_ms": "heartbeat-interval",
    "election_ms": "election-timeout",
    "snapshot_count": "snapshot-count",
}


def _read_file(given: Options, options: Mapping[str, Any]) -> list[Setting]:
    """Return the settings of the option ``config``: a path, or the flags that a run has recorded in its place."""
    if isinstance(options.get("config"), list | tuple):
        return [setting._replace(place="the option config") for setting in parse_flags(given.words("config"))]
    if (path := given.path("config")) is None:
        return []

    from raftmon.adapters.etcd.settings_files import read_settings  # YAML is slow to import

    return read_settings(Path(path))


def _read_single_options(given: Options, pre_vote: bool | None) -> list[Setting]:
    values: dict[str, object] = {flag: given.number(option, None, least=1) for option, flag in FLAG_OF_OPTION.items()}
    values["pre-vote"] = given.flag("pre_vote", pre_vote)
    values["log-level"] = given.text("log_level", None)
    return [Setting(flag, str(value).lower()) for flag, value in values.items() if value is not None]


def _list_names(settings: Collection[Setting]) -> str:
    return ", ".join(setting.variable or setting.name for setting in settings)


class EtcdConfiguration:
    """The settings of a file, of variables, of single options, of flags and of one node, in rising precedence.

    ``used`` has those for the nodes by name, and ``tls`` is the mode of TLS. Raises InputError.
    """

    def __init__(
        self, given: Options, options: Mapping[str, Any], *, pre_vote: bool | None, keeps_addresses: bool
    ) -> None:
        self._options = options
        of_file = _read_file(given, options)
        self._file = [setting for setting in of_file if setting.flag not in REMARKS]
        self._remarks = [setting for setting in of_file if setting.flag in REMARKS]
        given.words(environment.OPTION)  # marks the option as known; the next line uses it
        self._variables = list(map(parse_variable, environment.choose_variables(ENVIRONMENT_PREFIX, options)))
        self._flags = parse_flags(given.words("server_flags"))
        self._omits_unknown_flags = given.flag("known_flags", False)

        backup = given.path("backup")
        self.backup = None if backup is None else Path(backup).absolute()

        tls = given.choice("tls", *MODES)
        settings = sort_settings(
            [*self._file, *self._variables, *_read_single_options(given, pre_vote), *self._flags],
            tls if options.get("tls") else None,
            keeps_addresses=keeps_addresses,
        )
        self.tls = settings.tls
        self._set_aside = settings.set_aside
        self._unresolved = settings.unresolved

        of_node = parse_flags(given.words("node_flags"))
        for setting in of_node:
            if writes_outside(setting) or setting.name == "config-file":
                raise InputError(f"the flag {setting.as_flag()} could make a node write outside the run: leave it out")
        self.used = {**settings.used, **index_settings(of_node)}
        self.heartbeat_ms = self._read_milliseconds("heartbeat-interval", HEARTBEAT_MS)
        self.election_ms = self._read_milliseconds("election-timeout", ELECTION_MS)

    @property
    def has_own_timers(self) -> bool:
        """Whether a timer differs from etcd's default, or has a flag, which no option replaces."""
        has_flag = any(setting.name == "heartbeat-interval" for setting in self._flags)
        return has_flag or (self.heartbeat_ms, self.election_ms) != (HEARTBEAT_MS, ELECTION_MS)

    def check_timers(self) -> None:
        """Raise InputError if etcd would refuse the timers. A test may give a single node such timers on purpose."""
        if not 5 * self.heartbeat_ms <= self.election_ms <= 50_000 and not self._options.get("node_flags"):
            raise InputError(
                f"etcd's heartbeat interval is {self.heartbeat_ms} ms and its election timeout {self.election_ms} ms: "
                "give an election timeout (election_ms) of at least 5 heartbeats (heartbeat_ms), and at most 50 s"
            )

    def _read_milliseconds(self, name: str, default: int) -> int:
        if (setting := self.used.get(name)) is None:
            return default
        if not setting.text.isdecimal():
            place = setting.place or setting.variable or "the server flags"
            raise InputError(f"{place}: {name} is {setting.text!r}: give a whole number of milliseconds")
        return int(setting.text)

    def _find_binary(self) -> str | None:
        return shutil.which(self._options.get("server") or "etcd")

    def _find_unknown(self, binary: str | None = None) -> list[Setting]:
        """Return the settings that a binary lacks, and that etcd would ignore where the user has put them."""
        binary = binary or self._find_binary()
        optional = [
            setting
            for setting in self.used.values()
            if self._omits_unknown_flags or setting.place or (setting.variable and setting.depends_on_version)
        ]
        return find_unknown(optional, binary) if binary else []

    def apply_to(self, own_flags: Sequence[str], binary: str) -> tuple[list[Setting], list[str]]:
        """Return a node's flags and variables. No setting is among both, which etcd would refuse."""
        flags = index_settings(parse_flags(own_flags))
        variables = []
        unknown = self._find_unknown(binary)
        node_folder = Path(flags["data-dir"].text).parent
        for name, given in self.used.items():
            setting = anchor_paths(given, node_folder)
            if setting.variable and not (setting.place or setting.depends_on_version or name in flags):
                variables.append(f"{setting.variable}={setting.text}")  # some have no flag
            elif setting not in unknown:
                flags[name] = setting
        return list(flags.values()), variables

    def find_value(self, name: str) -> str | None:
        """Return the value that the server gets for a setting. None if it is not given, or if this version lacks it."""
        setting = self.used.get(name)
        if setting is None or setting in self._find_unknown():
            return None
        return setting.text

    def list_values(self) -> dict[str, str]:
        """Return the value of each setting that is used."""
        values = {name: setting.text for name, setting in self.used.items()}
        if self.backup:
            values["backup"] = str(self.backup)
        return values if self.tls == "off" else {**values, "tls": self.tls}

    def describe(self) -> str:
        """Say what has become of the user's settings. Empty if there are only flags, and all are used."""
        if not (self._file or self._variables or self._set_aside):
            return ""
        unknown = self._find_unknown()
        used = [setting for setting in self.used.values() if setting not in unknown]
        binary = self._find_binary()
        version = version_numbers(binary) if binary and self._file else ()
        parts = {
            "in effect": self._describe_effect(version) if self._file else "",
            "used": ", ".join(f"{setting.name}={setting.text}" for setting in used),
            "with raftmon's certificates": "" if self.tls == "off" else f"tls={self.tls}",
            "set aside": _list_names(self._set_aside.values()),
            "renamed for this release": ", ".join(self._list_renamed(used, version)),
            "unknown to this release": _list_names(unknown),
            "warning, another release": self._describe_other_release(version),
            "warning, default timers": self._describe_missing_timers(unknown),
            "warning, not read": "; ".join(self._list_unread()),
        }
        wrapper = textwrap.TextWrapper(
            shutil.get_terminal_size().columns, "  ", "    ", break_long_words=False, break_on_hyphens=False
        )
        rows = [wrapper.fill(f"{label}: {text}") for label, text in parts.items() if text]
        return "\n".join(["your settings of etcd", *rows])

    def _describe_effect(self, version: tuple[int, ...]) -> str:
        parts = [f"etcd {'.'.join(map(str, version))}"] if version else []
        for name, words, value_ms in (
            ("heartbeat-interval", "heartbeat", self.heartbeat_ms),
            ("election-timeout", "election timeout", self.election_ms),
        ):
            parts.append(f"{words} {value_ms} ms" + ("" if name in self.used else " (default)"))
        return ", ".join(parts)

    def _list_renamed(self, used: Collection[Setting], version: tuple[int, ...]) -> Iterator[str]:
        """Yield the settings of the file that the nodes get under another name."""
        for written in self._file:
            for setting in split_gates([written]):
                if setting in used and setting.depends_on_version and version:
                    (spelled,) = parse_flags(translate_flags([setting.as_flag()], version))
                    if spelled.flag != written.flag:
                        yield f"{written.flag} to {spelled.flag}"

    def _describe_other_release(self, version: tuple[int, ...]) -> str:
        running = ".".join(map(str, version))
        for remark in self._remarks:
            if remark.flag == RELEASE and version and not f"{running}.".startswith(f"{remark.text}."):
                return f"the file names etcd {remark.text}, whose defaults may differ: choose the release with --server"
        return ""

    def _describe_missing_timers(self, unknown: Collection[Setting]) -> str:
        """A file with keys that etcd does not know may belong to a program that has timers of its own."""
        has_foreign_keys = any(setting.place for setting in unknown)
        if not has_foreign_keys or all(name in self.used for name in TIMERS) or any(self._list_unread()):
            return ""
        return f"if another program reads this file and starts etcd, {RESOLVED}"

    def _list_unread(self) -> Iterator[str]:
        yield from (remark.text for remark in self._remarks if remark.flag == NOT_READ)
        if self._unresolved:
            yield f"the variables that set {_list_names(self._unresolved.values())}"

    def record(self) -> dict[str, Any]:
        """Return options with the same effect in any folder and shell, without the values that were set aside.

        Raises InputError for a value or a backup that etcd would refuse.
        """
        unknown_names = {setting.name for setting in self._find_unknown() if setting.place}

        def withhold(settings: Sequence[Setting]) -> list[Setting]:
            names = {*self._set_aside, *unknown_names}
            return [setting._replace(value=WITHHELD) if setting.name in names else setting for setting in settings]

        options: dict[str, Any] = {}
        if self._file:
            options["config"] = [setting.as_flag() for setting in (*withhold(self._file), *self._remarks)]
        if self._variables:
            options[environment.OPTION] = [f"{one.variable}={one.text}" for one in withhold(self._variables)]
        if (flags := withhold(self._flags)) != self._flags:
            options["server_flags"] = [setting.as_flag() for setting in flags]
        if self._set_aside:
            options["tls"] = self.tls
        if self.backup:
            check_backup(self.backup)
            options["backup"] = str(self.backup)
        return options
