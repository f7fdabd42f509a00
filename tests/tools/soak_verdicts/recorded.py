"""Packs a kept run for the tests, and lets this process's raftmon judge it again.

python -m tests.tools.soak_verdicts.recorded .cache/soak-verdicts/seed-37 NAME
"""

from __future__ import annotations

import io
import json
import re
import shutil
import sys
import tarfile
from pathlib import Path

from raftmon.driver.analysis.report.report import write_report
from raftmon.driver.analysis.results.summary import box
from raftmon.driver.cli.console import NeutralConsole
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.results_writer import save_results
from raftmon.driver.storage.run_folder import RunFolder
from tests.support.recordings import judge_anew
from tests.tools.soak_verdicts.commands import call_here
from tests.tools.soak_verdicts.execution import read_observations
from tests.tools.soak_verdicts.outputs import Outputs, Printed, collect_outputs
from tests.tools.soak_verdicts.plans import Plan
from tests.tools.soak_verdicts.processes import Stretch
from tests.tools.soak_verdicts.trial import Failure, list_failures

_DATA = Path(__file__).with_name("data")
_BINARY = ("packets.pcapng", "messages.sqlite")
_TEXTS = (
    "config.json", "monitor-config.json", "results.json", "monitor.json", "events.jsonl", "history.jsonl",
    "stores.jsonl",
)  # fmt: skip
_OBSERVED = "plan and processes.json"
_STATUS = {"valid": 0, "invalid": 1, "unknown": 2}


def pack(store: Path, name: str) -> None:
    """Save the run in ``store`` as ``data/NAME.tar.xz``, without the paths of this machine."""
    folder = (store / "latest").resolve()
    plan, _, stretches = read_observations(store)
    files = {name: (folder / name).read_bytes() for name in _BINARY}
    for path in [*(folder / name for name in _TEXTS), *folder.glob("nodes/*/stdout.log")]:
        if path.exists():
            text = re.sub(r"/[^\s\"=]*/servers/", "/servers/", path.read_text().replace(str(folder), "/run"))
            text = text.replace(str(store.resolve()), "/store").replace(sys.prefix, "/venv")
            files[str(path.relative_to(folder))] = text.encode()
    files[_OBSERVED] = json.dumps({"plan": plan.to_json(), "stretches": stretches}).encode()

    _DATA.mkdir(exist_ok=True)
    with tarfile.open(_DATA / f"{name}.tar.xz", "w:xz") as archive:
        for path_name, content in files.items():
            member = tarfile.TarInfo(path_name)
            member.size = len(content)
            archive.addfile(member, io.BytesIO(content))


def unpack(name: str, path: Path) -> tuple[Plan, list[Stretch]]:
    """Unpack a run into ``path``, and return its plan and what was seen of its processes."""
    shutil.unpack_archive(_DATA / f"{name}.tar.xz", path)
    observed = json.loads((path / _OBSERVED).read_bytes())
    return Plan.from_json(observed["plan"]), [Stretch(*row) for row in observed["stretches"]]


def judge_again(name: str, path: Path) -> list[Failure]:
    """Unpack a run into ``path``, make its verdict and all outputs again, and return the wrong statements."""
    plan, stretches = unpack(name, path)
    return list_failures(plan, path, remake_outputs(path), stretches)


def remake_outputs(path: Path) -> Outputs:
    """Replace the verdict and the report of the run in ``path``, and return all outputs."""
    folder = RunFolder(path)
    results = judge_anew(folder, Recording(folder).facts)
    save_results(folder, results)
    write_report(Recording.open(path))

    console = NeutralConsole(width=120, file=io.StringIO(), record=True)
    console.print(box(results, str(path)))
    return collect_outputs(call_here, Printed(_STATUS[results.valid.value], console.export_text()), path)


if __name__ == "__main__":
    pack(Path(sys.argv[1]), sys.argv[2])
