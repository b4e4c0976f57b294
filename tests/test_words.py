"""otpy and its examples use the field's usual words, which a newcomer knows and can search for."""

import re
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[1]
# Each retired word, and what to write instead.
RETIRED = {
    "told": "what the value is: text, message, reported",
    "untold": "unnotified",
    "boss": "coordinator, supervisor or parent",
    "dice": "rng",
    "patience": "a timeout that says what it limits",
    "bell": "wakeup",
    "strike": "interrupt",
    "MOST": "MAX_ and what it limits",
}
# Parsing all files would take seconds. This finds comments and strings, which are not code.
TEXT = re.compile(r'''#.*|"""[\s\S]*?"""|"(?:\\.|[^"\\\n])*"|'(?:\\.|[^'\\\n])*\'''')
QUESTION = re.compile(r'^ *r?"""(Who|Whom|Whose|What|Whether|How|One)\b', re.MULTILINE)


def retired_words(source):
    """Return the retired words that are identifiers of a source, or parts of them."""
    found = set()
    for name in set(re.findall(r"\w+", TEXT.sub(" ", source))):
        for part in re.findall(r"[A-Z]+(?![a-z])|[A-Z]?[a-z]+", name):
            found |= {part, part.lower()} & RETIRED.keys()
    return found


@pytest.fixture(scope="module")
def sources():
    files = [*ROOT.glob("otpy/**/*.py"), *ROOT.glob("examples/**/*.py")]
    return {file.relative_to(ROOT): file.read_text(encoding="utf-8") for file in files}


def test_no_identifier_has_a_retired_word(sources):
    assert [
        f"{file}: {word}; write {RETIRED[word]}"
        for file, source in sources.items()
        for word in sorted(retired_words(source))
    ] == []


def test_docstrings_begin_with_a_verb_or_a_noun(sources):
    assert [
        f"{file}: {word}" for file, source in sources.items() for word in QUESTION.findall(source)
    ] == []


@pytest.mark.parametrize(
    ("source", "words"),
    [
        ("told = 1", {"told"}),
        ("def _ask_boss(self): self.dice", {"boss", "dice"}),
        ("class WakeupBell: MOST_ROWS = PATIENCE", {"bell", "MOST", "patience"}),
        ('indices = most("told", \'boss\')  # dice\n"""The\npatience."""', set()),
    ],
)
def test_a_retired_word_is_found_in_identifiers_only(source, words):
    assert retired_words(source) == words


def test_a_docstring_that_begins_as_a_question_is_found():
    source = 'def f():\n    """Whether it is."""\ndef g():\n    """Whole numbers."""\n'
    assert QUESTION.findall(source) == ["Whether"]
