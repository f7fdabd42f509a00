"""A public method has a docstring, unless a base class or a protocol that its class implements has one for it."""

import ast
from collections import defaultdict
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]


def parse_classes(source):
    return [node for node in ast.parse(source).body if isinstance(node, ast.ClassDef)]


def list_bases(definition):
    return [ast.unparse(base).partition("[")[0].rpartition(".")[2] for base in definition.bases]


def list_methods(definition):
    return [node for node in definition.body if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)]


def find_undocumented(classes):
    """Yield ``Class.method`` for each public method that nothing documents."""

    classes_by_name = defaultdict(list)
    for definition in classes:
        classes_by_name[definition.name].append(definition)

    def collect_methods(definition):
        methods = list_methods(definition)
        for name in set(list_bases(definition)) - {definition.name}:
            for base in classes_by_name[name]:
                methods += collect_methods(base)
        return methods

    protocols = [collect_methods(definition) for definition in classes if "Protocol" in list_bases(definition)]
    for definition in classes:
        methods = collect_methods(definition)
        names = {method.name for method in methods}
        for protocol in protocols:
            if all(method.name in names for method in protocol):
                methods += protocol

        documented = {method.name for method in methods if ast.get_docstring(method)}
        for method in list_methods(definition):
            is_public = not definition.name.startswith("_") and not method.name.startswith("_")
            if is_public and method.name not in documented:
                yield f"{definition.name}.{method.name}"


@pytest.mark.slow
def test_public_methods_are_documented():
    files = [file for top in ("adapters", "driver", "monitor", "setup") for file in (ROOT / top).rglob("*.py")]
    classes = [definition for file in files for definition in parse_classes(file.read_text())]
    assert list(find_undocumented(classes)) == []


@pytest.mark.parametrize(
    ("other", "expected"),
    [
        ("class Base:", []),
        ("class Killable(Protocol):", []),
        ("class Unrelated:", ["Cluster.kill"]),
        ("class Wider(Protocol):\n def pause(self): 'Pause it.'", ["Cluster.kill"]),
    ],
)
def test_only_a_related_class_documents_a_method(other, expected):
    source = f"{other}\n def kill(self): 'Kill it.'\nclass Cluster(Base):\n def kill(self): pass"
    assert list(find_undocumented(parse_classes(source))) == expected
