"""Records a sample store, which later commits must open: ``make stored-sample``.

``tests/stored/released/COMMIT/store.tar.xz`` gets two small runs, a sweep, an exploration, and the number of messages.
"""

from __future__ import annotations

import io
import shutil
import subprocess
import sys
import tarfile
import tempfile
from collections.abc import Mapping, Sequence
from pathlib import Path

from tests.stored.samples import RELEASED

ROOT = Path(__file__).parents[2]
KILL = "--fault kill-follower@0.5s..1.2s --rate 15 --clients 2 --keys 2 --seed 5"
SAMPLES: Mapping[str, str] = {
    "etcd-kill": f"run --duration 2 {KILL}",
    "memory-lies": "run --system memory --lie stale-read,lost-write --duration 1 --rate 40 --seed 3 --fault none",
    "sweep": "sweep --systems memory --keep failed --jobs 1 -- --duration 1 --rate 20",
    "explore": "explore --minutes 0.1 --confirm 0 --faults kill-leader --duration 1 --seed 1",
}
"""Name in the store -> how it is made."""
_LEFT_OUT = ("nodes", "clients", "packets.pcapng", "report.html", "latest", ".runs.sqlite", "monitor.log")
_TEXTS = (".csv", ".json", ".jsonl", ".xml")


def raftmon(words: Sequence[str], store: Path) -> str:
    """Run a command on the store; its output."""
    words = [words[0], "--store", str(store), *words[1:]]
    done = subprocess.run(
        [Path(sys.executable).with_name("raftmon"), *words], stdout=subprocess.PIPE, text=True, check=False
    )
    if done.returncode not in (0, 1, 2):
        raise SystemExit(f"raftmon {' '.join(words)} ended with {done.returncode}")
    return done.stdout


def pack(store: Path, archive: Path) -> None:
    """The store without what is large, with ``outputs/`` beside it, and without this machine's paths."""
    machine = sorted(
        {str(store): "/store", str(ROOT): "/raftmon", str(Path.home()): "/home/user"}.items(), reverse=True
    )
    with tarfile.open(archive, "w:xz") as packed:
        for file in sorted(store.rglob("*")):
            parts = file.relative_to(store).parts
            if not file.is_file() or set(parts) & set(_LEFT_OUT) or file.name.endswith(("-shm", "-wal")):
                continue
            data = file.read_bytes()
            if file.suffix in _TEXTS:
                for here, anywhere in machine:
                    data = data.replace(here.encode(), anywhere.encode())
            member = tarfile.TarInfo("/".join(parts))
            member.size = len(data)
            packed.addfile(member, io.BytesIO(data))


def main() -> int:
    """Record the store of this commit; 0."""
    commit = subprocess.run(
        ["git", "rev-parse", "--short=7", "HEAD"], cwd=ROOT, capture_output=True, text=True, check=True
    )
    folder = RELEASED / commit.stdout.strip()
    with tempfile.TemporaryDirectory() as scratch:
        store = Path(scratch) / "store"
        for name, line in SAMPLES.items():
            command, *words = line.split()
            raftmon([command, "--name", name, *words], store)
        (store / "outputs").mkdir()
        statistics = raftmon(["messages", "etcd-kill", "--stats", "--json"], store)
        (store / "outputs" / "statistics.json").write_text(statistics)
        shutil.rmtree(folder, ignore_errors=True)
        folder.mkdir(parents=True)
        pack(store, folder / "store.tar.xz")
    print(f"{folder.relative_to(ROOT)}: commit it")
    return 0


if __name__ == "__main__":
    sys.exit(main())
