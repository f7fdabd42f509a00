"""OVSDB's API for ``raftmon search``: transactions on rows with sets and maps."""

from __future__ import annotations

import contextlib
from collections.abc import Mapping, Sequence
from typing import Any

from raftmon.adapters.api_spec import Api, ApiObject, ApiScript, NotDone, RequestKind
from raftmon.adapters.base import Definite, Indefinite
from raftmon.adapters.ovsdb.adapter import CLIENT_PORT, DATABASE, FENCE, OvsdbClient
from raftmon.setup.topology import Host

_ASK_S = 4.0
_TABLE = "things"
_EXISTS = "constraint violation"
_NAMES = ["a", "a", "b", "c"]
# The columns of a row in the model
_NUMBERS = 0
_OPTIONS = 1


_CONTROL = 'subprocess.run(["ovs-appctl", "-t", f"{HOME}/{node}.ctl", %s])'


def _operations(name: str, request: str, arguments: Mapping[str, Any]) -> list[dict[str, Any]]:
    """Return the operations of a transaction (RFC 7047, 5.2) on rows whose names begin with ``name``."""

    def operation(op: str, row: str, **more: Any) -> dict[str, Any]:
        return {"op": op, "table": _TABLE, "where": [["name", "==", f"{name}{row}"]], **more}

    numbers = ["set", [arguments["moved" if request == "move" else "number"]]]
    add = ["numbers", "insert", numbers]
    remove = ["numbers", "delete", numbers]
    if request == "insert":
        return [{"op": "insert", "table": _TABLE, "row": {"name": f"{name}{arguments['row']}", "numbers": numbers}}]
    if request == "delete":
        return [operation("delete", arguments["row"])]
    if request == "move":
        return [
            operation("mutate", arguments["row"], mutations=[remove]),
            operation("mutate", arguments["to"], mutations=[add]),
        ]
    if request == "set":
        # An insert into a map does not replace an existing key, so the key is deleted first.
        options = ["map", [[arguments["option"], str(arguments["number"])]]]
        mutations = [["options", "delete", ["set", [arguments["option"]]]], ["options", "insert", options]]
        return [operation("mutate", arguments["row"], mutations=mutations)]
    return [operation("mutate", arguments["row"], mutations=[add])]


# Placeholders for the variables of a script. OVSDB allows no NUL in a string, so no key contains them.
_OBJECT_MARK = "\0object"
_NUMBER_MARK = "\0number"


def _line(request: str, arguments: Mapping[str, Any], times: int) -> str:
    if times > 1:
        arguments = {**arguments, "number": _NUMBER_MARK}
    operations = _operations(_OBJECT_MARK, request, arguments)
    return f"ask({', '.join(map(_source, operations))})"


def _source(value: Any) -> str:
    """Return a JSON value as Python source, with the script's variables instead of their placeholders."""
    if isinstance(value, dict):
        return "{" + ", ".join(f"{key!r}: {_source(item)}" for key, item in value.items()) + "}"
    if isinstance(value, list):
        return "[" + ", ".join(map(_source, value)) + "]"
    if isinstance(value, str) and value.startswith(_OBJECT_MARK):
        return f"s + {value.removeprefix(_OBJECT_MARK)!r}"
    return "number" if value == _NUMBER_MARK else repr(value)


def _expected(state: Mapping[str, Any]) -> dict[str, Any]:
    """Return the rows as OVSDB writes them: a set of one member is that member."""
    rows = {}
    for row, (numbers, options) in state.items():
        encoded_numbers = numbers[0] if len(numbers) == 1 else ["set", numbers]
        option_pairs = sorted([name, value] for name, value in options.items())
        rows[row] = [encoded_numbers, ["map", option_pairs]]
    return rows


class OvsdbRequests:
    """A connection to one node, for the rows whose names begin with that of the object."""

    def __init__(self, host: Host, name: str) -> None:
        self._client = OvsdbClient((host.address, CLIENT_PORT), _ASK_S)
        self._name = name

    def close(self) -> None:
        """Close the connection."""
        self._client.close()

    def ask(self, request: str, arguments: Mapping[str, Any]) -> Any:
        """Return the number of changed rows of each operation, or ``["no", error]`` if the row exists."""
        try:
            _, *results = self._client.transact(DATABASE, [FENCE, *_operations(self._name, request, arguments)])
        except (Definite, Indefinite) as error:
            if str(error.__cause__) != _EXISTS:
                raise
            # A node may refuse by its own stale data. A read through the log shows whether the row really exists.
            if self._name + arguments["row"] not in self.held(FENCE):
                raise NotDone("the node refused the row by old data") from error
            return ["no", _EXISTS]
        return [result.get("count", 1) for result in results]

    def held(self, *fence: dict[str, Any]) -> dict[str, list[Any]]:
        """Return the rows that this node itself has: their numbers and options by name. With ``FENCE``: the cluster."""
        select = {"op": "select", "table": _TABLE, "where": [], "columns": ["name", "numbers", "options"]}
        rows = self._client.transact(DATABASE, [*fence, select], read=True)[-1]["rows"]
        return {row["name"]: [_parse_set(row["numbers"]), dict(row["options"][1])] for row in rows}


def _parse_set(value: Any) -> list[int]:
    """Return a set's members. OVSDB writes a set of one member as that member."""
    return sorted(value[1]) if isinstance(value, list) else [value]


class OvsdbDeclaration(Api):
    """A state has rows: their numbers and options."""

    requests = {
        "insert": RequestKind(6, {"row": _NAMES}),
        "add": RequestKind(10, {"row": _NAMES}, times=(1, 1, 20)),
        "set": RequestKind(4, {"row": _NAMES, "option": ["x", "y"]}),
        "move": RequestKind(4, {"row": _NAMES, "to": ["b", "c"]}),
        "delete": RequestKind(4, {"row": _NAMES}),
    }
    operations = {"compact": 2, "transfer": 1}
    script = ApiScript(
        "ovs",
        "ovsdb-server, ovsdb-tool and ovs-appctl in PATH; it uses the ports 663x and 664x of 127.0.0.1",
        _line,
        expected=_expected,
        operations={
            "compact": _CONTROL % "'ovsdb-server/compact', 'T'",
            "transfer": _CONTROL % "'cluster/failure-test', 'transfer-leadership'",
        },
    )

    def connect(self, host: Host, target: ApiObject) -> OvsdbRequests:
        """Return a connection to one node."""
        return OvsdbRequests(host, target.name)

    def operate(self, operation: str, host: Host, hosts: Sequence[Host]) -> None:
        """Replace a node's log by a snapshot, or have another node lead."""
        if operation == "compact":
            self.adapter.compact(host, _ASK_S)
        else:
            super().operate(operation, host, hosts)

    def remove(self, client: OvsdbRequests, target: ApiObject) -> None:
        """Delete the rows."""
        for name in set(_NAMES):
            client.ask("delete", {"row": name, "number": 0})

    def contents(self, host: Host, names: Sequence[str]) -> dict[str, dict[str, tuple[Any, Any]]]:
        """Return the rows of one node. A node answers transactions that only read by itself."""
        with contextlib.closing(OvsdbRequests(host, "")) as client:
            stored = client.held()

        contents = {}
        for name in names:  # an object's rows are stored with its name as a prefix
            contents[name] = {row: (stored[name + row], None) for row in _NAMES if name + row in stored}
        return contents

    def fill(self, state: dict[str, Any], request: str, arguments: Mapping[str, Any], number: int) -> dict[str, Any]:
        """Choose a new number, and one that the row has."""
        numbers = state.get(arguments["row"], [[]])[0]
        return {**arguments, "number": number, "moved": numbers[0] if numbers else 0}

    def model(self, state: dict[str, Any], request: str, arguments: Mapping[str, Any], response: Any) -> Any:
        """Apply a transaction to the state, and return the documented response: the rows matched by each operation."""
        row = arguments["row"]
        number = arguments["number"]
        columns = state.get(row)
        if request == "insert":
            if columns is not None:
                return ["no", _EXISTS]
            state[row] = [[number], {}]
            return [1]
        if request == "delete":
            return [int(state.pop(row, None) is not None)]
        if request == "move":
            target_columns = state.get(arguments["to"])
            moved = arguments["moved"]
            if columns is not None and moved in columns[_NUMBERS]:
                columns[_NUMBERS].remove(moved)
            if target_columns is not None and moved not in target_columns[_NUMBERS]:
                target_columns[_NUMBERS] = sorted([*target_columns[_NUMBERS], moved])
            return [int(columns is not None), int(target_columns is not None)]

        if columns is None:
            return [0]
        if request == "set":
            columns[_OPTIONS][arguments["option"]] = str(number)
        else:  # "add"
            columns[_NUMBERS] = sorted({*columns[_NUMBERS], number})
        return [1]


API = OvsdbDeclaration()
