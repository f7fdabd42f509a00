"""The options with which ``raftmon messages`` selects messages."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass


@dataclass(frozen=True, kw_only=True)
class PreviewConfig:
    """The rules of a dry run, and the codecs that decode their messages."""

    rules: Sequence[str] = ()
    rule_files: Sequence[str] = ()
    rule_options: Sequence[str] = ()  # K=V
    codecs: Sequence[str] = ()


@dataclass(frozen=True, kw_only=True)
class MessageQuery:
    """Which messages to select. Seconds count from the recording's ``zero_ns``."""

    where: str | None = None  # in the language of docs/reference/filters.md
    kinds: Sequence[str] = ()
    sender: str | None = None
    receiver: str | None = None
    term: int | None = None
    since_s: float | None = None
    until_s: float | None = None
    around: int | None = None  # the index of an invocation in the history
    lost: bool = False  # only messages that never arrived
    limit: int | None = None
    follow: bool = False  # wait for new messages until the recording is finished
    preview: PreviewConfig | None = None  # only messages on which these rules would act
