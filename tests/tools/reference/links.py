"""Links the names of raftmon's classes to their sections in the reference, or else to their source."""

from __future__ import annotations

import ast
import re
from functools import cache

from tests.tools.reference.definitions import PUBLIC_MODULES, Definition, find_definition, locate_source
from tests.tools.reference.outline import Section, list_modules, list_sections

_NAME_IN_PROSE = re.compile(r"(?s:```.*?```)|\[[^\]]*\]\([^)]*\)|`([A-Z]\w+)`|`[^`]*`|\b([A-Z][a-z]\w+)\b")
_MODULES_OF_ERRORS = ("raftmon.setup.errors", "raftmon.monitor.rules.guard")
_SEVERAL_WORDS = re.compile(r"[a-z][A-Z]")


class Linker:
    """Writes the links of one section. In prose, only the first mention of a class gets one."""

    def __init__(self, page: str, section: Section | None = None) -> None:
        self._page = page
        self._linked = {section.name} if section else set()

    def link(self, text: str, definition: Definition) -> str:
        """Return ``text`` as a link to a definition."""
        if definition not in _locate_sections():
            return f"[{text}](../../{locate_source(definition)})"
        page, name = _locate_sections()[definition]
        return f"[{text}]({'' if page == self._page else page}#{name.lower()})"

    def link_prose(self, text: str, module: str) -> str:
        """Return Markdown from a docstring of this module, with links for the classes that it names."""

        def link_name(match: re.Match[str]) -> str:
            name = match[1] or match[2]
            definition = self._find_class(name, module) if name and name not in self._linked else None
            # A plain word may just begin a sentence, as "Client" does.
            is_ambiguous = not match[1] and not _SEVERAL_WORDS.search(name or "")
            if definition is None or (is_ambiguous and not re.search(r"[\w,]\s+$", text[: match.start()])):
                return match[0]
            self._linked.add(name)
            return self.link(match[0], definition)

        return _NAME_IN_PROSE.sub(link_name, text)

    def format_type(self, annotation: ast.expr, module: str) -> str:
        """Return an annotation of this module with a link for each of raftmon's classes, and without aliases."""

        def link_name(name: re.Match[str]) -> str:
            match find_definition(module, name[0]):
                case Definition(statement=ast.ClassDef(name=real_name)) as definition:
                    # A public class, such as Target, may be just an alias inside raftmon.
                    public = self._find_class(name[0], "raftmon") if real_name != name[0] else None
                    return self.link(name[0], public or definition)
                case Definition(statement=ast.Assign(value=ast.Subscript() | ast.BinOp() as meaning)) as alias:
                    return self.format_type(meaning, alias.module)
            return name[0]

        return re.sub(r"(?<![\w.'])[A-Z]\w+", link_name, ast.unparse(annotation))

    def _find_class(self, name: str, module: str) -> Definition | None:
        public = (f"raftmon.{public}" for public in (*list_modules(self._page), *PUBLIC_MODULES))
        found = [find_definition(candidate, name) for candidate in (module, *public, *_MODULES_OF_ERRORS)]
        found += [section.definition for _, section in list_sections() if section.name == name]
        return next((definition for definition in found if definition and definition.is_class), None)


@cache
def _locate_sections() -> dict[Definition, tuple[str, str]]:
    return {section.definition: (page, section.name) for page, section in list_sections()}
