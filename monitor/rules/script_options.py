"""The options of rules files: ``--rule-option K=V`` becomes ``context.options[K]``."""

from __future__ import annotations

from collections import UserDict
from collections.abc import Iterable, Mapping, Sized

from raftmon.setup.errors import InputError
from raftmon.setup.util.secret_variables import list_references, reveal_in_argument


def parse_rule_options(assignments: Iterable[str], scripts: Sized) -> dict[str, str]:
    """Return the options that the texts ``K=V`` set. Raises InputError for another form, or without ``scripts``."""
    options = {}
    for assignment in assignments:
        name, equals, value = assignment.partition("=")
        if not name.strip() or not equals:
            raise InputError(f"--rule-option {assignment!r} is not NAME=VALUE: write, for example, every=5")
        if not len(scripts):
            raise InputError(f"--rule-option {name} has no effect without a rules file: add --rules FILE.py")
        options[name.strip()] = value
    return options


class ScriptOptions(UserDict[str, str]):
    """Options that record in ``requested`` which names were looked up, so that a misspelt option can be refused.

    They have the secrets of their references. Raises InputError if one is missing.
    """

    def __init__(self, options: Mapping[str, str]) -> None:
        super().__init__({name: reveal_in_argument(value) for name, value in options.items()})
        for name, value in self.data.items():
            for variable in list_references(value):
                raise InputError(f"--rule-option {name} was not recorded: set the environment variable {variable}")
        self.requested: set[str] = set()

    def __getitem__(self, name: str) -> str:
        self.requested.add(name)
        return super().__getitem__(name)

    def __contains__(self, name: object) -> bool:
        self.requested.add(str(name))
        return super().__contains__(name)
