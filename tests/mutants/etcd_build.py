"""Builds the etcd that has all seeded bugs. ``python -m tests.mutants.etcd_build`` prints its path."""

from __future__ import annotations

import hashlib
import re
import shutil
from pathlib import Path

from raftmon.setup.binaries.toolchains import Go
from raftmon.setup.util.cache import cache_home, ensure_entry
from raftmon.setup.util.temporary_folder import temporary_folder
from tests.mutants.edits import apply_edits
from tests.mutants.etcd_edits import ADDED_FILES, EDITS, VERSION

_GO_SOURCES = Path(__file__).with_name("go")
_MODULE = "raftmon-build"


def _read_seeds() -> str:
    """Return all text that is put into etcd."""
    return repr(EDITS) + "".join(path.read_text() for path in sorted(_GO_SOURCES.glob("*.go")))


def list_switches() -> list[str]:
    """Return the names of the bugs that the seeded etcd has."""
    return sorted(set(re.findall(r'\bbug\("(\w+)"\)', _read_seeds())))


def build_etcd() -> Path:
    """Return the path of the seeded etcd. It is built unless the cache has it. Raises RaftmonError."""
    digest = hashlib.sha256(_read_seeds().encode()).hexdigest()[:12]
    return ensure_entry(cache_home() / "mutants", f"etcd-{VERSION}-{digest}", "etcd", _build_into)


def _build_into(folder: Path) -> None:
    go = Go(cache_home() / "toolchains")
    with temporary_folder(".build-", folder) as module:
        shutil.copy(_GO_SOURCES / "main.go", module)
        go("begin a build of etcd", module, "mod", "init", _MODULE)
        go(f"fetch etcd {VERSION}", module, "get", f"go.etcd.io/etcd/server/v3@v{VERSION}")
        go("copy the source of etcd", module, "mod", "vendor")

        for name, edits in EDITS.items():
            path = module / name
            path.write_text(apply_edits(path.read_text(), edits, name))
        for name, target in ADDED_FILES.items():
            (module / target).parent.mkdir(exist_ok=True)
            shutil.copy(_GO_SOURCES / name, module / target)

        linker_flags = f"-s -w -X {_MODULE}/seeded.known={','.join(list_switches())}"
        go.build(
            f"etcd {VERSION} with seeded bugs", ".", module, ("-trimpath", "-ldflags", linker_flags), folder / "etcd"
        )


if __name__ == "__main__":
    print(build_etcd())
