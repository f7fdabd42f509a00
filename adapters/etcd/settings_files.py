"""Reads the files in which operators keep etcd's settings. The content decides which kind of file it is.

Whatever could hold settings is either read, or named as not read. Messages never quote a line, which may have a secret.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from pathlib import Path

from raftmon.adapters.etcd.flags import Setting
from raftmon.adapters.etcd.settings import NOT_READ, REMARKS
from raftmon.adapters.etcd.settings_containers import Manifests, list_words, parse_compose
from raftmon.adapters.etcd.settings_shell import is_environment, parse_environment, parse_k3s_arguments
from raftmon.adapters.etcd.settings_text import WANTED, TextBudget, name_unread, read_text
from raftmon.adapters.etcd.settings_yaml import parse_configuration, parse_documents
from raftmon.setup.errors import InputError

_KEY_OF_K3S = re.compile(r"cluster-init|tls-san\+?|write-kubeconfig.*|kube.*-arg\+?|etcd-(expose-metrics|snapshot-.*)")
_KEYS_OF_BOTH = {"data-dir", "debug"}
_MAX_FLAG_BYTES = 64 << 10  # of all together, which must fit on a command line


def read_settings(path: Path) -> list[Setting]:
    """Return the settings in a file, except empty ones, and the ``REMARKS`` on it. Raises InputError."""
    text = read_text(path)
    parse = parse_environment if is_environment(text) else _parse_yaml
    try:
        settings = [each for each in parse(text, path, TextBudget()) if each.value != "" and each.flag[:1].isalpha()]
    except RecursionError as error:
        raise InputError(f"{path} nests too deeply: {WANTED}") from error

    _check_values(settings, path)
    if all(setting.flag in REMARKS for setting in settings):
        unread = "; ".join(setting.text for setting in settings if setting.flag == NOT_READ)
        exception = f", unless they are in what was not read ({unread})" if unread else ""
        raise InputError(f"{path} has no settings of etcd{exception}: {WANTED}")
    return settings


def _check_values(settings: Sequence[Setting], path: Path) -> None:
    size = 0
    for setting in settings:
        flag = setting.as_flag()
        size += len(flag.encode(errors="replace"))
        if size > _MAX_FLAG_BYTES:
            raise InputError(f"{setting.place or path}: the settings have more than 64 KiB: shorten the longest")
        if any(character == "\0" or "\ud800" <= character <= "\udfff" for character in flag):
            raise InputError(f"{setting.place or path}: this has a NUL or another character that is no text: remove it")


def _parse_yaml(text: str, path: Path, budget: TextBudget) -> Iterator[Setting]:
    manifests = []
    for document in filter(None, parse_documents(text, str(path), budget)):
        of_k3s = [*list_words(document.find("etcd-arg")), *list_words(document.find("etcd-arg+"))]
        if document.find("kind"):
            manifests.append(document)
        elif document.find("services").fields:
            yield from parse_compose(document, path.parent)
        elif of_k3s or any(map(_KEY_OF_K3S.fullmatch, document.fields)):
            yield from parse_k3s_arguments(of_k3s, document.place)
        elif document.fields:
            yield from parse_configuration(document)
            if _KEYS_OF_BOTH.issuperset(document.fields):
                yield name_unread("k3s's timers, if this is its file (give its server/db/etcd/config)")
        elif document.is_scalar:
            raise InputError(f"{document.place}: this is not NAME: VALUE: {WANTED}")
        else:
            yield name_unread(f"the document in line {document.line}")
    yield from Manifests(manifests, budget).list_settings()
