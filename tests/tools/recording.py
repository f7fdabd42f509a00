"""Records the failover that ``make demo`` shows (``make recording``)."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

from raftmon.driver.analysis.exports.archive import pack
from raftmon.driver.storage.run_folder import find_run
from raftmon.setup.util.temporary_folder import temporary_folder

ARCHIVE = Path(__file__).parents[2] / "examples" / "recording" / "failover.zip"
RUN = "run --name recorded-failover --leader n1 --fault kill-leader@2s..6s --duration 9 --rate 20 --seed 1"
_TEXTS = (".json", ".jsonl", ".log")


def main() -> None:
    with temporary_folder("raftmon-recording-") as folder:
        subprocess.run([Path(sys.executable).with_name("raftmon"), *RUN.split()], cwd=folder, check=True)
        run = find_run(None, folder / "store")
        (run.path / "report.html").unlink()  # the demo writes it

        cache = run.read("config.json")["config"]["server"].partition("/servers/")[0]
        for file in run.path.rglob("*"):
            if file.suffix in _TEXTS:  # they must not have this machine's paths
                file.write_text(file.read_text().replace(cache, "/cache").replace(str(folder), ""))
        ARCHIVE.unlink(missing_ok=True)
        pack(run, ARCHIVE)


if __name__ == "__main__":
    main()
