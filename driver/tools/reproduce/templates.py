"""Writes a new scenario from the template for a kind of bug."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from importlib.resources import files
from pathlib import Path
from typing import Any

from raftmon.adapters.base import Adapter
from raftmon.adapters.capabilities import Members
from raftmon.adapters.hooks import hooks
from raftmon.adapters.registry import has_registers, system_kind
from raftmon.adapters.registry import system as make_system
from raftmon.driver.scenarios.scenario import as_name, scenario_source
from raftmon.driver.workloads.registry import check_needs, workload
from raftmon.setup.binaries.releases import ordered
from raftmon.setup.binaries.servers import own_versions
from raftmon.setup.errors import InputError
from raftmon.setup.plugins.registry import is_file
from raftmon.setup.util.atomic_write import write_whole

_EXAMPLE = "my_scenario"
"""Systems whose clients have no keys."""
WITHOUT_JOIN = ("galera",)
"""Systems whose adapter starts every node on prepared data, which a node that joins may not have."""


@dataclass(frozen=True, slots=True)
class BugKind:
    """One kind of bug report: what it says was seen, what that needs, and the steps of ``play``.

    In ``steps``, ``{newer}`` is another version of the server, and ``{join}`` are the lines that have n3 join again.
    ``fields`` are further ones of ``Scenario``.
    """

    title: str
    seen: str
    needs: str
    steps: str
    fields: Mapping[str, Any] = field(default_factory=dict)


KINDS: Mapping[str, BugKind] = {
    "lost-write": BugKind(
        "an acknowledged write is lost",
        "a read misses a write that was acknowledged before it",
        "a node is killed while clients write",
        """\
for number in range(10):
    stage.write("n1", f"x{{number}}", number)
with stage.fault("kill-n3"):  # any of `raftmon list faults`, with its options
    stage.write("n2", "x0", 10)
for node in stage.nodes:
    for number in range(10):
        stage.read(node, f"x{{number}}")
return stage.anomaly()""",
    ),
    "stuck": BugKind(
        "the cluster does not come back",
        "no node answers, though all of them run",
        "all nodes are restarted at once",
        """\
stage.write("n1", "x", 1)
stage.cluster.restart(*stage.nodes)
return stage.nobody_answers(30.0)""",
    ),
    "upgrade": BugKind(
        "a node does not serve after an upgrade",
        "a node ends, or misses what was written before",
        "an upgrade of one node after the other",
        """\
stage.write("n1", "x", 1)
for node in stage.nodes:
    stage.start(node{newer})
    if why := stage.why_down(node):
        return f"{{node}} does not serve after its upgrade: {{why}}"
    stage.read(node, "x")
return stage.anomaly()""",
    ),
    "join": BugKind(
        "a new member does not get what the others have",
        "a node that joined does not serve, or misses acknowledged writes",
        "a member is replaced by one with an empty disk",
        """\
stage.write("n1", "x", 1)
{join}
if why := stage.why_down("n3"):
    return f"n3 does not join: {{why}}"
stage.read("n3", "x")
return stage.anomaly()""",
    ),
    "queue": BugKind(
        "a queue loses messages",
        "messages that were acknowledged to their producers are never delivered",
        "a node is killed while clients put and take",
        """\
stage.work_under("kill-n1@2s..4s", 8.0)
stage.read_back()  # take all that is left
return stage.anomaly()""",
        {"workload": "queue"},
    ),
    "crash": BugKind(
        "a node does not start again after a power cut",
        "a node ends, or misses what was acknowledged before",
        "all nodes lose power: what they did not sync is gone",
        """\
stage.write("n1", "x", 1)
with stage.fault("power-cut(node=all)"):
    stage.wait(1.0)
for node in stage.nodes:
    if why := stage.why_down(node):
        return f"{{node}} does not start again: {{why}}"
    stage.read(node, "x")
return stage.anomaly()""",
        {"disks": True},
    ),
}
"""Each kind by its name."""


def new_scenario(name: str, system: str = "etcd", kind: str | None = None) -> Path:
    """Write a scenario of a ``kind`` (default: the example), and return its path. Raises InputError if that fails."""
    path = Path(name if name.endswith(".py") else f"{name}.py")
    if path.exists():
        raise InputError(f"{path} is there already: give another name")
    if not path.parent.is_dir():
        raise InputError(f"there is no folder {path.parent}: make it, or give another name")

    title = as_name(path.stem) or "scenario"
    if kind is None:
        write_whole(path, _adapt_example(title, path.name, system))
    else:
        write_whole(path, new_text(title, path.name, kind, system))
    return path


def _adapt_example(name: str, file: str, system: str) -> str:
    """Return the source of the example scenario, which is about etcd, with this name, file name and system."""
    text = (files("raftmon") / "examples" / "scenarios" / f"{_EXAMPLE}.py").read_text("utf-8")
    text = text.replace(f"{_EXAMPLE}.py", file).replace('"my-scenario"', f'"{name}"')

    if is_file(system):  # a user's own adapter has no versions
        text = re.sub(r"    affected=.*\n", "", text)
    else:
        _require_support(system, "register")
        server = system_kind(system).server or system
        text = text.replace('"etcd@3.4.23"', f'"{server}@{own_versions(server)[0]}"')
        if system != "etcd":
            text = re.sub(r"  # else control=.*", "", text)  # this comment applies only to etcd
    return text.replace('system="etcd"', f'system="{system}"')


def new_text(name: str, file: str, kind: str, system: str) -> str:
    """Return the text of ``file``: a scenario of this kind. Raises InputError if the system does not support it."""
    template = KINDS[kind]
    adapter = _require_support(system, template.fields.get("workload", "register"))
    if kind == "join" and system in WITHOUT_JOIN:
        raise InputError(f"--kind join: raftmon cannot have a node of {system} join without data; give another --kind")

    older, newer = _choose_versions(system)
    docstring = f"{template.title.capitalize()}. (Say here what the bug is.)  raftmon reproduce ./{file} --repeat 5"
    fields = {
        "name": name,
        "system": system,
        "title": template.title,
        "seen": template.seen,
        "needs": template.needs,
        **({"affected": (older,)} if older else {}),
        "why_no_control": "none is known",
        **template.fields,
    }
    upgrade_argument = f', server="{newer}"' if newer else ""
    steps = template.steps.format(newer=upgrade_argument, join=_write_join_steps(adapter))
    return scenario_source(docstring, fields.items(), play=steps.splitlines())


def _require_support(system: str, needed: str) -> Adapter:
    """Return the system's adapter. Raises InputError if it has no nodes, or its clients lack the workload's methods."""
    adapter = make_system(system)
    if not hooks(adapter).nodes_needed:
        raise InputError(f"a new scenario about {system!r}: this system has no nodes that anything could be done to")
    if needed == "register" and not has_registers(system):
        raise InputError(f"a new scenario about {system!r}: it has no keys to write and read; give --kind queue")
    check_needs(workload(needed), adapter)
    return adapter


def _write_join_steps(adapter: object) -> str:
    """Return the lines that replace n3: by a change of members where the system has it, else by an empty disk."""
    if isinstance(adapter, Members):
        return 'stage.remove("n3")\nstage.add("n3")'
    return 'stage.start("n3", empty=True)'


def _choose_versions(system: str) -> Sequence[str]:
    """Return an older and a newer server of a system; twice the same if there is one, empty texts if none is known.

    The newer one is the last release of the next line: etcd@3.5.30 after etcd@3.4.23.
    """
    if is_file(system):
        return "", ""
    server = system_kind(system).server or ""
    known = ordered(own_versions(server))
    if not known:
        return "", ""

    # A line is "major.minor". The versions ascend, so the newest of each line overwrites the others.
    newest_by_line = {".".join(version.split(".")[:2]): version for version in known}
    candidates = list(newest_by_line.values())
    newer = candidates[1] if len(candidates) > 1 else candidates[0]
    return f"{server}@{known[0]}", f"{server}@{newer}"
