"""The status of a bug in the project that has it, and links that credit the bug's report."""

from __future__ import annotations

import re
from collections.abc import Sequence
from enum import StrEnum

from raftmon.driver.escaping import markdown_link, markdown_text


class BugStatus(StrEnum):
    """How far a bug is from its fix. The values are those of ``status`` in JSON."""

    FIXED = "fixed"
    FIX_PROPOSED = "fix proposed"
    REPORTED = "reported"
    NOT_REPORTED = "not reported yet"
    DOCUMENTED = "documented behaviour"
    UNKNOWN = "no fix known"
    """The scenario declares nothing about a report or a fix. Only a user's own scenario can have this status."""


_GITHUB_THREAD = re.compile(r"https://github\.com/(?P<repository>[^/]+/[^/]+)/(?:issues|pull)/(?P<number>\d+)")
_JIRA_ISSUE = re.compile(r"/browse/(?P<key>[A-Z]+-\d+)")
_HOST = re.compile(r"://(?:www\.)?(?P<host>[^/]+)")


def format_status(status: str, fixed_in: Sequence[str], note: str = "") -> str:
    """Return ``fixed in 3.4.38, 3.5.22`` or the status, followed by the note if there is one."""
    text = f"fixed in {', '.join(fixed_in)}" if fixed_in else str(status)
    return f"{text}; {note}" if note else text


def link_status(status: str, fixed_in: Sequence[str], source: str, note: str = "") -> str:
    """Return ``format_status`` as Markdown, with a link to ``source``, the evidence for the status."""
    text = format_status(status, fixed_in)
    linked = markdown_link(source, text) or markdown_text(text)
    return f"{linked}; {markdown_text(note)}" if note else linked


def link_report(address: str) -> str:
    """Return a Markdown link that is named after the report: ``etcd-io/etcd 13766``, ``KAFKA-19163``, ``jepsen.io``."""
    if thread := _GITHUB_THREAD.match(address):
        return markdown_link(address, f"{thread['repository']} {thread['number']}")
    if issue := _JIRA_ISSUE.search(address):
        return markdown_link(address, issue["key"])
    if site := _HOST.search(address):
        return markdown_link(address, site["host"])
    return ""
