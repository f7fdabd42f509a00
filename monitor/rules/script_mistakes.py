"""Finds code in a rules file that cannot have the intended effect, without running the file.

These are the habits of NetfilterQueue and mitmproxy, which act on their argument instead of returning an action. A
finding refuses the file, so only certain mistakes belong here.
"""

from __future__ import annotations

import ast
from collections.abc import Iterator

from raftmon.monitor.raft.message import kinds_asked, kinds_named
from raftmon.monitor.rules.foreign_names import NETFILTER_QUEUE
from raftmon.monitor.rules.language import ACTIONS
from raftmon.setup.errors import InputError

_API_MODULES = ("raftmon.rules", "raftmon.monitor.rules.api")
_ACTION_NAMES = frozenset({*ACTIONS, "loss_bursts", "release", "work"})

Mistake = tuple[int, str]
"""A line number, and what to write there."""


def find_mistakes(module: ast.Module) -> list[Mistake]:
    """Return the mistakes in the functions ``packet`` and ``message`` of a parsed file, ordered by line."""
    action_names = _find_action_names(module)
    methods = [node for owner in module.body if isinstance(owner, ast.ClassDef) for node in owner.body]

    mistakes: list[Mistake] = []
    for function in (*module.body, *methods):
        if not isinstance(function, ast.FunctionDef) or function.name not in ("packet", "message"):
            continue
        mistakes += _find_discarded_actions(function, action_names)

        parameters = [parameter.arg for parameter in function.args.args if parameter.arg not in ("self", "cls")]
        # A decorator may pass another object, and after "pkt = pkt.scapy()" the name is not the view any more.
        if parameters and not function.decorator_list and parameters[0] not in _find_assigned_names(function):
            mistakes += _find_misuse_of_view(function, parameters[0])
    return sorted(mistakes)


def _find_assigned_names(tree: ast.AST) -> set[str]:
    return {node.id for node in ast.walk(tree) if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store)}


def _find_action_names(module: ast.Module) -> set[str]:
    """Return the names under which the file calls raftmon's actions, such as ``drop`` or ``rules.drop``."""
    names: set[str] = set()
    for node in ast.walk(module):
        if not isinstance(node, ast.Import | ast.ImportFrom):
            continue
        origin = getattr(node, "module", None)
        for alias in node.names:
            local_name = alias.asname or alias.name
            if origin in _API_MODULES and alias.name == "*":
                names |= _ACTION_NAMES
            elif origin in _API_MODULES and alias.name in _ACTION_NAMES:
                names.add(local_name)
            elif alias.name in _API_MODULES or f"{origin}.{alias.name}" in _API_MODULES:  # the module itself
                names.update(f"{local_name}.{action}" for action in _ACTION_NAMES)

    own_functions = {node.name for node in ast.walk(module) if isinstance(node, ast.FunctionDef)}
    return names - own_functions - _find_assigned_names(module)


def _find_discarded_actions(function: ast.FunctionDef, action_names: set[str]) -> Iterator[Mistake]:
    for node in ast.walk(function):
        if isinstance(node, ast.Expr) and isinstance(node.value, ast.Call):
            call = ast.unparse(node.value)
            if ast.unparse(node.value.func) in action_names:
                yield node.lineno, f"{call} has no effect unless it is returned: write return {call}"


def _find_misuse_of_view(function: ast.FunctionDef, view: str) -> Iterator[Mistake]:
    """Yield the uses of the parameter named ``view`` that cannot work, such as NetfilterQueue's methods."""
    for node in ast.walk(function):
        if isinstance(node, ast.Compare) and ast.unparse(node.left) == f"{view}.kind":
            yield from _find_paper_names_in_set(node.comparators[0])
            yield from _find_unknown_kinds(node) if function.name == "message" else ()
        if not isinstance(node, ast.Attribute) or ast.unparse(node.value) != view:
            continue

        used = ast.unparse(node)
        if node.attr in NETFILTER_QUEUE:
            replacement = NETFILTER_QUEUE[node.attr].format(view=view)
            yield node.lineno, f"{used}() is a method of NetfilterQueue: write {replacement}"
        elif function.name == "packet" and isinstance(node.ctx, ast.Store):
            advice = f"return rewrite(payload), or change {view}.scapy() and return it"
            yield node.lineno, f"an assignment to {used} does not change the packet: {advice}"


def _find_paper_names_in_set(compared: ast.expr) -> Iterator[Mistake]:
    """Yield the Raft paper's names in a set. A kind equals them, but a set finds it only by etcd's name."""
    if not isinstance(compared, ast.Set):
        return
    names = [str(element.value) for element in compared.elts if isinstance(element, ast.Constant)]
    for name in names:
        kinds = kinds_named(name)
        if kinds and kinds[0] not in names:
            yield compared.lineno, f"a set does not find the kind {name!r}: write {', '.join(map(repr, kinds))}"


def _find_unknown_kinds(comparison: ast.Compare) -> Iterator[Mistake]:
    """Yield the names that no kind equals. In a collection, they may be there for another purpose."""
    name = comparison.comparators[0]
    if isinstance(comparison.ops[0], ast.Eq | ast.NotEq) and isinstance(name, ast.Constant) and name.value:
        try:
            kinds_asked([str(name.value)])
        except InputError as error:
            yield name.lineno, str(error)
