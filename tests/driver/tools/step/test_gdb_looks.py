"""What a page may have gdb do: look at a process, and nothing else."""

from __future__ import annotations

import pytest

from raftmon.driver.tools.step.console import Script
from raftmon.driver.tools.step.interpreter import check_gdb_command
from raftmon.setup.errors import InputError
from tests.driver.tools.step.fake import Stepped


@pytest.mark.parametrize(
    "command",
    [
        "info threads",
        "bt",
        "bt full",
        "thread apply all bt",
        "thread apply 1 2 info registers",
        "print x",
        "print/x *node->next[3]",
        "x/20i $pc",
        "p arr@5",
        "list raft.go:120",
        "ptype struct timespec",
        "info line main",
    ],
)
def test_what_looks_is_allowed(command: str) -> None:
    check_gdb_command(command)


@pytest.mark.parametrize(
    ("command", "named"),
    [
        ("shell touch x", "shell"),
        ("!touch x", "!touch"),
        ("| bt | sh", "|"),
        ("pipe bt | sh", "pipe"),
        ("python import os", "python"),
        ("py 1", "py"),
        ("source x", "source"),
        ("make all", "make"),
        ("thread apply all shell touch x", "shell"),
        ("thread apply all -q shell x", "-q"),
        ("frame apply all sh x", "frame"),
        ("call system", "call"),
        ("set logging on", "set"),
        ("dump memory x 0 1", "dump"),
        ("generate-core-file x", "gen"),
        ('print system("touch x")', "print"),
        ("print $_shell (1)", "print"),
        ("print x = 1", "print"),
        ("p x++", "p"),
        ("info line main\nshell touch x", "info"),
        ("continue", "continue"),
        ("kill", "kill"),
        ("", "gdb needs a command"),
        ("infos", "infos"),
        ("list `x`", "list"),
        ("thread apply all", "thread"),
    ],
)
def test_what_leaves_gdb_or_changes_the_process_is_refused_by_name(command: str, named: str) -> None:
    with pytest.raises(InputError) as refused:
        check_gdb_command(command)
    assert named in str(refused.value)


class _Page(Script):
    is_page = True


def test_only_a_page_is_bounded() -> None:
    lines = ["gdb n1 shell touch x", "gdb n1 info threads", "save /tmp/x.py", "save ../x.py", "save x.py"]
    said: list[str] = []
    page = Stepped(console=_Page(lines, said.append))
    assert "gdb's shell is not allowed on this page" in " ".join(said)
    assert "info threads of n1" in said
    assert list(page.world.kept) == ["x.py"]
    terminal = Stepped(*lines)
    assert "shell touch x of n1" in terminal.said
    assert list(terminal.world.kept) == ["/tmp/x.py", "../x.py", "x.py"]
