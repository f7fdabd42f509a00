"""The text that users save is decoded strictly, wherever its blocks end."""

import pytest

from raftmon.setup.errors import InputError
from raftmon.setup.util.user_text import CutCharacter, decode_blocks, read_user_text


def decode(data, size):
    return "".join(decode_blocks((data[start : start + size] for start in range(0, len(data), size)), "mine"))


@pytest.mark.parametrize("size", [1, 2, 3, 100])
def test_a_block_may_end_anywhere(size):
    assert decode("é\r\n€\r😀\n\r".encode("utf-8-sig"), size) == "é\n€\n😀\n\n"


@pytest.mark.parametrize("size", [1, 100])
def test_the_error_has_the_line(size):
    with pytest.raises(InputError, match=r"mine is not UTF-8 text \(line 3\)"):
        decode("a\r\nb\r\ncafé\r\n".encode("cp1252"), size)


@pytest.mark.parametrize("encoding", ["utf-16-le", "utf-16-be", "utf-32-le", "utf-32-be"])
@pytest.mark.parametrize("text", ["a", "\na\n", "Отчёт\na\n"])
def test_wide_characters_without_a_byte_order_mark_are_refused(text, encoding):
    with pytest.raises(InputError, match="save it as UTF-8"):
        decode(text.encode(encoding), 100)


def test_a_last_letter_in_a_code_page_is_not_dropped():
    with pytest.raises(CutCharacter, match="save it as UTF-8"):
        decode("café".encode("cp1252"), 100)


def test_lines_that_powershell_appended_are_refused(tmp_path):
    (tmp_path / "mine").write_bytes(b"A=1\r\n" + "B=2\r\n".encode("utf-16-le"))
    with pytest.raises(InputError, match="line 2"):
        read_user_text(tmp_path / "mine")
