"""Repeats a recorded run: reads its configuration from a folder, and writes it as options of ``raftmon run``.

The folder may be untrusted. Code in it (rules files, an adapter or workload in Python, a server binary that is not from
raftmon's own cache) is executed only if the user allows it. Every value must have its documented type. The workload
gets the recorded parameters, whatever their current defaults are.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import fields, replace
from pathlib import Path
from typing import Any

from raftmon.adapters import environment
from raftmon.adapters.hooks import hooks
from raftmon.adapters.options import format_system_option
from raftmon.adapters.registry import SYSTEMS, hide_options
from raftmon.driver.quantities import plain_number
from raftmon.driver.run.config import RunConfig
from raftmon.driver.storage.private_data import read_private_commands
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.repetition import Repetition, read_repetition
from raftmon.driver.storage.run_folder import CONFIG, RunFolder
from raftmon.driver.storage.trust import check_code
from raftmon.driver.workloads.registry import workload_kind
from raftmon.setup.binaries.servers import cache_folder
from raftmon.setup.errors import InputError
from raftmon.setup.plugins.registry import is_file
from raftmon.setup.util.shell_commands import format_command, shorten_path

_FAULT_FILE = re.compile(r"[^()@,]+\.py(?=[(@,:]|$)", re.IGNORECASE)

_MAY_RUN_CODE = re.compile(
    r"/|cmd|command|exec|eval|agent|module|plugin|preload|init|OnError|OnOutOfMemory|class-?path|-cp\b|-jar\b", re.I
)
"""Flags of servers that can start a program, load code or name a file (Redis, MariaDB, Java)."""


def replayed(folder: RunFolder, *, trusted: bool, has_own_programs: bool = False) -> RunConfig:
    """Return the configuration of the run in ``folder``, including its seed.

    If the caller ``has_own_programs``, it replaces the recorded ones.
    Raises InputError if it is unreadable or invalid, or if it would execute code without ``trusted``.
    """
    recording = Recording(folder)
    if damage := recording.find_config_damage():
        raise InputError(f"--replay: {folder.path / CONFIG} has a value that no run of raftmon writes: {damage}")
    settings = recording.settings
    if recording.is_attached:
        raise InputError(f"--replay: raftmon did not start the cluster of {folder.path}: use raftmon monitor again")
    if repetition := read_repetition(recording.config):
        raise InputError(_describe_refusal(folder, repetition))
    if not settings.system:
        raise InputError(f"--replay: {folder.path} has no {CONFIG} that can be read: name the folder of a whole run")

    commands = read_private_commands(folder)
    config = RunConfig.from_settings(settings if commands is None else replace(settings, programs=commands))
    if settings.arguments_left_out and commands is None and not has_own_programs:
        raise InputError(_ask_for_programs(folder, config))
    code = [each for each in code_of(config) if not (has_own_programs and each in config.programs)]
    check_code(code, f"--replay: {folder.path / CONFIG}", trusted=trusted)
    config = _without_callers_environment(config)
    parameters = recording.config.workload
    return config if parameters is None else _with_parameters(config, parameters)


def _ask_for_programs(folder: RunFolder, config: RunConfig) -> str:
    words = [f"--client={program} ARGUMENTS" for program in config.programs]
    for name in ("instances", "client_timeout_s", "client_user"):
        if (value := getattr(config, name)) is not None:
            words += _format_option(name, value)
    command = format_command("raftmon", "run", "--replay", shorten_path(folder.path), *words)
    return f"this export lacks the arguments of its program. Give them again: {command}"


def _describe_refusal(folder: RunFolder, repetition: Repetition) -> str:
    kind = repetition.kind
    problem = (
        f'{shorten_path(folder.path)} is the run of the {kind} "{repetition.title}", whose steps cannot be replayed'
    )
    if not repetition.command:
        return f"{problem}, and it has no record of its options: run the {kind} again as you did then"
    return f"{problem}. Repeat the {kind} instead: {repetition.command}"


def _without_callers_environment(config: RunConfig) -> RunConfig:
    """Return a configuration whose nodes get no variables such as ``ETCD_*`` except the recorded ones."""
    if config.system not in SYSTEMS or environment.OPTION in config.options:
        return config

    prefix = hooks(SYSTEMS[config.system].load()).environment_prefix
    # Without the option, the nodes would inherit such variables from this process. An empty list prevents that.
    if not environment.choose_variables(prefix, {}):
        return config
    return replace(config, options={**config.options, environment.OPTION: []})


def _with_parameters(config: RunConfig, recorded: Mapping[str, Any]) -> RunConfig:
    """Return the configuration with the recorded parameters of the workload, if their defaults have changed."""
    parameters = workload_kind(config.workload).parameters()
    current = {name: parameter.default for name, parameter in parameters.items()} | config.workload_parameters()
    changed = {
        name: value
        for name, value in recorded.items()
        if name in current and current[name] != value and isinstance(value, str | int | float)
    }

    unchanged_options = [
        option for option in config.workload_options if option.partition("=")[0].strip() not in changed
    ]
    options = (*unchanged_options, *(f"{name}={value}" for name, value in changed.items()))
    return replace(config, workload_options=options) if changed else config


def code_of(config: RunConfig) -> list[str]:
    """Return the files that a run executes and raftmon did not download itself, and flags that refer to files."""
    plugins = (*config.codecs, config.system, config.workload, config.topology)
    code = [*config.programs, *config.scripts, *(name for name in plugins if is_file(name))]
    code += [name.strip() for name in _FAULT_FILE.findall(config.faults)]

    is_command = config.system in SYSTEMS and SYSTEMS[config.system].server_is_command
    for server in (config.adapter_options().get("server"), *config.servers.values()):
        if server is None:
            continue
        was_downloaded = not is_command and Path(server).resolve().is_relative_to(cache_folder().resolve())
        if not was_downloaded:
            code.append(str(server))

    settings: list[Any] = list(config.server_flags)
    for name, value in config.options.items():
        # The adapter sets aside every path among the recorded settings of a file.
        is_sorted = name == "config" and isinstance(value, list) and config.system in SYSTEMS
        if name != "server" and not is_sorted:
            settings += value if isinstance(value, list) else [value]
    return code + [setting for setting in settings if isinstance(setting, str) and _MAY_RUN_CODE.search(setting)]


_OPTIONS = {
    "codecs": "codec",
    "faults": "fault",
    "monitored": "no-monitor",
    "programs": "client",
    "record": "no-record",
    "rules": "rule",
    "rule_options": "rule-option",
    "scripts": "rules",
    "server_flags": "server-flag",
    "workload_options": "workload-option",
}
"""Field of RunConfig -> option of ``raftmon run``, if its name is another one."""
_UNITS = {"_s": "s", "_ms": "ms", "_percent": "%"}
"""How a field's name ends -> the unit of the option's value."""


def _format_option(field_name: str, value: Any) -> list[str]:
    """Return the words for a field that differs from its default: ``op_timeout_s`` 3 is ``--op-timeout 3s``."""
    unit_suffix = next((suffix for suffix in _UNITS if field_name.endswith(suffix)), "")
    regular_name = field_name.removesuffix(unit_suffix).replace("_", "-")
    option = f"--{_OPTIONS.get(field_name, regular_name)}"
    if isinstance(value, bool):
        return [option]
    if isinstance(value, tuple):
        return [f"{option}={item}" for item in value]  # an item may begin with a dash
    if unit_suffix:
        return [option, f"{plain_number(value)}{_UNITS[unit_suffix]}"]
    return [option, f"{value}"]


def options_of(config: RunConfig) -> list[str]:
    """Return the options of ``raftmon run`` that create this configuration, including the seed, without defaults."""
    defaults = RunConfig()
    servers = [f"{node}={spec}" for node, spec in config.servers.items()]
    if config.server is not None:
        servers.append(config.server)
    words = ["--server", ",".join(servers)] if servers else []

    for field in fields(RunConfig):
        name = field.name
        value = getattr(config, field.name)
        if name not in ("server", "servers", "options", "seed") and value != getattr(defaults, name):
            words += _format_option(name, value)

    # Earlier releases recorded passwords. The file of another system is not loaded, because the run may be untrusted.
    options = hide_options(config.system, config.options) if config.system in SYSTEMS else config.options
    # Of the adapter's options, "lie" has its own flag.
    for name, value in options.items():
        if name == "lie" and isinstance(value, list):
            words.append(f"--lie={','.join(value)}")
        elif name != "lie_seed":  # it is the seed
            words.append(f"--system-option={format_system_option(name, value)}")
    return [*words, "--seed", config.seed]
