"""Reads the files in which operators keep etcd's settings: etcd's YAML, an environment file, or a pod's manifest.

The content decides which it is. Messages never quote a line, because it may have a secret.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

import yaml

from raftmon.adapters.etcd.flags import ENVIRONMENT_PREFIX, Setting, parse_placed_flags, parse_variable
from raftmon.setup.errors import InputError
from raftmon.setup.util.toml_files import read_typed_text

_WANTED = "give etcd's YAML file, a file of ETCD_NAME=VALUE lines, or the manifest of etcd's pod"
_MOST_BYTES = 1 << 20
_ASSIGNMENT = re.compile(r"\s*(?:export\s+)?([A-Za-z_]\w*)\s*=\s*(.*)")
_REMARK = re.compile(r"\s*([#;].*|\[[\w ]+\]\s*)?")
_REFERENCE = re.compile(r"\$(?:\{(\w+)\}|\((\w+)\)|(\w+))")
_BEFORE_COMMENT = re.compile(r"""(?:"(?:\\.|[^"\\])*"|'[^']*'|\S|\s(?!#))*""")
_FLAG_VARIABLES = ("DAEMON_ARGS", "ETCD_ARGS", "ETCD_OPTS", "ETCD_OPTIONS")
_TLS_SECTIONS = {"client-transport-security": "", "peer-transport-security": "peer-"}
_DURATION = re.compile(r"(?!heartbeat-interval|election-timeout|proxy-).*-(interval|timeout|time|duration)")
"""The keys whose number means nanoseconds, while their flag needs a unit."""

PlacedWords = Sequence[tuple[str, str]]


def read_settings(path: Path) -> list[Setting]:
    """Return the settings in a file, except empty ones. Raises InputError."""
    text = _read_text(path)
    first_line = next((line for line in text.split("\n") if not _REMARK.fullmatch(line)), "")
    is_environment = _ASSIGNMENT.match(first_line) or re.search(r"^(export +)?ETCD_\w+=", text, re.MULTILINE)
    parse = _parse_environment if is_environment else _parse_yaml
    settings = [setting for setting in parse(text, path) if setting.value != "" and setting.flag[:1].isalpha()]
    if not settings:
        raise InputError(f"{path} has no settings of etcd: {_WANTED}")
    return settings


def _read_text(path: Path) -> str:
    try:
        if path.stat().st_size > _MOST_BYTES or not path.is_file():  # several processes read it, so no pipe will do
            raise InputError(f"{path} is not a file of settings: {_WANTED}")
        text = read_typed_text(path)
    except OSError as error:
        raise InputError(f"the settings in {path} cannot be read ({error.strerror}): {_WANTED}") from error
    except UnicodeDecodeError:  # settings are ASCII, so the code page of a comment does not matter
        text = path.read_text(encoding="ascii", errors="replace")
    text = text.replace("\N{NO-BREAK SPACE}", " ").removesuffix("\x1a")
    return "\n".join(line.rstrip() for line in text.split("\n"))


def _join_lines(text: str) -> Iterator[tuple[int, str]]:
    """Yield each line that is no remark, with its number and its continuations."""
    lines = ((number, line) for number, line in enumerate(text.split("\n"), 1) if not line.lstrip().startswith("#"))
    for number, line in lines:
        parts = [line]
        while parts[-1].endswith("\\"):
            parts.append(next(lines, (0, ""))[1])
        if not _REMARK.fullmatch(line):
            yield number, "".join(part.removesuffix("\\") for part in parts)


def _split_words(text: str, place: str) -> list[str]:
    try:
        return shlex.split(_BEFORE_COMMENT.findall(f" {text}")[0])
    except ValueError as error:
        raise InputError(f"{place}: a quote is not closed: close it, or end the line with a backslash") from error


def _expand(text: str, variables: Mapping[str, str]) -> str:
    """Replace the references to variables that the file has defined."""
    return _REFERENCE.sub(lambda match: variables.get(match[1] or match[2] or match[3], match[0]), text)[:_MOST_BYTES]


def _parse_environment(text: str, path: Path) -> Iterator[Setting]:
    """Yield the settings of a file for a shell or for systemd, or of a unit of systemd."""
    variables: dict[str, str] = {}
    for number, line in _join_lines(text):
        place = f"{path}, line {number}"
        if not (match := _ASSIGNMENT.match(line)):
            raise InputError(f"{place}: this is not NAME=VALUE: correct the line, or begin it with #")
        name = match[1]
        words = [_expand(word, variables) for word in _split_words(match[2], place)]
        variables[name] = " ".join(words)

        if name == "Environment":
            yield from (parse_variable(word, place) for word in words if word.startswith(ENVIRONMENT_PREFIX))
        elif name == "EnvironmentFile":
            yield Setting("environment-file", variables[name], name, place)
        elif name == "ExecStart":
            yield from _parse_command([(word, place) for word in words])
        elif name in _FLAG_VARIABLES:
            yield from parse_placed_flags((word, place) for word in _split_words(variables[name], place))
        elif name.startswith(ENVIRONMENT_PREFIX):
            yield parse_variable(f"{name}={variables[name]}", place)


def _parse_command(words: PlacedWords) -> list[Setting]:
    """Return the flags of a command that starts etcd, itself or through a shell."""
    if words and Path(words[0][0]).name in ("sh", "bash"):
        script, place = words[-1]
        lines = [line for _, line in _join_lines(script) if re.search(r"\betcd\s+-", line)]
        words = [(word, place) for line in lines[-1:] for word in _split_words(line, place)]
    first_flag = next((index for index, (word, _) in enumerate(words) if word.startswith("-")), len(words))
    return parse_placed_flags(words[first_flag:])


def _parse_yaml(text: str, path: Path) -> Iterator[Setting]:
    try:
        documents = list(yaml.compose_all(text, yaml.SafeLoader))
    except yaml.MarkedYAMLError as error:
        has_unfinished_token = isinstance(error, yaml.scanner.ScannerError) and error.context_mark
        mark = error.context_mark if has_unfinished_token else error.problem_mark
        line = mark.line + 1 if mark else 1
        raise InputError(f"{path}, line {line}: this is not YAML ({error.problem}): correct the line") from error
    except yaml.reader.ReaderError as error:
        line = text.count("\n", 0, error.position) + 1
        raise InputError(f"{path}, line {line}: this is not text: {_WANTED}") from error
    except RecursionError as error:
        raise InputError(f"{path} nests too deeply: {_WANTED}") from error

    for document in documents:
        if _find(document, "kind"):
            yield from _parse_manifest(document, path)
        elif isinstance(document, yaml.MappingNode):
            yield from _parse_configuration(document, path)
        elif document.value:
            raise InputError(f"{_locate(document, path)}: this is not NAME: VALUE: {_WANTED}")


def _locate(node: yaml.Node, path: Path) -> str:
    return f"{path}, line {node.start_mark.line + 1}"


def _list_pairs(node: yaml.Node | None) -> list[tuple[yaml.Node, yaml.Node]]:
    return list(node.value) if isinstance(node, yaml.MappingNode) else []


def _list_items(node: yaml.Node | None) -> list[yaml.Node]:
    return list(node.value) if isinstance(node, yaml.SequenceNode) else []


def _find(node: yaml.Node | None, *keys: str) -> yaml.Node | None:
    for key in keys:
        node = next((value for name, value in _list_pairs(node) if name.value == key), None)
    return node


def _read_scalar(node: yaml.Node | None, path: Path) -> str:
    """Return a value as a flag takes it."""
    if node is None or node.tag.endswith(":null"):
        return ""
    if not isinstance(node, yaml.ScalarNode):
        raise InputError(f"{_locate(node, path)}: etcd takes a single value here: check the indentation")
    text = str(node.value)
    if node.tag.endswith(":bool"):
        return "true" if text.lower() in ("true", "yes", "on") else "false"
    if node.style is None and re.fullmatch(r"\d{1,20}(\.\d+)?[eE]\+?\d\d?", text):  # as templates write large numbers
        return f"{float(text):.0f}"
    return text.replace("_", "") if node.tag.endswith(":int") else text


def _parse_configuration(document: yaml.Node, path: Path) -> Iterator[Setting]:
    """Yield the settings of the file that etcd's ``--config-file`` takes."""
    for key, node in _list_pairs(document):
        name = _read_scalar(key, path)
        if name not in _TLS_SECTIONS:
            yield _parse_entry(name, node, path)
            continue
        for inner_key, inner_node in _list_pairs(node):
            inner_name = _read_scalar(inner_key, path).replace("allowed-", "cert-allowed-")
            yield _parse_entry(_TLS_SECTIONS[name] + inner_name, inner_node, path)


def _parse_entry(name: str, node: yaml.Node, path: Path) -> Setting:
    place = _locate(node, path)
    if not re.fullmatch(r"[A-Za-z][\w.-]*", name):
        raise InputError(f"{place}: this is not the name of a setting: write NAME: VALUE")
    if name.startswith("discovery") and _list_pairs(node):
        return Setting(name, None, place=place)

    items = _list_items(node) if isinstance(node, yaml.SequenceNode) else [node]
    value = ",".join(_read_scalar(item, path) for item in items)
    if name.startswith(ENVIRONMENT_PREFIX):
        return parse_variable(f"{name}={value}", place)
    if value.isdigit() and _DURATION.fullmatch(name):
        value += "ns"
    return Setting(name.lower(), value, place=place)


def _parse_manifest(document: yaml.Node, path: Path) -> Iterator[Setting]:
    """Yield the settings of etcd's container in a pod, or in a template of pods."""
    pod = _find(document, "spec", "template") or document
    containers = {_read_scalar(_find(one, "name"), path): one for one in _list_items(_find(pod, "spec", "containers"))}
    name = min((name for name in containers if "etcd" in name), key=len, default="")
    container = containers.get(name)

    variables: dict[str, str] = {}
    for entry in _list_items(_find(container, "env")):
        name = _read_scalar(_find(entry, "name"), path)
        if (value := _find(entry, "value")) is not None:
            variables[name] = _expand(_read_scalar(value, path), variables)
        if name.startswith(ENVIRONMENT_PREFIX):
            yield parse_variable(f"{name}={variables.get(name, f'$({name})')}", _locate(entry, path))

    nodes = [*_list_items(_find(container, "command")), *_list_items(_find(container, "args"))]
    yield from _parse_command([(_expand(_read_scalar(node, path), variables), _locate(node, path)) for node in nodes])
