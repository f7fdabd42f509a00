"""``raftmon search`` and ``step``, and the commands that take what they found, refuse bad input in a sentence."""

from __future__ import annotations

from pathlib import Path

import pytest

from raftmon.driver.cli import main
from tests.support.command_line import raftmon

EXAMPLES = Path(__file__).parents[4] / "examples"


@pytest.mark.servers
@pytest.mark.parametrize(
    ("words", "said"),
    [
        (["search", "--minutes", "0"], "--minutes is 0: give more than 0"),
        (["search", "--jobs", "0"], "--jobs is 0: give 1 to 64"),
        (["search", "--copies", "2"], "--copies is 2: it is a share"),
        (["search", "--late", "2"], "--late is 2: it is a share"),
        (["search", "--system", "kafka", "--late", "0.1"], "count on every message: leave"),
        (["search", "--faults", "all", "--late", "0.1"], "--late is about message orders"),
        (["search", "--faults", "all", "--losses", "0.1"], "--losses is about message orders"),
        (["search", "--faults", "halve"], "unknown fault 'halve': did you mean halves?"),
        (["search", "--never", "MsgFoo"], "--never MsgFoo: there is no such kind of message"),
        (["search", "-o", "found.txt"], "found.txt cannot be the scenario file"),
        (["replay", "none.py"], "there is no file none.py"),
        (["shrink", "none.py"], "there is no file none.py"),
        (["replay", "plain.py"], "plain.py has no STEPS"),
        (["shrink", "program.py", "--minutes", "0"], "--minutes is 0: give more than 0"),
        (["shrink", "program.py"], "program.py has the finding 'all is lost': give one of an object is gone, "),
        (["step", "none.py"], "there is no file none.py"),
        (["step", "plain.py"], "plain.py has no STEPS"),
        (["step", "--break", "MsgVoet"], "did you mean 'MsgVote'?"),
        (["step", "--break", "fault"], "there is none to stop at; say which with --fault"),
        (["step", "--system", "kafka"], "--system kafka: raftmon step debugs etcd, nats"),
        (["step", "--nodes", "0"], "--nodes is 0: a run needs at least 1"),
        (["step", "--system-option", "election_ms"], "write NAME=VALUE"),
        (["step", "--fault", "slow-links"], "slow-links: it would go on while the cluster stands still"),
    ],
)
def test_bad_input(
    words: list[str], said: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(tmp_path)
    scenario = 'Scenario(name="x", system="etcd", title="", seen="", needs="", affected=("etcd@3.4.23",))'
    text = f"from raftmon.scenario import Scenario\nSCENARIO = {scenario}\ndef play(stage):\n    return None\n"
    Path("plain.py").write_text(text)
    Path("program.py").write_text(f'{text}PROGRAM = {{"finding": "all is lost", "steps": []}}\n')
    assert main(words) == 64
    assert said in capsys.readouterr().err


@pytest.mark.sandbox
@pytest.mark.parametrize("words", [("run",), ("search", "--only", "api", "--minutes", "1")], ids=["run", "search"])
def test_a_missing_server_is_bad_input_and_said_once(tmp_path: Path, words: tuple[str, ...]) -> None:
    adapter = (EXAMPLES / "systems" / "my_system.py").read_text()
    (tmp_path / "mine.py").write_text(adapter.replace("(sys.executable,", '("no-such-server",'))

    done = raftmon(*words, "--system", "mine.py", cwd=tmp_path)

    assert done.returncode == 64, done.stdout + done.stderr
    assert (done.stdout + done.stderr).count("cannot start no-such-server on n1") == 1


def test_an_own_system_needs_a_codec_that_cuts_its_messages(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    codec = tmp_path / "codec.py"
    codec.write_text((EXAMPLES / "codecs" / "my_codec.py").read_text().replace("unit=unit_of(MyTap)", "unit=None"))
    words = ["search", "--system", str(EXAMPLES / "systems" / "toy_system.py")]
    assert main(words) == 64
    assert "no codec reads what my-raft says: give one with --codec (a name or FILE.py)" in capsys.readouterr().err
    assert main([*words, "--codec", str(codec)]) == 64
    assert "its codec has no unit (" in capsys.readouterr().err


def test_an_own_system_whose_connections_count_on_every_message_is_searched_in_order(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """Its codec says so, as each over gRPC does."""
    codec = tmp_path / "codec.py"
    codec.write_text((EXAMPLES / "codecs" / "my_codec.py").read_text().replace("unit=", "in_order=True, unit="))
    words = ["search", "--system", str(EXAMPLES / "systems" / "toy_system.py"), "--copies", "0.1"]
    assert main([*words, "--codec", str(codec)]) == 64
    assert "count on every message: leave --copies" in capsys.readouterr().err
