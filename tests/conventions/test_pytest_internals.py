"""The private names of pytest and pluggy that the plugin uses. Run this before you raise the bound in setup.cfg."""

import inspect
import pkgutil
import re
from operator import attrgetter
from pathlib import Path

import pytest

PLUGIN = Path(__file__).parents[2] / "driver" / "testing"
IMPORTS = {
    "_pytest._io:TerminalWriter": ["file"],
    "_pytest.junitxml:xml_key": [],
    "_pytest.runner:runtestprotocol": ["item", "log", "nextitem"],
    "_pytest.warnings:catch_warnings_for_item": ["config", "ihook", "when", "item"],
}
"""Each name, with the first parameters of a callable."""
ATTRIBUTES = [
    "session._setupstate.teardown_exact",
    "config.hook.pytest_runtest_logreport._hookimpls",
    "config.hook.pytest_warning_recorded._call_history",
    "config.pluginmanager.rewrite_hook._must_rewrite",
    "config._parser._groups",
    "config._parser._anonymous",
]
"""As they are reached from a test's ``request``."""


@pytest.mark.parametrize("name", IMPORTS)
def test_a_private_import_exists_and_takes_our_arguments(name):
    imported = pkgutil.resolve_name(name)
    parameters = list(inspect.signature(imported).parameters) if callable(imported) else []
    assert parameters[: len(IMPORTS[name])] == IMPORTS[name]


@pytest.mark.parametrize("path", ATTRIBUTES)
def test_a_private_attribute_exists(request, path):
    assert attrgetter(path)(request) is not None


def test_the_terminal_reporter_has_the_writer_that_we_replace(request):
    reporter = pkgutil.resolve_name("_pytest.terminal:TerminalReporter")(request.config)
    assert isinstance(reporter._tw, pkgutil.resolve_name("_pytest._io:TerminalWriter"))


def test_each_private_import_of_the_plugin_is_listed():
    source = "".join(path.read_text() for path in PLUGIN.rglob("*.py"))
    statements = re.findall(r"^ *from (_pytest\S*) import (.+)$", source, re.MULTILINE)
    assert {f"{module}:{name}" for module, names in statements for name in names.split(", ")} == set(IMPORTS)
