"""The CPU seconds of each feature through each interface: the command line, Python, the served pages and pytest.

Each is timed on a usual input and on one of ten times its size, because a cost that grows faster than the input does
not show on the first. Wall time depends on what else the machine does, and even CPU time drifts. So two installations
take turns, and only the ratio of their lowest times is comparable between machines.
"""

from __future__ import annotations

import re
import shlex
import shutil
import subprocess
import tempfile
import urllib.request
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import NamedTuple

import psutil

from raftmon.driver.analysis.health.diagnose import diagnose
from raftmon.driver.analysis.stored_diagnosis import DIAGNOSIS_FILE, save_diagnosis
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.setup.util.cache import cache_home
from tests.bench.installations import Installation

_FILES = {
    "small.jsonl": """\
{"process": 0, "type": "invoke", "f": "write", "value": 1}
{"process": 0, "type": "ok", "f": "write", "value": 1}
{"process": 1, "type": "invoke", "f": "read", "value": null}
{"process": 1, "type": "ok", "f": "read", "value": 1}
""",
    "on_messages.py": """\
from raftmon.rules import drop

def message(view):
    if view.kind == "MsgApp" and "k1" in view.keys:
        return drop()
""",
    "on_packets.py": """\
from raftmon.rules import drop

def packet(view):
    if b"k1" in view.payload:
        return drop()
""",
    "pytest.ini": "[pytest]\n",
}
_CLUSTER_TEST = """\
def test_writes(cluster):
    client = cluster.client("n1")
    for value in range({writes}):
        client.write("x", value)
        assert client.read("x") == value
"""
_OTHER_TEST = "def test_sum():\n    assert sum(range({writes})) > 0\n"
_USUAL_WRITES = 10
_ONLY_OUR_PLUGIN = ("-p", "no:hypothesispytest", "-p", "no:xdist", "-p", "no:pytest_cov", "-p", "no:anyio")


class Workload(NamedTuple):
    """A recorded run, and how many times the usual size it has."""

    run: RunFolder
    scale: int


class Feature(NamedTuple):
    """``measure`` returns CPU seconds. If the feature ``has_sizes``, it is also measured on the large input."""

    name: str
    measure: Callable[[Installation, Workload], float]
    has_sizes: bool = True


def _time_command(line: str, installation: Installation, workload: Workload, *, is_diagnosed: bool = False) -> float:
    """Time a command on a run, which has a stored diagnosis only if it ``is_diagnosed``."""
    (workload.run.path / DIAGNOSIS_FILE).unlink(missing_ok=True)
    if is_diagnosed:
        save_diagnosis(workload.run, diagnose(Recording(workload.run)))
    with tempfile.TemporaryDirectory(dir=installation.folder) as folder:
        paths = {"RUN": workload.run.path, "CAPTURE": workload.run.packets, "HISTORY": workload.run.history}
        if "HISTORY" in line:  # in its folder, it would be checked with the run's other files
            paths["HISTORY"] = Path(shutil.copy(workload.run.history, folder))
        words = [paths.get(word, word.replace("OUT", f"{folder}/out")) for word in shlex.split(line)]
        return installation.call("raftmon", *words).cpu_s


def _time_python(code: str, installation: Installation, workload: Workload) -> float:
    prelude = f"from pathlib import Path; run = Path({str(workload.run.path)!r})"
    return installation.call("python", "-P", "-c", f"{prelude}; {code}").cpu_s


@contextmanager
def _serve(installation: Installation, run: RunFolder) -> Iterator[Callable[[str], float]]:
    """Yield a function that requests a page of a run, and returns the server's CPU seconds for that."""
    path = run.path.resolve()
    with installation.start("raftmon", "serve", "--store", path.parents[1], output=subprocess.PIPE) as server:
        try:
            address = server.stdout.readline().decode().strip()
            browser = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPCookieProcessor())
            browser.open(address).close()  # exchanges the token for a cookie

            def read_cpu_s() -> float:
                return sum(psutil.Process(server.pid).cpu_times()[:4])  # with the children that have ended

            def visit(page: str) -> float:
                before_s = read_cpu_s()
                with browser.open(f"{address.partition('?')[0]}run/{path.parent.name}/{path.name}/{page}") as response:
                    response.read()
                return read_cpu_s() - before_s

            yield visit
        finally:
            server.terminate()


def _time_page(page: str, installation: Installation, workload: Workload, *, visits: int = 1) -> float:
    """Time the last of some visits to a page, on a new server."""
    (workload.run.path / DIAGNOSIS_FILE).unlink(missing_ok=True)
    with _serve(installation, workload.run) as visit:
        return [visit(page) for _ in range(visits)][-1]


def _time_test(test: str, installation: Installation, workload: Workload, *, is_first: bool = False) -> float:
    (installation.folder / "test_bench.py").write_text(test.format(writes=_USUAL_WRITES * workload.scale))
    arguments = ("-q", *_ONLY_OUR_PLUGIN, "test_bench.py")
    if not is_first:
        installation.call("pytest", *arguments)
        return installation.call("pytest", *arguments).cpu_s

    # As pip does: copy the package, and compile it. What pytest has cached in an earlier session is left behind.
    package = installation.evaluate("import raftmon; print(raftmon.__path__[0])")
    with tempfile.TemporaryDirectory(dir=installation.folder) as folder:
        shutil.copytree(package, Path(folder, "raftmon"), ignore=shutil.ignore_patterns("__pycache__"))
        installation.call("python", "-m", "compileall", "-q", folder)
        variables = {**installation.variables, "PYTHONPATH": folder, "RAFTMON_CACHE": str(cache_home())}
        return replace(installation, variables=variables).call("pytest", *arguments).cpu_s


_SMALL_COMMANDS = ("--help", "run --help", "compare --help", "check small.jsonl", "test sanity --list")
_COMMANDS = (
    "check RUN",
    "check HISTORY",
    "messages RUN",
    "messages RUN --format json",
    "messages RUN --kind MsgVote",
    "messages RUN --stats",
    "messages RUN --trace op:slowest",
    "messages RUN --rules on_messages.py",
    "messages RUN --rules on_packets.py",
    "timeline RUN",
    "timeline RUN --ops",
    "explain RUN",
    "explain RUN --html OUT.html",
    "explain CAPTURE",
    "decode CAPTURE -o OUT.sqlite",
    "export RUN --zip OUT.zip",
    "export RUN --csv OUT",
    "export RUN --perfetto OUT.json",
    "export RUN --pcapng OUT.pcapng",
    "convert HISTORY OUT.edn",
)
_PROGRAMS = {
    "load(run).messages": "import raftmon; raftmon.load(run).messages",
    "load(run).operations": "import raftmon; raftmon.load(run).operations",
    "check_safely": "from raftmon.checkers import *; check_safely(RegisterChecker(), read_history(run))",
    "replay": "from raftmon.testing import replay; assert replay('MsgVote drop', run)",
}
_PAGES = ("messages", "messages.json?where=kind~Vote", "trace/0", "linearization.html", "zip")

FEATURES = (
    *(Feature(line, partial(_time_command, line), has_sizes=False) for line in _SMALL_COMMANDS),
    *(Feature(line, partial(_time_command, line)) for line in _COMMANDS),
    Feature("explain RUN, again", partial(_time_command, "explain RUN", is_diagnosed=True)),
    *(Feature(f"Python: {name}", partial(_time_python, code)) for name, code in _PROGRAMS.items()),
    *(Feature(f"serve: {page}", partial(_time_page, page)) for page in _PAGES),
    Feature("serve: messages, again", partial(_time_page, "messages", visits=2)),
    Feature("pytest: first after installing", partial(_time_test, _CLUSTER_TEST, is_first=True), has_sizes=False),
    Feature("pytest: a test with a cluster", partial(_time_test, _CLUSTER_TEST)),
    Feature("pytest: another project's test", partial(_time_test, _OTHER_TEST), has_sizes=False),
)


def select_features(pattern: str) -> list[Feature]:
    """Return the features whose names contain a regular expression."""
    return [feature for feature in FEATURES if re.search(pattern, feature.name)]


def tabulate(
    features: Sequence[Feature], installations: Sequence[Installation], workloads: Sequence[Workload], rounds: int
) -> Iterator[str]:
    """Yield a table with a row for each feature. A cell has the first installation's time, and the second one's."""
    for name, text in _FILES.items():
        (installations[0].folder / name).write_text(text)

    yield _format_row("CPU seconds", [f"{workload.scale} × the usual" for workload in workloads])
    for feature in features:
        cells = []
        for workload in workloads if feature.has_sizes else workloads[:1]:
            times_s = [[feature.measure(each, workload) for each in installations] for _ in range(rounds)]
            cells.append(_format_cell(*map(min, zip(*times_s, strict=True))))
        yield _format_row(feature.name, cells)


def _format_cell(own_s: float, other_s: float | None = None) -> str:
    if other_s is None:
        return f"{own_s:.2f}"
    return f"{own_s:.2f}/{other_s:.2f} = " + (f"{own_s / other_s:.2f}" if other_s else "–")


def _format_row(name: str, cells: Sequence[str]) -> str:
    return f"{name:<38}" + "".join(f"{cell:>21}" for cell in cells)
