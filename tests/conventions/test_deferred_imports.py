"""A name from ``deferred_imports`` exists, and is used only where its stand-in acts like the real object."""

from __future__ import annotations

import ast
import inspect
from collections.abc import Iterator
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
BLOCK = "with deferred_imports():"
FUNCTIONS = (ast.FunctionDef, ast.AsyncFunctionDef, ast.Lambda)


def read_deferred_names(tree: ast.Module) -> dict[str, object]:
    """Return the real object behind each name. Fails for a statement that the block cannot defer."""
    names: dict[str, object] = {}
    for block in tree.body:
        if isinstance(block, ast.With) and ast.unparse(block).startswith(BLOCK):
            assert all(isinstance(statement, ast.Import | ast.ImportFrom) for statement in block.body)
            assert not any(
                isinstance(statement, ast.Import) and "." in ast.unparse(statement) for statement in block.body
            )
            exec(compile(ast.Module(block.body, []), "imports", "exec"), {}, names)
    return names


def walk_evaluated(node: ast.AST, *, is_in_function: bool = False) -> Iterator[tuple[ast.AST, ast.AST, bool]]:
    """Yield (parent, child, whether inside a function). Of annotations, only those of fields may be evaluated."""
    for field, value in ast.iter_fields(node):
        is_field = isinstance(node, ast.AnnAssign) and not is_in_function
        if field in ("annotation", "returns") and not is_field:
            continue
        is_inside = is_in_function or (isinstance(node, FUNCTIONS) and field == "body")
        for child in value if isinstance(value, list) else [value]:
            if isinstance(child, ast.AST):
                yield node, child, is_inside
                yield from walk_evaluated(child, is_in_function=is_inside)


def find_misuses(source: str) -> Iterator[str]:
    tree = ast.parse(source)
    names = read_deferred_names(tree)
    for parent, node, is_in_function in walk_evaluated(tree):
        if not (isinstance(node, ast.Name) and node.id in names):
            continue
        has_attribute = isinstance(parent, ast.Attribute) and isinstance(parent.ctx, ast.Load)
        is_called = isinstance(parent, ast.Call) and parent.func is node
        if has_attribute or is_called:
            is_right = is_in_function and not getattr(parent, "attr", "").startswith("_")
        else:  # a function may be passed on to be called later
            is_right = inspect.isroutine(inspect.unwrap(names[node.id])) and not isinstance(parent, ast.Compare)
        if not is_right:
            yield f"{node.lineno}: {node.id}"


@pytest.mark.slow
def test_stand_ins_are_only_called_or_asked_for_attributes():
    paths = [path for top in ("adapters", "driver", "monitor", "setup") for path in (ROOT / top).rglob("*.py")]
    sources = {path: source for path in paths if f"\n{BLOCK}" in (source := path.read_text())}
    assert sources
    assert [f"{path.relative_to(ROOT)}:{line}" for path in sources for line in find_misuses(sources[path])] == []


@pytest.mark.parametrize(
    ("code", "is_right"),
    [
        ("def f(a: Decimal) -> Decimal: return Decimal(a) + Decimal.from_float(1)", True),
        ("def f(a): return map(dumps, a)", True),
        ("def f(a): return isinstance(a, Decimal)", False),
        ("def f(a): return a < MAX_PREC", False),
        ("def f(a): return a is dumps", False),
        ("ONE = Decimal(1)", False),
        ("class Row:\n    price: Decimal", False),
    ],
)
def test_the_check_tells_right_uses_from_wrong_ones(code: str, is_right: bool):
    source = f"{BLOCK}\n    from decimal import MAX_PREC, Decimal\n    from json import dumps\n{code}"
    assert (not list(find_misuses(source))) == is_right
