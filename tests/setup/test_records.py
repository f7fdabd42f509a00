"""A damaged part of a stored file is left out with its name."""

import msgspec
import pytest

from raftmon.setup.util.records import DamageWarning, convert_intact_parts


class Row(msgspec.Struct):
    name: str
    ms: float = 0.0


class File(msgspec.Struct):
    count: int = 0
    rows: tuple[Row, ...] = ()
    by_name: dict[str, Row] = {}
    last: Row | None = None


ROW = {"name": "a", "ms": 1}
WHOLE = {"count": 1, "rows": [ROW], "by_name": {"a": ROW}, "last": ROW}


def test_a_whole_file_gives_no_warning():
    row = Row("a", 1.0)
    assert convert_intact_parts({**WHOLE, "later": 1}, File, "f.json") == File(1, (row,), {"a": row}, row)


@pytest.mark.parametrize(
    ("damage", "place", "expected"),
    [
        ({"count": "one"}, "$.count", {"count": 0}),
        ({"rows": [7, ROW]}, "$.rows[0]", {}),
        ({"rows": [ROW, {"ms": 2}]}, "$.rows[1]", {}),
        ({"by_name": {"a": ROW, "b": None}}, "$.by_name.b", {}),
        ({"last": {"name": "a", "ms": []}}, "$.last.ms", {"last": {"name": "a"}}),
    ],
)
def test_only_the_damaged_part_is_left_out(damage, place, expected):
    with pytest.warns(DamageWarning) as caught:
        record = convert_intact_parts({**WHOLE, **damage}, File, "f.json")

    assert record == msgspec.convert({**WHOLE, **expected}, File)
    assert [str(warning.message).partition(":")[0] for warning in caught] == [f"raftmon left out {place} of f.json"]


def test_content_of_another_kind_is_refused():
    with pytest.raises(msgspec.ValidationError):
        convert_intact_parts([WHOLE], File, "f.json")
