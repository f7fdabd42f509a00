"""Takes the secrets of this process out of errors. A client library often quotes a URL, or a server's response.

``setup/util/secret_variables.py`` puts the secrets into the environment.
"""

from __future__ import annotations

import base64
import functools
import html
import json
import os
import re
import shlex
import traceback

PASSWORD_VARIABLE = "RAFTMON_PASSWORD"
SECRET_PREFIX = "RAFTMON_SECRET_"
SECRET_VARIABLE = re.compile(rf"(?:{PASSWORD_VARIABLE}|{SECRET_PREFIX})\w*", re.ASCII)

_ORDINARY_WORD = re.compile(r"[a-z]{1,10}|.{1,4}")
_BEFORE_VALUE = r"""[:="']|(?i:%3[ad]|(?:password|secret|token):? )"""
_LONGEST_AMBIGUOUS_BASE64 = 4
_MATCHED_END = 24
"""A long secret is recognized by this many characters at each end."""
_LONGEST_ESCAPE = 20  # of a character of four bytes that is escaped twice for a URL


class RedactedError(Exception):
    """An error whose text has references in place of secrets."""

    def __str__(self) -> str:
        return redact(super().__str__())


def format_traceback() -> str:
    """Return the traceback of the exception that is being handled, with its causes and without secrets."""
    return redact(traceback.format_exc())  # noqa: TID251


def list_secrets() -> dict[str, str]:
    """Return the secrets of this process by their variables."""
    return {name: os.environ[name] for name in sorted(filter(SECRET_VARIABLE.fullmatch, os.environ))}


def redact(text: str) -> str:
    """Return a text with a reference in place of each secret of this process, also if it is escaped or in Base64."""
    secrets = list_secrets()
    names = "|".join(sorted(secrets, key=len, reverse=True))
    longest_first = sorted(secrets.items(), key=lambda item: len(item[1]), reverse=True)
    for variable, secret in longest_first:
        if bare_secret := secret.strip('"'):  # the text "123" is kept with quotes, to tell it from the number
            text = _replace_secret(text, bare_secret, variable, reference_pattern=rf"\$<?(?:{names})")
    return text


def _replace_secret(text: str, secret: str, variable: str, reference_pattern: str) -> str:
    """Replace one secret, except within a reference: errors wrap each other, and a secret may be PASSWORD."""
    references = [match.span() for match in re.finditer(reference_pattern, text)]

    def replace(match: re.Match[str]) -> str:
        is_in_reference = any(start < match.start() and match.end() <= end for start, end in references)
        return match[0] if is_in_reference else f"{match['before'] or ''}${variable}"

    return _compile_spellings(secret).sub(replace, text)


@functools.lru_cache(maxsize=64)
def _compile_spellings(secret: str) -> re.Pattern[str]:
    """Return a pattern for a secret. Its group ``before`` is not a part of the secret."""
    spellings = [secret]
    # Base64 takes three bytes at a time, so a secret has three spellings. Their ends depend on the bytes around it.
    for offset, skipped in enumerate((0, 2, 3)):
        data = bytes(offset) + os.fsencode(secret)
        digits = base64.b64encode(data).decode()[skipped : len(data) * 4 // 3]
        if len(digits) > _LONGEST_AMBIGUOUS_BASE64:
            spellings += [digits, digits.replace("+", "-").replace("/", "_")]
    plain, *encoded = map(_match_spelling, dict.fromkeys(spellings))

    if not _ORDINARY_WORD.fullmatch(secret):
        return re.compile("(?P<before>)(?:" + "|".join([plain, *encoded]) + ")")
    # In a sentence such as "key is not provided", a reference would garble the error, and give the secret away.
    return re.compile("|".join([rf"""(?P<before>{_BEFORE_VALUE}){plain}(?![^\W_]|["']:)""", *encoded]))


def _match_spelling(text: str) -> str:
    """Return a pattern whose size does not grow with a long text. It also matches a long text that is cut off."""
    if len(text) <= 2 * _MATCHED_END:
        return "".join(map(_match_character, text))
    head, tail = _match_spelling(text[:_MATCHED_END]), _match_spelling(text[-_MATCHED_END:])
    return rf"{head}(?:(?s:.{{{len(text) - 2 * _MATCHED_END},{len(text) * _LONGEST_ESCAPE}}}?){tail}|\S*)"


def _match_character(character: str) -> str:
    """Return a pattern for a character as URLs, JSON, Python, HTML and shells write it."""
    if character.isascii() and character.isalnum():  # no encoder escapes it
        return character
    data = os.fsencode(character)
    percent = "".join(f"%{byte:02x}" for byte in data)
    code = ord(character)
    escapes = {
        *(character, percent, percent.replace("%", "%25"), percent.replace("%", "\\x"), character.replace(" ", "+")),
        *(f"\\{character}", json.dumps(character)[1:-1], f"\\u{code:04x}", shlex.quote(character)[1:-1] or character),
        *(html.escape(character), f"&#{code};", f"&#x{code:x};"),
    }
    return f"(?i:{'|'.join(map(re.escape, sorted(escapes, key=len, reverse=True)))})"
