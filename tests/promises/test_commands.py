"""Commands and imports that need no cluster, written for released mains: they end as they did then."""

from __future__ import annotations

import shlex
from collections.abc import Callable
from pathlib import Path

import pytest

from raftmon.driver.cli import main
from raftmon.monitor.rules.replay import replay

PROGRAMS = Path(__file__).with_name("programs")
COMMANDS = {
    "786a936": """
        0 check good.jsonl --checker toggle.py:Toggle
        1 check bad.jsonl --checker toggle.py:Toggle --html OUT/page.html
        2 check other.jsonl --checker toggle.py:Toggle
        0 check good.jsonl --checker toggle.py:Few --timeout 7 --memory 900
        2 check good.jsonl --checker toggle.py:Broken
        64 check good.jsonl --checker nobody
        64 check /nowhere
        1 check jepsen.edn --json
        0 check fine.edn
        1 check jepsen.log
        0 check kv.txt
        0 convert fine.edn OUT/one.jsonl
        0 convert OUT/one.jsonl OUT/two.edn.gz
        0 check OUT/two.edn.gz
        0 convert jepsen.edn OUT/three.log --to jepsen-log
        0 convert kv.txt OUT/four --to append-kv
        1 check --format edn OUT
    """,
    "1aaecc3": """
        1 check stale.jsonl --json
        0 check stale.jsonl --level sequential
        0 check stale.jsonl --level causal
        0 check stale.jsonl --level pram
        0 check stale.jsonl --level monotonic
        0 check stale.jsonl --level monotonic-reads
        0 check stale.jsonl --level read-your-writes
        0 check stale.jsonl --level monotonic-writes
        0 check stale.jsonl --level writes-follow-reads
        0 check stale.jsonl --model forgetful.py:Forgetful
        1 check stale.jsonl --initial 7
        2 check stale.jsonl --checker semaphore:permits=2
        1 check stale.jsonl --checker stores-agree --checker register
    """,
}
"""Release -> exit status and command, in their order. OUT is a folder."""


@pytest.mark.slow
@pytest.mark.usefixtures("by_old_names")
@pytest.mark.parametrize("release", COMMANDS)
def test_a_command_has_the_exit_status_that_it_had(
    release: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(PROGRAMS / release)
    (tmp_path / "jepsen.edn").write_bytes(Path("jepsen.edn").read_bytes() if release == "786a936" else b"")
    then = [line.split(maxsplit=1) for line in COMMANDS[release].strip().splitlines()]
    today = [[str(main(shlex.split(words.replace("OUT", str(tmp_path))))), words] for _, words in then]
    assert today == then, capsys.readouterr().err


@pytest.mark.usefixtures("by_old_names")
def test_every_answer_of_a_rules_file_does_what_it_did(monkeypatch: pytest.MonkeyPatch) -> None:
    """For each letter: whether the packet is dropped, and which copies leave late."""
    then = (
        "a now, b -, c -, d late, e -, f now, g now late late, h late, i now, j now, k now, l now, m now, n late late, "
        "o now, p now late"
    )
    monkeypatch.chdir(PROGRAMS / "786a936")
    today = []
    for letter in "abcdefghijklmnop":
        (outcome,) = replay(Path("all_answers.py"), [f'n1->n2 udp 4000->5000 "{letter}xyz"'])
        assert outcome.dropped is (not outcome.delays_ms)
        today.append(
            " ".join(
                [letter, *("late" if ms else "now" for ms in outcome.delays_ms)] if outcome.delays_ms else [letter, "-"]
            )
        )
    assert ", ".join(today) == then


THERE = """
import importlib, sys
def there(name):
    module, _, last = name.rpartition(".")
    try:
        return bool(importlib.import_module(name))
    except ImportError:
        return hasattr(importlib.import_module(module), last)
print([name for file in sys.argv[1:] for name in open(file).read().split() if not there(name)])
"""


@pytest.mark.slow
def test_every_module_that_a_released_page_names_can_be_imported(
    old_python: Callable[..., str], tmp_path: Path
) -> None:
    assert old_python("-c", THERE, *PROGRAMS.glob("*/modules.txt"), cwd=tmp_path) == "[]\n"


@pytest.mark.slow
def test_every_checker_class_can_be_used_alone(old_python: Callable[..., str], tmp_path: Path) -> None:
    program = PROGRAMS / "786a936" / "checker_classes.py"
    assert old_python(program, cwd=tmp_path) == program.with_suffix(".txt").read_text()
