"""Builds the etcd that has the seeded bugs. ``python -m tests.mutants.etcd_build`` prints its path."""

from __future__ import annotations

import contextlib
import hashlib
import re
import shutil
from collections.abc import Iterator, Sequence
from functools import partial
from pathlib import Path

from raftmon.setup.binaries.toolchains import Go
from raftmon.setup.util.cache import cache_home, ensure_entry
from raftmon.setup.util.temporary_folder import temporary_folder
from tests.mutants.edits import Edit, apply_edits
from tests.mutants.etcd_edits import ADDED_FILES, EDITS, MODULES, VERSION, WITNESS_EDITS
from tests.mutants.real.catalog import OPEN_SETS, BugSet, read_bugs

_GO_SOURCES = Path(__file__).with_name("go")
MODULE = "raftmon-build"


def _collect_edits(sets: Sequence[BugSet]) -> dict[str, list[Edit]]:
    """Return the edits of each file: those of the textbook bugs, of the sets of real bugs, and of the witness."""
    edits = {name: list(of_file) for name, of_file in EDITS.items()}
    for bug_set in sets:
        for bug in read_bugs(bug_set):
            for file, edit in bug.edits:
                module, _, path = file.partition("/")
                edits.setdefault(f"{MODULES[module]}/{path}", []).append(edit)
    for name, of_file in WITNESS_EDITS.items():
        edits.setdefault(name, []).extend(of_file)
    return edits


def _read_seeds(sets: Sequence[BugSet]) -> str:
    """Return all text that is put into etcd."""
    return repr(_collect_edits(sets)) + "".join(path.read_text() for path in sorted(_GO_SOURCES.glob("*.go")))


def list_switches(sets: Sequence[BugSet]) -> list[str]:
    """Return the names of the textbook bugs and of the bugs of these sets, as the edits have them."""
    return sorted(set(re.findall(r'\bbug\("(\w+)"\)', _read_seeds(sets))))


def build_etcd(sets: Sequence[BugSet] = OPEN_SETS) -> Path:
    """Return the path of an etcd with the textbook bugs and these sets, built if need be. Raises RaftmonError."""
    digest = hashlib.sha256(_read_seeds(sets).encode()).hexdigest()[:12]
    return ensure_entry(cache_home() / "mutants", f"etcd-{VERSION}-{digest}", "etcd", partial(_build_into, sets))


def _seed_source(module: Path, sets: Sequence[BugSet]) -> None:
    """Edit the source of etcd, and give each edited package the function ``bug``."""
    for name, edits in _collect_edits(sets).items():
        path = module / name
        source = path.read_text()
        path.write_text(apply_edits(source, edits, name))
        package = next(line for line in source.splitlines() if line.startswith("package "))
        path.with_name("seeded_switch.go").write_text(f'{package}\nimport "{MODULE}/seeded"\nvar bug = seeded.Bug\n')
    for name, target in ADDED_FILES.items():
        (module / target).parent.mkdir(exist_ok=True)
        shutil.copy(_GO_SOURCES / name, module / target)


@contextlib.contextmanager
def fetch_source(folder: Path) -> Iterator[tuple[Go, Path]]:
    """Yield Go, and a temporary module in ``folder`` that has a copy of etcd's source."""
    go = Go(cache_home() / "toolchains")
    with temporary_folder(".build-", folder) as module:
        shutil.copy(_GO_SOURCES / "main.go", module)
        go("begin a build of etcd", module, "mod", "init", MODULE)
        go(f"fetch etcd {VERSION}", module, "get", f"go.etcd.io/etcd/server/v3@v{VERSION}")
        go("copy the source of etcd", module, "mod", "vendor")
        yield go, module


def _build_into(sets: Sequence[BugSet], folder: Path) -> None:
    with fetch_source(folder) as (go, module):
        _seed_source(module, sets)

        linker_flags = f"-s -w -X {MODULE}/seeded.known={','.join(list_switches(sets))}"
        go.build(
            f"etcd {VERSION} with seeded bugs", ".", module, ("-trimpath", "-ldflags", linker_flags), folder / "etcd"
        )


if __name__ == "__main__":
    print(build_etcd())
