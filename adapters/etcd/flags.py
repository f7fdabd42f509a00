"""etcd's flags and ``ETCD_*`` variables: their syntax, and their names in each version.

etcd 3.6 renamed the ``--experimental-…`` flags, and refuses both names together. A setting has one name here, so one
list of settings starts every version, also after an upgrade of the cluster.
"""

from __future__ import annotations

import functools
import re
import subprocess
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from raftmon.setup.binaries.servers import resolve
from raftmon.setup.errors import InputError

ENVIRONMENT_PREFIX = "ETCD_"
_EXPERIMENTAL = "experimental-"
_VERSION_WITH_NEW_NAMES = (3, 6)
_FLAG = re.compile(r"--?([A-Za-z][\w.-]*)(?:(?:=|\s+)(.*))?", re.DOTALL)
_GATE_PREFIX = "feature-gates="

_GATES = {
    "compact-hash-check-enabled": "CompactHashCheck",
    "enable-lease-checkpoint": "LeaseCheckpoint",
    "enable-lease-checkpoint-persist": "LeaseCheckpointPersist",
    "initial-corrupt-check": "InitialCorruptCheck",
    "set-member-localaddr": "SetMemberLocalAddr",
    "stop-grpc-service-on-defrag": "StopGRPCServiceOnDefrag",
    "txn-mode-write-with-shared-buffer": "TxnModeWriteWithSharedBuffer",
}
"""Boolean flags that became feature gates."""
_FLAG_OF_GATE = {gate: name for name, gate in _GATES.items()}
_GRADUATED = (
    "bootstrap-defrag-threshold-megabytes",
    "compact-hash-check-time",
    "compaction-batch-limit",
    "compaction-sleep-interval",
    "corrupt-check-time",
    "downgrade-check-time",
    "max-learners",
    "memory-mlock",
    "peer-skip-client-san-verification",
    "snapshot-catchup-entries",
    "warning-apply-duration",
    "warning-unary-request-duration",
    "watch-progress-notify-interval",
)
"""Flags that only lost their prefix."""


class Setting(NamedTuple):
    """A flag without its dashes, and its value, which is None for a bare flag.

    ``variable`` is the name of the variable that sets it, if one does. ``place`` is its file and line, if it has any.
    """

    flag: str
    value: str | None
    variable: str = ""
    place: str = ""

    @property
    def name(self) -> str:
        """The name that is the same in all versions."""
        return self.flag.removeprefix(_EXPERIMENTAL)

    @property
    def text(self) -> str:
        """The value as etcd takes it."""
        return "true" if self.value is None else self.value

    @property
    def is_on(self) -> bool:
        """Whether the value is neither empty nor false."""
        return self.text.lower() not in ("", "false", "f", "0")

    @property
    def depends_on_version(self) -> bool:
        """Whether the versions of etcd differ in the flag's name."""
        return self.flag.startswith((_EXPERIMENTAL, _GATE_PREFIX)) or self.flag in _GRADUATED

    def as_flag(self) -> str:
        """Return the word for a command line."""
        return f"--{self.flag}" if self.value is None else f"--{self.flag}={self.value}"


def parse_flags(words: Iterable[str]) -> list[Setting]:
    """Parse ``--name=value``, ``--name value`` in one word or two, and ``--name``. Raises InputError."""
    return parse_placed_flags((word, "") for word in words)


def parse_placed_flags(words: Iterable[tuple[str, str]]) -> list[Setting]:
    """Return ``parse_flags`` for pairs of a word and its place."""
    settings: list[Setting] = []
    for word, place in words:
        if match := _FLAG.fullmatch(word.strip()):
            settings.append(Setting(match[1], match[2], place=place))
        elif not settings:
            raise InputError(
                f"{place or 'the server flags'}: {word.partition('=')[0]!r} is no flag: write --NAME=VALUE"
            )
        elif settings[-1].value is None:
            settings[-1] = settings[-1]._replace(value=word)
        else:  # a list of flags that is given as one text has been split at every comma
            settings[-1] = settings[-1]._replace(value=f"{settings[-1].value},{word}")
    return settings


def parse_variable(assignment: str, place: str = "") -> Setting:
    """Parse ``ETCD_NAME=VALUE``."""
    name, _, value = assignment.partition("=")
    return Setting(name.removeprefix(ENVIRONMENT_PREFIX).lower().replace("_", "-"), value, name, place)


def split_gates(settings: Iterable[Setting]) -> Iterator[Setting]:
    """Yield the settings with one for each feature gate, so that a gate can be replaced without the others."""
    for setting in settings:
        if setting.flag != "feature-gates":
            yield setting
            continue
        for pair in filter(None, setting.text.replace(" ", "").split(",")):
            gate, _, value = pair.partition("=")
            flag = _EXPERIMENTAL + _FLAG_OF_GATE[gate] if gate in _FLAG_OF_GATE else _GATE_PREFIX + gate
            yield setting._replace(flag=flag, value=value)


def translate_flags(flags: Sequence[str], version: tuple[int, ...]) -> tuple[str, ...]:
    """Return the flags with their names in this version of etcd. They stay if the version is not one of etcd 3."""
    if version < (3,):
        return tuple(flags)

    translated = []
    gates = []
    for setting in split_gates(parse_flags(flags)):
        if version < _VERSION_WITH_NEW_NAMES:
            prefix = _EXPERIMENTAL if setting.flag in _GRADUATED else ""
            translated.append(setting._replace(flag=prefix + setting.flag).as_flag())
        elif setting.name in _GATES:
            gates.append(f"{_GATES[setting.name]}={setting.text}")
        else:
            translated.append(setting._replace(flag=setting.name).as_flag())

    if gates:
        translated.append(f"--{_GATE_PREFIX}{','.join(gates)}")
    return tuple(translated)


@functools.cache
def version_numbers(binary: str) -> tuple[int, ...]:
    """Return the version that the binary reports, such as ``(3, 7, 4)``. Empty if it reports none."""
    return tuple(int(number) for number in re.findall(r"\d+", resolve(binary).version)[:3])


def spell_flags(settings: Sequence[Setting], binary: str) -> tuple[str, ...]:
    """Return the flags for settings, as a binary takes them."""
    flags = tuple(setting.as_flag() for setting in settings)
    if any(setting.depends_on_version for setting in settings):  # else the version is not needed
        return translate_flags(flags, version_numbers(binary))
    return flags


@functools.cache
def _try_flags(binary: str, flags: tuple[str, ...]) -> str:
    """Return what a binary prints for flags, without starting a server. ``--help`` does not list all flags."""
    process = subprocess.run([binary, "--version", *flags], capture_output=True, text=True, check=False)
    return process.stderr + process.stdout


def find_unknown(settings: Sequence[Setting], binary: str) -> list[Setting]:
    """Return the settings that a binary does not have. Raises InputError if it refuses a value from a file."""
    output = _try_flags(binary, spell_flags(settings, binary)) if settings else ""
    is_unknown = "flag provided but not defined" in output or "unrecognized feature gate" in output
    refusal = re.search(r"^(invalid (boolean )?value|flag needs an argument|bad flag syntax).*", output, re.MULTILINE)
    if not is_unknown and refusal is None:
        return []

    if middle := len(settings) // 2:
        return find_unknown(settings[:middle], binary) + find_unknown(settings[middle:], binary)
    if is_unknown:
        return list(settings)
    if refusal and settings[0].place:
        raise InputError(f"{settings[0].place}: etcd says: {refusal[0]}; correct that value")
    return []
