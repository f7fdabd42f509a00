"""Gives a plan's rules to raftmon: as options at its start, and through the control socket later."""

from __future__ import annotations

import json
import os
import socket
import sys
import time
from pathlib import Path

from tests.witness.messages import S
from tests.witness.plans import Plan
from tests.witness.rules import Given, MessageRule, Rule

RAFTMON = os.environ.get("WITNESS_RAFTMON") or str(Path(sys.executable).with_name("raftmon"))
"""The command under test. The variable may name that of another checkout."""
PATIENCE_S = 200


class PlayError(Exception):
    """A run did not take place as planned."""


def write_options(rules: list[Rule], folder: Path) -> list[str]:
    """Return the options for those rules that raftmon gets at its start. Rules files are written into ``folder``."""
    options = []
    for rule in rules:
        if rule.given is Given.FLAG:
            options += ["--rule", rule.write_line()]
        elif rule.given is Given.PYTHON:
            path = folder / f"{rule.name}.py"
            path.write_text(rule.write_python())
            options += ["--rules", str(path)]
    return options


def sleep_until(time_ns: float) -> None:
    time.sleep(max(0, time_ns - time.monotonic_ns()) / S)


def steer(plan: Plan, folder: Path, zero_ns: int) -> None:
    """Change the rules of a live run. ``changes.json`` gets the times before and after each change that was made."""
    requests = []
    for rule in plan.rules:
        start_s, stop_s = rule.window_s
        if rule.given in (Given.SOCKET, Given.TRIGGER):
            requests.append((start_s, {"op": "add", "name": rule.name, "rule": rule.write_line()}))
        if rule.given is Given.SOCKET:
            requests.append((stop_s, {"op": "remove", "name": rule.name}))
        if isinstance(rule, MessageRule) and rule.releases:
            requests.append(((start_s + stop_s) / 2, {"op": "release", "name": rule.name, "count": rule.releases}))

    changes = {}
    for at_s, request in sorted(requests, key=lambda timed: timed[0]):
        sleep_until(zero_ns + at_s * S)
        before_ns = time.monotonic_ns()
        response = _ask(folder / "run", request)
        if response["ok"]:
            changes[f"{request['op']} {request['name']}"] = before_ns, time.monotonic_ns()
        elif request["op"] == "add":  # a rule may hold nothing to release, and the run may end before a removal
            raise PlayError(f"the monitor refused {request}: {response}")
    (folder / "changes.json").write_text(json.dumps({"zero_ns": zero_ns, "changes": changes}))


def _ask(run: Path, request: dict[str, object]) -> dict[str, object]:
    descriptor = os.open(run, os.O_PATH)  # the socket's own path may be too long
    try:
        with socket.socket(socket.AF_UNIX) as connection, connection.makefile() as responses:
            connection.settimeout(PATIENCE_S)
            connection.connect(f"/proc/self/fd/{descriptor}/monitor.sock")
            connection.sendall(json.dumps({"id": 1, "author": "witness", **request}).encode() + b"\n")
            return json.loads(responses.readline())
    except (OSError, ValueError) as error:
        return {"ok": False, "error": str(error)}
    finally:
        os.close(descriptor)
