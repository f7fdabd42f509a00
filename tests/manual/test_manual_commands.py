"""Every command and every piece of Python in README and docs is run, unless ``NOT_RUN`` gives the reason.

One run of a cluster serves them all, while it is on and afterwards. What is not run is read by its command's own
parser, and of ``raftmon run`` the plan is made. ``test_guides.py`` also runs the long commands of the main guides.
"""

from __future__ import annotations

import ast
import os
import re
import shlex
import subprocess
import sys
from importlib import import_module
from pathlib import Path

import orjson
import pytest

from raftmon.adapters.registry import system
from raftmon.driver.cli import main
from raftmon.driver.cli.commands import command_module
from raftmon.driver.cli.run_options import config_of
from raftmon.driver.run.plan import make_plan
from raftmon.setup.binaries.servers import resolve
from raftmon.setup.util.waiting import eventually
from tests.support.command_line import command_line
from tests.support.machine import tshark_command
from tests.support.manual_pages import FENCED, list_blocks, list_commands, list_written_pages
from tests.tools.samples import read_saved_files

pytestmark = pytest.mark.servers
ROOT = Path(__file__).parents[2]
PAGES = [ROOT / "README.md", *list_written_pages()]

NOT_RUN = {
    "raftmon run ?": "a cluster each: the plan is made, and tests/driver/run has such runs",
    "raftmon (test|sweep|shrink|replay|reckon|change-check|upgrade-check) ": "minutes: tests/driver has short ones",
    "raftmon (compare|atlas) (?!--list|--join)": "minutes: tests/driver has short ones",
    "raftmon (search|explore|bisect) ": "minutes, and releases that are built: tests/driver has short ones",
    "raftmon reproduce (?!--list)": "a cluster for each attempt: tests/adapters reproduces bugs",
    "raftmon step": "a session: tests/driver/tools/step types the page's",
    "raftmon (serve|monitor|messages out --follow)": "goes on until it is interrupted",
    "raftmon ctl --run out": "a cluster that raftmon did not start: tests/driver/cli/test_attached.py has one",
    "raftmon servers (install|releases)": "asks a package registry, or builds",
    "raftmon explain peers.pcap": "a capture: tests/driver/analysis/health explains some",
    "raftmon check clients.pcap": "a capture: tests/driver/tools/captures checks some",
    "(make|git|pip|python3 -m venv|docker|buildah|sudo|mkdir|for|export|go) ": "installs, builds, or needs root",
    "(dask|openssl|python -m reckon|cd|SSLKEYLOGFILE=) ?": "another program",
    "pytest ": "tests/examples runs the same file",
}
"""Beginning of a command -> why it is not run here."""
LIVE = "raftmon ctl"
NAMED = ("stage", "path", "Client", "ask_one_node")
"""Names that a piece of Python may take as given: a scenario's stage, a file, what only the reader can write."""


def blocks(language: str) -> list[tuple[str, str]]:
    """Each page's name, with the text of its blocks in this language."""
    return [(page.stem, block) for page in PAGES for block in list_blocks(page.read_text(), language)]


TYPED = list(dict.fromkeys(command for page in PAGES for command in list_commands(page.read_text())))
LEFT_OUT = [command for command in TYPED if any(re.match(one, command) for one in NOT_RUN)]
ON_A_LIVE_RUN = [command for command in TYPED if command.startswith(LIVE) and command not in LEFT_OUT]
RUN = [command for command in TYPED if command not in (*LEFT_OUT, *ON_A_LIVE_RUN)]
PYTHON = {page: "\n".join(block for one, block in blocks("python") if one == page) for page, _ in blocks("python")}


def test_every_command_is_in_a_block_of_commands() -> None:
    """Else nothing here would look at it. A session's own commands, and what is printed, are no commands."""
    for page in PAGES:
        rest = FENCED.sub("", page.read_text())
        assert (
            re.findall(r"^    (?:\$ |sudo )?(?:raftmon [a-z]+ [-./\w].*|make [a-z]+.*|pip .*)", rest, re.MULTILINE)
            == []
        )
        assert {language for language, _ in FENCED.findall(page.read_text())} <= {
            "sh",
            "python",
            "text",
            "toml",
            "yaml",
            "json",
            "rules",
        }


def test_every_reason_is_needed() -> None:
    assert [one for one in NOT_RUN if not any(re.match(one, command) for command in TYPED)] == []


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A folder with all that the pages' commands name: a store with a run, histories, files of examples/.

    The commands on a live run were run on that one while it was on.
    """
    made = tmp_path_factory.mktemp("manual")
    with pytest.MonkeyPatch.context() as patch, (made / "run.log").open("wb") as log:
        patch.chdir(made)
        command = command_line("run", "--fault", "none", "--duration", 4, "--rate", 100)
        process = subprocess.Popen(command, stdout=log, stderr=log)
        try:
            began = "workload began"
            eventually(
                lambda: any(began in file.read_text() for file in made.glob("store/*/*/events.jsonl")), began, 120.0
            )
            assert [one for one in ON_A_LIVE_RUN if main(shlex.split(one)[1:]) != 0] == []
            assert process.wait(120) == 0, (made / "run.log").read_text()
        finally:
            process.kill()
    run = made / "store" / "latest"
    for name in ("examples", "docs"):
        (made / name).symlink_to(ROOT / name)
    for file in (ROOT / "examples").glob("[rl][ei]*/*.*"):  # those of redis and lines, without __pycache__
        (made / file.name).symlink_to(file)
    (made / "my_system.py").symlink_to(ROOT / "examples" / "systems" / "my_system.py")
    (made / "faults.toml").write_text(next(block for page, block in blocks("toml") if page == "faults"))
    (made / "slow_link.py").write_text(PYTHON["README"])
    for page in PAGES:
        for name, text in read_saved_files(page.read_text()).items():
            (made / name).unlink(missing_ok=True)  # it may be a link to an example
            (made / name).write_text(text)
    (made / "messages.sqlite").symlink_to(run / "messages.sqlite")
    (made / "history.jsonl").symlink_to(run / "history.jsonl")
    assert main(["convert", str(run / "history.jsonl"), str(made / "history.edn")]) == 0
    assert main(["convert", str(made / "history.edn"), str(made / "history.edn.gz")]) == 0
    atlas = orjson.loads((ROOT / "docs" / "results" / "atlas.json").read_bytes())
    for name, tables in (("monday", atlas["tables"][:1]), ("tuesday", atlas["tables"][1:])):
        (made / f"{name}.json").write_bytes(orjson.dumps(atlas | {"tables": tables}))
    return made


@pytest.mark.parametrize("command", RUN)
def test_a_command_works(command: str, folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(folder)
    program, *words = shlex.split(command)
    if program == "raftmon" and "|" not in words:
        assert main(words) == 0
    elif program == "tshark":
        subprocess.run([*tshark_command(), *words], check=True, timeout=60)
    else:
        path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
        subprocess.run(["bash", "-c", command], env={**os.environ, "PATH": path}, check=True, timeout=60)


@pytest.mark.parametrize("command", LEFT_OUT)
def test_what_is_not_run_is_understood(command: str, folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(folder)
    program, *words = shlex.split(command)
    if program != "raftmon" or "…" in command:
        return
    parser = import_module(command_module(words[0])).parser()
    arguments = (parser.parse_intermixed_args if parser.intermixed else parser.parse_args)(words[1:])
    if words[0] == "run":
        monkeypatch.setattr("raftmon.adapters.registry.resolve", lambda spec: resolve(spec.partition("@")[0]))
        config = config_of(arguments)  # on the default release, as others would have to be built
        make_plan(config, system(config.system, config.adapter_options()))


def test_python_names_only_what_it_imports(tmp_path: Path) -> None:
    for page, text in PYTHON.items():
        (tmp_path / f"{page}.py").write_text(text)
    given = f"builtins = {[*NAMED]}"
    command = [sys.executable, "-m", "ruff", "check", "--isolated", "--select", "F821", "--config", given, tmp_path]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout


@pytest.mark.parametrize("page", PYTHON)
def test_python_runs(page: str, folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Functions are defined. Lines that need a scenario's stage are only compiled."""
    monkeypatch.chdir(folder)
    tree = ast.parse(PYTHON[page])
    on_stage = [line for line in tree.body if not isinstance(line, ast.FunctionDef) and "stage." in ast.unparse(line)]
    tree.body = [line for line in tree.body if line not in on_stage]
    exec(compile(tree, page, "exec"), {"path": "history.jsonl", "__name__": page})
