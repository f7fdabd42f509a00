"""A private text leaves no sentence that repeats it, and nothing else changes."""

import random
import string

import pytest

from raftmon.driver.storage.quotes import Quote, quote_error, quote_finding, quote_log_line, remove_quotes


@pytest.mark.parametrize(
    ("quote", "shared"),
    [
        (quote_error("ValueError: no hook (rules.py:3)"), "ValueError (left out)"),
        (quote_error("n1 ended with exit code 1; its log ends:\nlast line"), "n1 ended with exit code 1 (left out)"),
        (quote_error("the monitor did not answer"), "the monitor did not answer"),
        (quote_error(None), None),
        (quote_finding('n1 did not start: its log says "bad key"'), "n1 did not start: its log says (left out)"),
        (quote_log_line("thread 'main' PANICKED at a key"), "panic (left out)"),
        (quote_log_line("applied a key"), "(left out)"),
        (quote_log_line(""), ""),
    ],
)
def test_a_field_keeps_only_its_public_part(quote, shared):
    assert remove_quotes({"field": quote}) == {"field": shared}


@pytest.mark.parametrize("seed", range(20))
def test_no_sentence_keeps_a_quote_that_it_has_shortened_or_joined(seed):
    draw = random.Random(seed)
    lines = ["".join(draw.choices(string.ascii_uppercase + "\\.*(", k=draw.randint(30, 90))) for _ in range(3)]
    error = "RuntimeError: " + "\n".join(lines)
    sentences = [f"a fault failed: {text}; see it" for text in (error, " ".join(error.split()), error[:35], lines[2])]

    shared = remove_quotes({"error": quote_error(error), "rows": [{"sentence": each} for each in sentences]})
    for row in shared["rows"]:
        assert row["sentence"].replace("RuntimeError", "").islower()
        assert row["sentence"].startswith("a fault failed: ")
        assert row["sentence"].endswith("(left out); see it")


def test_a_finding_loses_the_line_of_a_crash():
    content = [quote_log_line("panic: at /db/key"), quote_finding("n3 ended with exit code 2: panic: at /db/key")]
    assert remove_quotes(content) == ["panic (left out)", "n3 ended with exit code 2: panic (left out)"]


def test_short_texts_and_names_stay():
    content = ["rule 5 matched nothing", "MsgHeartbeat"]
    assert remove_quotes(content, [Quote("5"), Quote("nothing"), Quote("MsgHeartbeat")]) == content
