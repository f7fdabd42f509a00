"""Measures which share of random one-line faults in the core its nearest tests catch: ``make mutations SEED=1``.

Each statement in a function is equally likely. A fault that changes no behaviour counts as missed, and so does one that
only a test elsewhere or the type checker would catch. The work is done in a copy of the checkout.

Faults are written into the source, because many of these tests run the code in other processes and namespaces.
"""

import argparse
import ast
import contextlib
import os
import random
import subprocess
import sys
import tempfile
import time
from collections import Counter
from pathlib import Path
from typing import NamedTuple

import psutil
import pytest

from raftmon.setup.util.cache import cache_home
from tests.tools.core_tests import TESTS_OF, build_command

ROOT = Path(__file__).parents[2]
HANG_FACTOR = 4
"""Tests hang, and so have caught a fault, if they take this many times as long as without it."""
OPPOSITES = {
    ast.Add: ast.Sub, ast.Sub: ast.Add, ast.Mult: ast.FloorDiv, ast.BitOr: ast.BitAnd, ast.BitAnd: ast.BitOr,
    ast.And: ast.Or, ast.Or: ast.And, ast.Eq: ast.NotEq, ast.NotEq: ast.Eq, ast.Is: ast.IsNot, ast.IsNot: ast.Is,
    ast.In: ast.NotIn, ast.NotIn: ast.In, ast.Lt: ast.GtE, ast.GtE: ast.Lt, ast.Gt: ast.LtE, ast.LtE: ast.Gt,
}  # fmt: skip


class Mutation(NamedTuple):
    """Puts ``text`` in the place of a syntax node."""

    node: ast.AST
    text: str

    def apply(self, source):
        lines = source.encode().splitlines(keepends=True)
        node = self.node
        before = b"".join(lines[: node.lineno - 1]) + lines[node.lineno - 1][: node.col_offset]
        after = lines[node.end_lineno - 1][node.end_col_offset :] + b"".join(lines[node.end_lineno :])
        return before.decode() + self.text + after.decode()


def mutate_expression(node):
    """Yield the faults of an expression and of its parts."""
    changed = None
    match node:
        case ast.JoinedStr():
            return
        case ast.BinOp(left, op, right) if type(op) in OPPOSITES:
            changed = ast.BinOp(left, OPPOSITES[type(op)](), right)
        case ast.BoolOp(op, values):
            changed = ast.BoolOp(OPPOSITES[type(op)](), values)
        case ast.Compare(left, [op], right):
            changed = ast.Compare(left, [OPPOSITES[type(op)]()], right)
        case ast.UnaryOp(ast.Not(), operand):
            changed = operand
        case ast.IfExp(test, body, other):
            changed = ast.IfExp(test, other, body)
        case ast.Constant(bool(value)):
            changed = ast.Constant(not value)
        case ast.Constant(int(value)):
            changed = ast.Constant(value + 1)
    if changed is not None:
        yield Mutation(node, f"({ast.unparse(changed)})")
    for part in ast.iter_child_nodes(node):
        yield from mutate_expression(part)


def mutate_statement(node):
    """Return the faults of a statement, without those in its body."""
    match node:
        case ast.If(test) | ast.While(test):
            return [Mutation(test, "False"), *mutate_expression(test)]
        case ast.Expr(ast.Call()) | ast.AugAssign() | ast.Assign([ast.Attribute() | ast.Subscript()]):
            return [Mutation(node, "pass"), *mutate_expression(node.value)]
        case ast.Assign(_, value) | ast.Return(value) if value is not None:
            return list(mutate_expression(value))
        case ast.Raise() | ast.Delete() | ast.Break():
            return [Mutation(node, "pass")]
        case ast.Continue():
            return [Mutation(node, "break")]
    return []


def list_places(source):
    """Return the possible faults of each statement in the functions of a module."""
    functions = [node for node in ast.walk(ast.parse(source)) if isinstance(node, ast.FunctionDef)]
    statements = dict.fromkeys(node for function in functions for node in ast.walk(function))
    return [mutations for mutations in map(mutate_statement, statements) if mutations]


def draw_faults(root, count, rng):
    """Return random faults as (folder, file, mutation)."""
    places = []
    for folder in TESTS_OF:
        for path in sorted((root / folder).rglob("*.py")) or [root / folder]:
            places += [(folder, path, mutations) for mutations in list_places(path.read_text())]
    return [(folder, path, rng.choice(mutations)) for folder, path, mutations in rng.sample(places, count)]


def find_failure(root, tests, jobs, limit_s=None):
    """Return the line about the first test that fails, or None if all pass."""
    environment = {"PYTHONPATH": str(root), "RAFTMON_CACHE": str(cache_home()), "RAFTMON_INTERPRETED": "1"}
    log = root / "tests.log"
    with log.open("w") as output:
        command = build_command(tests, jobs)
        process = psutil.Popen(command, cwd=root, env=os.environ | environment, stdout=output, stderr=output)

    try:
        status = process.wait(limit_s)
    except psutil.TimeoutExpired:
        for hanging in [process, *process.children(recursive=True)]:
            with contextlib.suppress(psutil.NoSuchProcess):
                hanging.kill()
        process.wait()
        return f"the tests hung for {limit_s:.0f} s"

    if status in (pytest.ExitCode.OK, pytest.ExitCode.NO_TESTS_COLLECTED):
        return None
    failures = (line for line in log.read_text().splitlines() if line.startswith(("FAILED", "ERROR")))
    return next(failures, f"pytest ended with status {status}")


def run_control(root, folder, jobs):
    """Return the seconds that a folder's tests take without a fault. Exits if they fail."""
    began_s = time.monotonic()
    if failure := find_failure(root, TESTS_OF[folder], jobs):
        sys.exit(f"the tests of {folder} fail without a fault: {failure}")
    took_s = time.monotonic() - began_s
    print(f"{folder}: the tests pass in {took_s:.0f} s without a fault", flush=True)
    return took_s


def try_fault(root, fault, jobs, limit_s):
    """Return the first failure with this fault, or None. The module's own tests go first, which saves time."""
    folder, path, mutation = fault
    own_tests = sorted((root / "tests" / path.parent.relative_to(root)).glob(f"test_{path.stem}*.py"))
    source = path.read_text()
    path.write_text(mutation.apply(source))
    try:
        if own_tests and (failure := find_failure(root, own_tests, 0, limit_s)):
            return failure
        return find_failure(root, TESTS_OF[folder], jobs, limit_s)
    finally:
        path.write_text(source)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--count", type=int, default=60)
    parser.add_argument("--jobs", type=int, default=4)
    arguments = parser.parse_args()

    outcomes = Counter()
    with tempfile.TemporaryDirectory() as temporary:
        root = Path(temporary)
        subprocess.run(["git", "checkout-index", "--all", f"--prefix={root}/"], cwd=ROOT, check=True)
        faults = draw_faults(root, arguments.count, random.Random(arguments.seed))
        folders = sorted({folder for folder, _, _ in faults})
        usual_s = {folder: run_control(root, folder, arguments.jobs) for folder in folders}

        for fault in faults:
            folder, path, mutation = fault
            failure = try_fault(root, fault, arguments.jobs, HANG_FACTOR * usual_s[folder])
            outcomes["caught" if failure else "missed"] += 1
            print(f"{path.relative_to(root)}:{mutation.node.lineno}: {ast.unparse(mutation.node)} => {mutation.text}")
            print(f"    {failure or 'MISSED'}", flush=True)
    print(f"{outcomes['caught']} of {outcomes.total()} faults were caught")


if __name__ == "__main__":
    main()
