"""Writes a finding as a report for the system's issue tracker.

The report's script needs the server and its official client, but not raftmon.
"""

from __future__ import annotations

import importlib.metadata
import inspect
import platform
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Mapping
from itertools import groupby
from pathlib import Path
from typing import Any, NamedTuple

from raftmon.adapters.api_spec import RECREATE, Api, ApiScript
from raftmon.driver.scenarios.loader import LoadedScenario
from raftmon.driver.testing.server_features.api_findings import FindingKind
from raftmon.driver.tools.search.api import markdown
from raftmon.driver.tools.search.api.causes import is_private
from raftmon.driver.tools.search.api.program import FaultStep, Program, RequestStep, Step, program_of
from raftmon.driver.tools.search.api.spec_loader import declared_api
from raftmon.driver.tools.trials.scenario_runner import ScenarioResult
from raftmon.setup.binaries.servers import resolve
from raftmon.setup.errors import InputError
from raftmon.setup.process.sandbox import sandboxed
from raftmon.setup.shipped_files import locate
from raftmon.setup.util.atomic_write import write_whole

CLIENTS = "python"
"""The folder beside a server with the client libraries that raftmon has installed for it. ``java`` has its runtime."""
_LONGEST_S = 240.0
_TAIL_OF_ERROR = 1000
_HEAD = """# Needs {needs}.
import glob, os, signal, subprocess, tempfile, time
HOME, NODES, OBJECTS, RUN, made = tempfile.mkdtemp(), {nodes}, "{objects}", {{}}, []
{client}
def sure(call):  # until the servers can do it
    while True:
        try: return call()
        except Exception: time.sleep(0.5)
def start(*ns):
    for n in ns: RUN[n] = RUN.get(n) or subprocess.Popen(command(n), stdout=open(f"{{HOME}}/{{n}}.log", "a"), stderr=-2)
    sure(connect)
def end(*nodes, how="kill"):
    for one in [RUN.pop(n) for n in nodes]: getattr(one, how)(); one.wait()
    if len(RUN) > len(NODES) / 2: sure(connect)
"""
_TAIL = """until = time.time() + 30  # the servers have half a minute to agree
while time.time() < until and not time.sleep(1):
    found = [held(n) for n in NODES]
    wrong = [s for s in OBJECTS if {wrong}]
    if not wrong: break
for n, one in zip(NODES, found): print(f"server {{n}} has", dict(sorted(one.items())))
print(f"{{len(wrong)}} of {{len(OBJECTS)}} are wrong" + {expected!r}, flush=True)
for one in RUN.values(): one.kill()
os._exit(bool(wrong))
"""
_FAULTS: Mapping[str, tuple[str, ...]] = {
    "kill": ("end({node})",),
    "stop": ('end({node}, how="terminate")',),
    "start": ("start({node})",),
    "restart": ("end({node})", "start(*NODES)"),
    "restart-all": ("end(*NODES)", "start(*NODES)"),
    "stop-all": ('end(*NODES, how="terminate")', "start(*NODES)"),
    "heal": ("start(*NODES)",),
    "roll": ("for n in NODES:", '    end(n, how="terminate")', "    start(n)"),
    "wait": ("time.sleep(2)",),
    "settle": ("sure(connect)",),
    "pause": ("RUN[{node}].send_signal(signal.SIGSTOP)",),
}
"""The lines of the faults that only need signals and processes."""


class ScriptRun(NamedTuple):
    """A script and its output. ``shows`` is whether it found something wrong, ``finished`` whether it ended."""

    text: str
    printed: str
    shows: bool
    finished: bool

    @property
    def outcome(self) -> str:
        """What the script did, as the predicate of a sentence."""
        if not self.finished:
            return "failed before it had a result"
        return "showed the bug" if self.shows else "did not show the bug this time, which may be a race"


def script_of(api: Api, program: Program, first: int = 1, options: Mapping[str, Any] | None = None) -> str:
    """Return a standalone Python script that starts the servers, executes the program, and checks their contents.

    ``first`` is the number of the server that plays the program's "leader". ``options`` are the adapter's. Raises
    InputError if the system declares no scripts, or if a step cannot be written with its official client.
    """
    script = api.script
    if script is None:
        raise InputError("this system declares no scripts (Api.script), so there is no report")

    nodes = tuple(range(1, program.nodes + 1))
    client = script.client or Path(inspect.getfile(type(api))).with_name("script.txt").read_text("utf-8")
    object_names = "ABCDEFGH"[: program.copies]  # one letter per object
    head = _HEAD.format(needs=script.needs, client=client.strip(), nodes=nodes, objects=object_names)
    if "FLAGS" in client:  # the client's code uses this variable for the servers' command line
        flags = script.flags({**api.options(program.settings), **(options or {})})
        head += f"FLAGS = {list(flags)!r}\n"

    leader_first = [*nodes[first - 1 :], *nodes[: first - 1]]
    steps, expected = _script_lines(api, script, program, leader_first)
    return "\n".join([head + "start(*NODES)", *steps, _final_check(expected)])


def _final_check(expected: Any) -> str:
    """Return the end of a script. It compares the servers with ``expected``, or with each other if that is None."""
    if expected is None:
        return _TAIL.format(wrong="any(one[s] != found[0][s] for one in found)", expected="")
    return _TAIL.format(
        wrong=f"any(one[s] != {expected!r} for one in found)",
        expected=f": by the documentation, each has {expected!r}",
    )


def _script_lines(api: Api, script: ApiScript, program: Program, leader_first: list[int]) -> tuple[list[str], Any]:
    """Translate a program's steps to lines of Python. Also return what each server should contain after them.

    The expected contents come from applying the requests to the model. They are None if the system has no model.
    """
    shape = dict(program.objects[0])
    state = api.begin(shape)
    has_pause = any(fault.kind == "pause" for fault in program.faults)

    create = script.create(shape)
    lines = [f"for s in OBJECTS: sure(lambda: ({create}, made.append(s)))"] if create else []
    for is_fault, steps in groupby(program.steps, lambda step: isinstance(step, FaultStep)):
        if is_fault:
            for fault in steps:
                lines += _fault_lines(script, fault, leader_first, has_pause)
        else:
            requests = [step for step in steps if isinstance(step, RequestStep)]
            lines += _for_each_object([_request_line(api, script, state, shape, step) for step in requests])
    return lines, script.expected(state)


def _for_each_object(body: list[str]) -> list[str]:
    """Return a loop over the objects, in one line if Python allows that."""
    if len(body) == 1 and not body[0].startswith("for "):
        return [f"for s in OBJECTS: {body[0]}"]
    return ["for s in OBJECTS:", *(f"    {line}" for line in body)]


def _request_line(api: Api, script: ApiScript, state: dict[str, Any], shape: dict[str, Any], step: RequestStep) -> str:
    """Return the line that sends a step's requests. Also apply them to the model's ``state`` and to ``shape``."""
    arguments: Mapping[str, Any] = {}
    if step.request == RECREATE:
        # The object starts again from an empty state, with new settings.
        shape.update(step.arguments)
        state.clear()
        state.update(api.begin(shape))
        arguments = shape
    else:
        # The model gets every repetition. The line is written once, from the arguments of the last one.
        for number in range(1, step.times + 1):
            arguments = api.copied(dict(api.fill(state, step.request, dict(step.arguments), number)))
            if api.model is not None:
                api.model(state, step.request, arguments, script.response(state, step.request, arguments))

    line = script.line(step.request, arguments, step.times)
    if line is None:
        raise InputError(f"the official client has no line for {step}, so there is no report")
    return f"for number in range(1, {step.times + 1}): {line}" if step.times > 1 else line


def _fault_lines(script: ApiScript, fault: Step, leader_first: list[int], has_pause: bool) -> list[str]:
    """Return the lines of a fault or an operation. If the program ``has_pause``, healing also resumes the servers."""
    assert isinstance(fault, FaultStep)
    templates = {**_FAULTS, **{name: (line,) for name, line in script.operations.items()}}
    if has_pause:
        templates["heal"] = ("for one in RUN.values(): one.send_signal(signal.SIGCONT)", *templates["heal"])
    if fault.kind not in templates:
        raise InputError(f"a script without raftmon cannot do {fault}, so there is no report")

    node = leader_first[fault.rank % len(leader_first)]
    return [template.replace("{node}", str(node)) for template in templates[fault.kind]]


def run_script(text: str, server: Path) -> ScriptRun:
    """Run a script in a sandbox with ``server`` on the PATH. Return its output."""
    with tempfile.TemporaryDirectory() as folder:
        script = Path(folder) / "script.py"
        script.write_text(text, "utf-8")
        install = server.parent
        environment = {
            "PATH": f"{install}:{install}/java/bin:{install}/usr/bin:/usr/local/bin:/usr/bin:/bin",
            "PYTHONPATH": str(install / CLIENTS),
            "TMPDIR": folder,
            "HOME": folder,
        }
        try:
            process = subprocess.run(
                sandboxed([sys.executable, "-P", str(script)]),
                cwd=folder,
                env=environment,
                capture_output=True,
                text=True,
                timeout=_LONGEST_S,
                check=False,
            )
        except subprocess.TimeoutExpired:
            return ScriptRun(text, f"It did not end within {_LONGEST_S:.0f} s.", shows=False, finished=False)

    # A script that gets to its end prints "M of N are wrong", and exits with 1 unless M is 0.
    finished = " are wrong" in process.stdout
    printed = process.stdout if finished else f"{process.stdout}{process.stderr[-_TAIL_OF_ERROR:]}"
    return ScriptRun(text, printed.strip(), shows=finished and process.returncode == 1, finished=finished)


def try_scripts(
    api: Api, program: Program, server: Path, options: Mapping[str, Any] | None = None, *, once: bool = False
) -> ScriptRun:
    """Run the script with each server as the leader until the finding shows. Return the last run.

    With ``once``, the first run that finishes is enough.
    """
    for first in range(1, program.nodes + 1):
        script_run = run_script(script_of(api, program, first, options), server)
        if script_run.shows or (once and script_run.finished):
            break
    return script_run


PRIVATE = (
    "**Do not publish this.** Clients' requests damage more than their own data, which may be a security problem. Send "
    "it to the project's security contact, which its `SECURITY.md` or website names."
)


def write_report(target: Path, loaded: LoadedScenario, version: str, rates: Mapping[str, str], seen: str) -> ScriptRun:
    """Run the scripts of a scenario and of its control, and write the report. Return the scenario's script.

    ``version`` is ``SYSTEM@RELEASE``. ``rates`` maps versions to results, such as ``8 of 8``.
    """
    scenario = loaded.scenario
    data = _module_variables(loaded)
    api = declared_api(scenario.system)
    server = resolve(version)
    program = program_of(data["PROGRAM"], api.requests)
    script_run = try_scripts(api, program, server.path, scenario.options)

    blocks = [f"# {scenario.title[0].upper()}{scenario.title[1:]} ({server.system} {server.version})"]
    kind = FindingKind(data["PROGRAM"].get("finding", FindingKind.OTHER))
    is_published = loaded.folder is None  # the bugs that come with raftmon
    if not is_published and is_private(api, kind, program):
        blocks.append(PRIVATE)

    promise = f"{scenario.promise} {scenario.promise_source}".strip()
    blocks += [
        "### Observed behavior",
        markdown.escape(seen),
        *_describe_program(program),
        "### Expected behavior",
        promise or "What was acknowledged is there, and all servers agree.",
        "### Server and client version",
        markdown.table(("server", "shows it"), rates.items()),
        f"Client: {_describe_client(api, server.path)}.",
        "### Host environment",
        f"{platform.system()} {platform.machine()}, all servers on one machine.",
        "### Steps to reproduce",
        markdown.code_block(script_run.text.rstrip(), "python"),
        f"The script {script_run.outcome}. It printed:",
        markdown.code_block(script_run.printed, "text"),
    ]

    if "CONTROL" in data:
        control = program_of(data["CONTROL"], api.requests)
        control_run = try_scripts(api, control, server.path, scenario.options, once=True)
        omitted = scenario.control_without
        subject = f"The same without {markdown.code_span(omitted)}" if omitted else "The control"
        blocks += [f"{subject} prints:", markdown.code_block(control_run.printed, "text")]
    if scenario.sources:
        blocks += ["### Related", "\n".join(f"- {source}" for source in scenario.sources)]

    write_whole(target, "\n\n".join(blocks) + "\n")
    return script_run


def _describe_program(program: Program) -> Iterator[str]:
    """Yield the Markdown for a program's steps, and for its object's settings if it has any."""
    yield "\n".join(f"{number}. {markdown.escape(str(step))}" for number, step in enumerate(program.steps, 1))

    settings = ", ".join(f"{name}={value}" for name, value in program.objects[0].items())
    if settings:
        yield f"With {markdown.escape(settings)}."


def _describe_client(api: Api, server: Path) -> str:
    """Return the name and version of the client that the script uses."""
    assert api.script is not None
    package = api.script.client_package
    search_path = [*sys.path, str(server.parent / CLIENTS)]

    for distribution in importlib.metadata.distributions(name=package, path=search_path):
        return f"{package} {distribution.version}"
    return f"{package} of the same release"


def _module_variables(loaded: LoadedScenario) -> Mapping[str, Any]:
    """Return the variables of a scenario's module. Raises InputError if it has no ``PROGRAM``."""
    if "PROGRAM" not in loaded.data:
        raise InputError(
            f"{loaded.scenario.name} has no PROGRAM over the server's API ({locate('docs/search.md')}), "
            "so there is no script without raftmon, and no report"
        )
    return loaded.data


def check_scenario_report(loaded: LoadedScenario) -> None:
    """Raise InputError if no report can be written about a scenario."""
    api = declared_api(loaded.scenario.system)
    data = _module_variables(loaded)
    script_of(api, program_of(data["PROGRAM"], api.requests))


def report_scenario(target: Path, loaded: LoadedScenario, result: ScenarioResult) -> ScriptRun:
    """Write the report of a scenario that was reproduced. Return its script."""
    rates = {}
    for version, suffix in ((result.affected, ""), (result.control, ", control")):
        if version is not None and version.of:
            rates[version.label + suffix] = f"{version.shown} of {version.of}"

    shown = result.affected.descriptions["shown"] or "not shown this time"
    seen = f"After these steps {loaded.scenario.seen} ({shown})."
    return write_report(target, loaded, result.affected.version, rates, seen)
