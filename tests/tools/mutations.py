"""Measures which share of random one-line faults in the core its nearest tests catch: ``make mutations SEED=1``.

Each statement in a function is equally likely. A fault that changes no behaviour counts as missed, and so does one that
only a test elsewhere or the type checker would catch. The work is done in a copy of the checkout.

Faults are written into the source, because many of these tests run the code in other processes and namespaces.
"""

import argparse
import ast
import os
import random
import subprocess
import sys
import tempfile
from collections import Counter
from pathlib import Path
from typing import NamedTuple

from raftmon.setup.util.cache import cache_home
from tests.tools.core_tests import TESTS_OF, build_command

ROOT = Path(__file__).parents[2]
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


def find_failure(root, folder, jobs):
    """Return the line about the first test that fails, or None if all pass."""
    environment = {"PYTHONPATH": str(root), "RAFTMON_CACHE": str(cache_home()), "RAFTMON_INTERPRETED": "1"}
    done = subprocess.run(
        build_command(folder, jobs), cwd=root, env=os.environ | environment, capture_output=True, text=True, check=False
    )
    if not done.returncode:
        return None
    failures = (line for line in done.stdout.splitlines() if line.startswith(("FAILED", "ERROR")))
    return next(failures, f"pytest ended with status {done.returncode}")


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
        for folder in sorted({folder for folder, _, _ in faults}):
            if failure := find_failure(root, folder, arguments.jobs):
                sys.exit(f"the tests of {folder} fail without a fault: {failure}")

        for folder, path, mutation in faults:
            source = path.read_text()
            path.write_text(mutation.apply(source))
            failure = find_failure(root, folder, arguments.jobs)
            path.write_text(source)
            outcomes["caught" if failure else "missed"] += 1
            print(f"{path.relative_to(root)}:{mutation.node.lineno}: {ast.unparse(mutation.node)} => {mutation.text}")
            print(f"    {failure or 'MISSED'}", flush=True)
    print(f"{outcomes['caught']} of {outcomes.total()} faults were caught")


if __name__ == "__main__":
    main()
