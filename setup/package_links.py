"""Restores the symbolic links from the package ``raftmon`` to the top folders, which a copy may have lost.

``rsync -r`` leaves links out, ``cp -rL`` and ``zip -r`` follow them, and some programs unpack them as text files.
Nothing of raftmon can be imported then, so this file runs as a script. It keeps to the syntax of Python 3.6.
"""

import filecmp
import shutil
import sys
import tempfile
from pathlib import Path

TOP_FOLDERS = ("adapters", "docs", "driver", "examples", "monitor", "setup")


def restore_links(checkout: Path) -> None:
    """Make each ``raftmon/FOLDER`` a link. A copied folder is kept if it has edits of its own. Raises OSError."""
    for name in TOP_FOLDERS:
        link = checkout / "raftmon" / name
        if link.is_symlink() or not (checkout / name).is_dir():
            continue

        # The link is made first, so that nothing is removed on a file system without links.
        new_link = link.with_suffix(".new")
        if not new_link.is_symlink():
            new_link.symlink_to(f"../{name}")
        if link.is_dir():
            _remove_copy(link, checkout / name)
        new_link.replace(link)


def _remove_copy(copy: Path, original: Path) -> None:
    differing = _list_differing(copy, original)
    if not differing:
        shutil.rmtree(copy)
        return

    kept = Path(tempfile.mkdtemp(prefix=f"copy-of-{copy.name}-", dir=original.parent))
    copy.replace(kept)
    print(
        f"setup: raftmon/{copy.name} was a copy of {copy.name}/ instead of a link, and they differ, for example in "
        f"{differing[0]}. raftmon uses {copy.name}/. If you edited the copy, take your edits from {kept.name}/",
        file=sys.stderr,
    )


def _list_differing(copy: Path, original: Path) -> "list[str]":
    """Return the files of a copy that its original lacks, or has with another content."""
    files = [path.relative_to(copy) for path in copy.rglob("*") if not path.is_dir()]
    names = sorted(str(path) for path in files if "__pycache__" not in path.parts)
    _same, changed, missing = filecmp.cmpfiles(copy, original, names, shallow=False)
    return changed + missing


if __name__ == "__main__":
    try:
        restore_links(Path(__file__).resolve().parents[1])
    except OSError as error:
        print(f"setup: {error}: put the checkout where you can create symbolic links", file=sys.stderr)
        sys.exit(64)
