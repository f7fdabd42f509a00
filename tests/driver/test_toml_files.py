"""Every kind of TOML file is refused with advice that fits its mistake, however large or deep the mistake is."""

import pytest

from raftmon.driver.cli import main
from raftmon.driver.run.applications.commands import parse_command
from raftmon.driver.run.faults.builtin import whole
from raftmon.setup.errors import InputError
from raftmon.setup.util.toml_files import MAX_DEPTH, parse_toml

OPTIONS = ["run --system", "run --system memory --fault", "run --system memory --topology", "sweep --matrix"]
MISTAKES = {
    "array of 600 levels": ("a = " + "[" * 600 + "]" * 600, "levels deep"),
    "array of 100 levels": ("a = " + "[" * 100 + "]" * 100, "levels deep"),
    "inline table": ("a = " + "{a = " * 2000 + "1" + "}" * 2000, "levels deep"),
    "dotted key": ("a." * 1200 + "a = 1", "levels deep"),
    "decimal": ("nodes = " + "9" * 5000, "64 bits"),
    "hexadecimal": ("nodes = [0x" + "f" * 5000 + "]", "nodes has a number that does not fit into 64 bits"),
    "fence": ("```toml\na = 1\n```", "Markdown"),
}


@pytest.mark.parametrize("options", OPTIONS)
@pytest.mark.parametrize("mistake", MISTAKES)
def test_each_kind_of_file_is_refused_with_its_name(options, mistake, tmp_path, capsys):
    text, advice = MISTAKES[mistake]
    path = tmp_path / "mine.toml"
    path.write_text(text)
    assert main([*options.split(), str(path), "--store", str(tmp_path / "store")]) == 64
    error = " ".join(capsys.readouterr().err.split())
    assert "mine.toml" in error
    assert advice in error


@pytest.mark.parametrize(
    ("text", "advice"),
    [
        ("a\u00a0= 1", "no-break space"),
        ("a = 1\u00a0", "no-break space"),
        ("\u200ba = 1", "zero width space"),
        ("a = \u201cx\u201d", "left double quotation mark"),
        ("a = \u22121", "minus sign"),
        ("# it\u2019s fine\u00a0here\na = 5ms", "a text in quotes"),
        ("a = 1\n```\n", "remove the lines with ```"),
        ('a = "\\d+"', "'single quotes'"),
        ('a = "{"key": 1}"', "'single quotes'"),
        ("a = 'it's'", "three single quotes"),
        ('a = "x\nb = 1', "is closed"),
        ("a = 'x\nb = 1", "is closed"),
        ("a = [1, 2\nb = 1", "is closed"),
        ("a = 1\na = 2\n", "defined twice"),
        ("[a]\n[a]\n", "defined twice"),
        ("[[a]\n", r"\[name\]"),
        ("a: 1\n", "key = value"),
        ("a = True\n", "write true"),
        ("a = ./server\n", "a text in quotes"),
        ("a = 1 // one\n", "with #"),
        ("a = 1 \x1b\n", "control character"),
    ],
)
def test_the_advice_fits_the_syntax_error(text, advice):
    with pytest.raises(InputError, match=advice):
        parse_toml(text)


def test_values_at_the_limits_are_read():
    table = parse_toml(f"low = {-(2**63)}\nhigh = {2**63 - 1}\ndeep = {'[' * MAX_DEPTH}{']' * MAX_DEPTH}")
    assert (table["low"], table["high"]) == (-(2**63), 2**63 - 1)


@pytest.mark.parametrize("text", ["[[site]]\nnodes = 1_000_000\nclients = 1", "site = [1, 2]"])
def test_a_site_is_checked_before_its_nodes_are_named(text, tmp_path, capsys):
    path = tmp_path / "mine.toml"
    path.write_text(text)
    assert main(["run", "--system", "memory", "--topology", str(path), "--store", str(tmp_path / "store")]) == 64
    assert "[[site]]" in capsys.readouterr().err


@pytest.mark.parametrize(
    "command", ["true\u00a0-v", "true \u2013id 1", "true \u201ca b\u201d", "true --x=\u2018a\u2019"]
)
def test_a_pasted_character_in_a_command_is_refused(command):
    with pytest.raises(InputError, match=r"--client: .*U\+"):
        parse_command(command, "--client")


@pytest.mark.parametrize("command", ["true 'a\u00a0b'", 'true "\u2013"', "true Ann\u2019s\u2013file caf\u00e9"])
def test_such_a_character_may_be_quoted_or_inside_a_name(command):
    assert parse_command(command, "--client")[0] == "true"


@pytest.mark.parametrize("count", ["9" * 5000, "\u00b2"], ids=["long", "superscript"])
def test_a_faults_option_that_is_no_usable_number_is_refused(count):
    with pytest.raises(InputError, match="--fault kill-n: n"):
        whole("kill-n", "n", count)
