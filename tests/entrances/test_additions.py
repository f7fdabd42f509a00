"""The third dimension of the table of bugs and entrances: harmless additions, drawn by a seed.

No addition makes a broken server pass, and none makes a correct server fail. CI has a few draws, and
``make additions SEED=N RUNS=200`` has any others.
"""

import os
import re
from random import Random

import pytest

from tests.entrances.test_table import BUGS, CORRECT, RUN, SCENARIO, SCRIPT, TEST, Additions, enter, list_cells

pytestmark = pytest.mark.sandbox

FIRST_SEED, DRAW_COUNT = map(int, os.environ.get("RAFTMON_DRAWS", "1+6").split("+"))
MAX_ADDITIONS = 3
EARLY = "@0.1s..0.45s"  # before the fault of any situation


def add_rule(line):
    command = Additions(options=("--rule", line))
    code = Additions(before=(f"monitor.add({line!r})",))
    return {RUN: command, SCRIPT: command, TEST: code, SCENARIO: code}


def add_fault(text):
    code = Additions(before=(f"with cluster.fault({text!r}):", "    time.sleep(0.5)"))
    return {RUN: Additions(options=("--fault", text + EARLY)), TEST: code, SCENARIO: code}


def add_code(**lines):
    return dict.fromkeys((TEST, SCENARIO), Additions(**lines))


ADDITIONS = {
    "optional-rule": add_rule("payload > 60000 drop optional"),
    "lasting-rule": add_rule("all delay 1ms"),
    "watching-rule": {
        **dict.fromkeys((RUN, SCRIPT), Additions(options=("--rules", "watch.py"))),
        **add_code(before=("monitor.add(Path('watch.py'))",)),
    },
    "lasting-cut": add_code(after=("cluster.isolate('n2')",)),
    "earlier-copies": add_fault("duplicated-packets(share=50%)"),
    "earlier-delay": add_fault("slow-links(5ms)"),
    "own-fault": add_fault("./own_fault.py"),
    "late-rewrite": add_code(after=("monitor.add('payload > 0 corrupt repaired count 1 optional')", "time.sleep(0.5)")),
    "start-script": dict.fromkeys((RUN, SCRIPT, TEST, SCENARIO), Additions(has_start_script=True)),
    "new-member": add_code(before=("with cluster.fault('member-replace'):", "    cluster.wait_healthy()")),
}
"""How each entrance makes an addition, if it can."""


def draw(seed):
    """Return a cell of the table with some additions. Even seeds have a bug, and odd ones have none."""
    random = Random(seed)
    bug = None if seed % 2 else random.choice(BUGS)
    cell = random.choice(list(list_cells(*(random.choice(CORRECT) if bug is None else bug[:2]))))
    flag, situation, entrance = cell.values

    names = [name for name, ways in ADDITIONS.items() if entrance in ways]
    if not flag.startswith("etcd-") and "new-member" in names:  # a TOML file has no members to change
        names.remove("new-member")
    if flag == "etcd-new-member-aborts":  # its script can abort only the process that replaces it
        names.remove("start-script")
    names = sorted(random.sample(names, random.randint(1, MAX_ADDITIONS)))

    parts = [ADDITIONS[name][entrance] for name in names]
    additions = Additions(
        options=sum((part.options for part in parts), ()),
        before=sum((part.before for part in parts), ()),
        after=sum((part.after for part in parts), ()),
        has_start_script=any(part.has_start_script for part in parts),
    )
    title = f"{seed}-{cell.id.partition('-')[2]}+{'+'.join(names)}"
    return pytest.param(flag, situation, entrance, additions, bug, id=title, marks=cell.marks)


@pytest.mark.parametrize(
    ("flag", "situation", "entrance", "additions", "bug"), map(draw, range(FIRST_SEED, FIRST_SEED + DRAW_COUNT))
)
def test_harmless_additions_change_no_pass(tmp_path, flag, situation, entrance, additions, bug):
    status, output = enter(tmp_path, flag, situation, entrance, additions)

    if bug is None:
        assert status == 0
    else:
        assert status != 0
        assert re.search(bug.report, output)  # so it is the bug that has failed it
