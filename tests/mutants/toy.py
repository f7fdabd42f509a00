"""The toy Raft of the examples with seeded bugs. ``python -m tests.mutants.toy`` prints the options that select it.

The example stays free of bugs, because the edits are applied to a copy. The switches are those of ``go/switches.go``.
"""

from __future__ import annotations

import re
import shlex
import shutil
from pathlib import Path

from raftmon.setup.util.cache import cache_home
from tests.mutants.edits import Edit, apply_edits

_EXAMPLES = Path(__file__).parents[2] / "examples"

_SWITCH = """\
def bug(name):
    if folder := os.environ.get("SEEDED_REACHED"):
        open(os.path.join(folder, name), "a").close()
    return name in os.environ.get("SEEDED_BUGS", "").split(",")


"""


def _insert_before(anchor: str, depth: int, *lines: str) -> Edit:
    """Return the edit that inserts lines before a statement that is indented by ``depth`` levels."""
    return Edit(anchor, ("\n" + "    " * depth).join([*lines, "@"]))


_EDITS = (
    Edit("class Journal:", f"{_SWITCH}@"),
    _insert_before(
        "granted = ",
        3,
        'if not fresh and bug("vote_ignores_log"): fresh = True',
        'if fresh != (m["last"] >= len(log)) and bug("vote_compares_length"): fresh = not fresh',
    ),
    Edit('self.journal.voted in (None, m["candidate"])', '(@ or self.role == "follower" and bug("votes_twice"))'),
    _insert_before(
        'self.role, self.leader = "follower", m[',
        2,
        'if self.role == "candidate" and bug("step_down_clears_vote"): self.journal.voted = None',
    ),
    Edit('m["granted"]', '(@ or self.role == "candidate" and bug("counts_refused_vote"))'),
    Edit('if m["term"] < term', '@ and not bug("accepts_old_append")'),
    Edit('!= m["previous_term"]', '@ and not bug("ignores_previous_term")'),
    Edit('!= entry["term"]', '@ or previous + len(entries) < len(log) and bug("cuts_log_at_late_append")'),
    _insert_before(
        "self.apply(min(",
        2,
        'if previous + len(entries) > m["commit"] and bug("follower_commits_at_once"): m["commit"] = len(log)',
    ),
    Edit("self.term_of(agreed) == self.journal.term", '(@ or bug("commits_old_term"))'),
    _insert_before(
        "if agreed > self.commit",
        3,
        'if agreed < len(self.journal.log) and bug("commits_without_majority"):',
        "    agreed = sorted([*self.match.values(), len(self.journal.log)])[-((len(self.peers) + 1) // 2)]",
    ),
    _insert_before("self._file = open(", 2, 'if self.voted and bug("forgets_vote"): self.voted = None'),
    Edit("os.fdatasync(", 'if not bug("never_syncs"): @'),
    _insert_before(
        "command = {name:",
        3,
        'if request["op"] == "read" and bug("reads_without_quorum"): return {"value": self.values.get(request["key"])}',
    ),
)


def list_switches() -> list[str]:
    """Return the names of the bugs that the seeded toy Raft has."""
    return sorted(set(re.findall(r'\bbug\("(\w+)"\)', repr(_EDITS))))


def build_toy(folder: Path) -> list[str]:
    """Write the seeded toy Raft into a folder, and return the options of raftmon that select it."""
    folder.mkdir(parents=True, exist_ok=True)
    server = _EXAMPLES / "systems" / "toy_raft.py"
    (folder / server.name).write_text(apply_edits(server.read_text(), _EDITS, server.name))
    adapter = shutil.copy(server.with_name("toy_system.py"), folder)
    return ["--system", str(adapter), "--codec", str(_EXAMPLES / "codecs" / "my_codec.py")]


if __name__ == "__main__":
    print(shlex.join(build_toy(cache_home() / "mutants" / "toy")))
