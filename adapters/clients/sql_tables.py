"""The part of ``raftmon search`` that SQL databases share: an object is a table with three rows at most."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from raftmon.adapters.api_spec import ANY, Api, RequestKind

_ROWS = [1, 1, 2, 3]


class SqlTables(Api):
    """A state has the rows of a table, each a value and a count.

    The system's client returns the number of rows that a statement changed, ``["no", error]`` if it was refused, and
    the rows by their ids for ``select``.
    """

    exists: Any = None
    """The error of an ``insert`` if the row exists."""
    replaced: Any = 1
    """How many rows a ``put`` changes if the row exists."""

    requests = {  # noqa: RUF012 - a declaration is read only
        "put": RequestKind(10, {"row": _ROWS}, times=(1, 1, 10)),
        "insert": RequestKind(5, {"row": _ROWS}),
        "update": RequestKind(5, {"row": _ROWS}),
        "count": RequestKind(4, times=(1, 1, 5)),
        "delete": RequestKind(4, {"row": _ROWS}),
        "select": RequestKind(3, reads=True),
        "truncate": RequestKind(1),
        "drop_column": RequestKind(1),
        "add_index": RequestKind(0.5),
    }

    def begin(self, shape: Mapping[str, Any]) -> dict[str, Any]:
        """Return the state of an empty table."""
        return {"rows": {}}

    def fill(self, state: dict[str, Any], request: str, arguments: Mapping[str, Any], number: int) -> dict[str, Any]:
        """Choose values."""
        return {**arguments, "value": f"{number}."}

    def model(self, state: dict[str, Any], request: str, arguments: Mapping[str, Any], response: Any) -> Any:
        """Apply a statement to the state, and return the documented response."""
        rows = state["rows"]  # id -> [value, counter]
        row = str(arguments.get("row"))
        if request == "select":
            return rows
        if request == "count":  # increments the counter of every row
            rows.update({name: [value, counter + 1] for name, (value, counter) in rows.items()})
            return len(rows)
        if request == "truncate":
            rows.clear()
        if "row" not in arguments:
            return ANY  # the response to a statement on the whole table is not checked

        old_row = rows.get(row)
        if request == "delete":
            return int(rows.pop(row, None) is not None)
        if request == "insert" and old_row is not None:
            return ["no", self.exists]
        if request == "update" and old_row is None:
            return 0

        counter = 0 if old_row is None else old_row[1]
        if request == "put" and old_row is not None:
            rows[row] = [arguments["value"], counter + 1]
            return self.replaced
        rows[row] = [arguments["value"], counter]
        return 1

    def shown(self, state: dict[str, Any]) -> dict[str, Any]:
        """Return the rows."""
        return {**state["rows"], "columns": ANY}
