"""Real shells complete commands, options, systems, faults, scripts and runs."""

import subprocess

import pytest

from raftmon.driver.cli.completion import write_completion
from tests.support.terminal import Terminal

pytestmark = pytest.mark.slow

CASES = {
    "raftmon timel": "timeline",
    "raftmon run --durat": "--duration",
    "raftmon run --system pysyn": "pysyncobj",
    "raftmon run --fault kill-lea": "kill-leader",
    "raftmon test sani": "sanity",
    "raftmon timeline etcd-reg": "etcd-register/20260101T000000Z",
    "raftmon explain peers.": "peers.pcap",
}
SHELLS = [
    pytest.param(["bash", "--norc", "-i"], "source ./script", id="bash"),
    pytest.param(
        ["zsh", "-f", "-i"],
        "autoload compinit; compinit -uD; source ./script",
        id="zsh",
        marks=pytest.mark.programs("zsh"),
    ),
]


def prepare(folder, shell):
    (folder / "script").write_text(write_completion(shell))
    (folder / "store" / "etcd-register" / "20260101T000000Z").mkdir(parents=True)
    (folder / "peers.pcap").touch()


@pytest.mark.parametrize(("shell", "loading"), SHELLS)
def test_the_tab_key_completes_a_command_line(tmp_path, shell, loading):
    prepare(tmp_path, shell[0])
    with Terminal(shell, cwd=tmp_path) as terminal:
        terminal.send(f"{loading}; echo load$((1+1))ed\n")
        terminal.wait_for("load2ed")
        for typed, word in CASES.items():
            terminal.send(f"{typed}\t")
            terminal.wait_for(f"{typed.rpartition(' ')[0]} {word}", 30)
            terminal.send("\x15")  # Ctrl-U


@pytest.mark.parametrize(("shell", "loading"), SHELLS)
def test_a_name_is_completed_whole_and_never_executed(tmp_path, shell, loading):
    prepare(tmp_path, shell[0])
    runs = {"my": "my run/1", r"my\ r": "my run/1", "kil": "kill-n(n=1),halves/1", "x": "x$(touch MARK)/1"}
    for run in runs.values():
        (tmp_path / "store" / run).mkdir(parents=True, exist_ok=True)
    (tmp_path / "y `touch MARK`.pcap").touch()

    with Terminal(shell, cwd=tmp_path) as terminal:
        terminal.send(f'{loading}; raftmon() {{ echo "$3 got <$2>"; }}; echo load$((1+1))ed\n')
        terminal.wait_for("load2ed")
        for number, (typed, name) in enumerate({**runs, "y": "y `touch MARK`.pcap"}.items()):
            terminal.send(f"raftmon explain {typed}\t {number}\n")
            terminal.wait_for(f"{number} got <{name}>", 30)
    assert not (tmp_path / "MARK").exists()


@pytest.mark.programs("fish")
def test_fish_completes_a_command_line(tmp_path):
    prepare(tmp_path, "fish")
    for typed, word in CASES.items():
        command = ["fish", "--no-config", "-c", f"source ./script; complete -C '{typed}'"]
        offers = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=True).stdout
        assert [line.partition("\t")[0] for line in offers.splitlines()][:1] == [word]
