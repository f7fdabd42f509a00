"""Takes the quotes of private texts, such as a log's last line or an exception's message, out of a shared run.

Such a text is stored in one field, but the sentences of a verdict repeat it. So the field becomes a ``Quote``, and
``remove_quotes`` then cuts it there and in every sentence. Nothing here recognizes a secret.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Iterator
from typing import Any, NamedTuple

LEFT_OUT = "(left out)"

_OWN_WORDS = re.compile(r"""[^:;"'`(\n]*""")
_KIND_OF_CRASH = re.compile(r"panic|fatal|traceback|assertion|exception|segmentation fault|out of memory", re.I)
_MIN_LENGTH = 8
"""A shorter text may be a part of any sentence."""
_MATCHED_LENGTH = 16
"""A sentence may have only the beginning of a long text."""


class Quote(NamedTuple):
    """A text of which only ``public_part`` may be shared."""

    text: str
    public_part: str = ""

    @property
    def replacement(self) -> str:
        """What stands in its place."""
        return self.text if self.text == self.public_part else f"{self.public_part} {LEFT_OUT}".strip()


def quote_error(text: object) -> Quote | None:
    """Keep the words before an error's first colon or quotation: raftmon's own, or the type of an exception."""
    if text is None:
        return None
    own_words = _OWN_WORDS.match(str(text))
    assert own_words is not None  # it may be empty
    return Quote(str(text), own_words[0].rstrip())


def quote_finding(text: object) -> Quote | None:
    """Keep a sentence up to where it may quote a log, which is in double quotes or on further lines."""
    return None if text is None else Quote(str(text), re.split(r'["\n]', str(text))[0].rstrip())


def quote_log_line(text: object) -> Quote:
    """Keep only the word that says how a server has crashed."""
    kind = _KIND_OF_CRASH.search(str(text))
    return Quote(str(text), kind[0].lower() if kind else "")


def remove_quotes(content: Any, further: Iterable[Quote] = ()) -> Any:
    """Return JSON values without the private part of each ``Quote`` among them, and of the ``further`` ones."""
    quotes = {line for quote in (*_find_quotes(content), *further) for line in _split_lines(quote)}
    return _replace(content, sorted(quotes, key=lambda quote: (-len(quote.text), quote)))


def _find_quotes(value: Any) -> Iterator[Quote]:
    if isinstance(value, Quote):
        yield value
    elif isinstance(value, dict | list):
        for item in value.values() if isinstance(value, dict) else value:
            yield from _find_quotes(item)


def _split_lines(quote: Quote) -> Iterator[Quote]:
    """Yield the lines that are long enough to be searched for. A sentence may join them in another way."""
    for number, line in enumerate(map(str.strip, quote.text.splitlines())):
        public_part = "" if number else quote.public_part
        if len(line) >= _MIN_LENGTH and line != public_part:
            yield Quote(line, public_part)


def _replace(value: Any, quotes: list[Quote]) -> Any:
    if isinstance(value, Quote):
        return _replace(value.replacement, quotes)
    if isinstance(value, dict):
        return {_replace(name, quotes): _replace(item, quotes) for name, item in value.items()}
    if isinstance(value, list):
        return [_replace(item, quotes) for item in value]
    if isinstance(value, str) and " " in value:  # a single word is a name, on which other records rely
        for quote in quotes:
            value = _cut(value, quote)
    return value


def _cut(sentence: str, quote: Quote) -> str:
    """Return a sentence without the quote, of which it may have only the beginning."""
    beginning = quote.text[: len(quote.public_part) + _MATCHED_LENGTH]
    parts = []
    while (start := sentence.find(beginning)) >= 0:
        end = start + len(os.path.commonprefix([sentence[start:], quote.text]))  # noqa: RUF071 (these are no paths)
        parts += [sentence[:start], quote.replacement]
        sentence = sentence[end:]
    return "".join([*parts, sentence])
