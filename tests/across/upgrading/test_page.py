"""Each step of the page has a test, and quotes the words that its programs really print."""

import re
from importlib import import_module
from pathlib import Path

import pytest

from tests.across.upgrading.steps import PAGE, contains, steps_of_page
from tests.helpers.paths import ROOT

# The items of the list at the top only give the order of the steps, unless they have an id.
STEPS = {id: text for id, text in steps_of_page().items() if not id[0].isdigit()}


@pytest.fixture(scope="module")
def declared():
    """What the tests of this folder say that they show."""
    found = []
    for file in sorted(Path(__file__).parent.glob("test_*.py")):
        module = import_module(f"{__package__}.{file.stem}")
        found += getattr(module, "ELSEWHERE", [])
        tests = [test for name, test in vars(module).items() if name.startswith("test_")]
        found += [one for test in tests for one in getattr(test, "steps", ())]
    return found


def quotes_in(text):
    """The words that a step has between quotation marks, outside its code."""
    return re.findall(r'"([^"]+)"', re.sub(r"(?s)(`+).*?\1", "", " ".join(text.split())))


def test_each_step_has_a_test_and_each_test_a_step(declared):
    assert {*STEPS} == {one.id for one in declared}


def test_each_id_belongs_to_one_step():
    assert re.findall("<!--(.+?)-->", PAGE.read_text()) == [*STEPS]


def test_a_step_has_the_words_that_its_tests_expect(declared):
    expected = [(one.id, words) for one in declared for words in one.error + one.warning]
    assert [(id, words) for id, words in expected if not contains(STEPS.get(id, ""), words)] == []


def test_a_step_quotes_only_words_that_a_test_expects(declared):
    expected = {(one.id, words) for one in declared for words in one.error + one.warning}
    quoted = {(id, words) for id, text in STEPS.items() for words in quotes_in(text)}
    assert sorted(quoted - expected) == []


def test_the_tests_in_other_folders_exist_and_have_the_words(declared):
    for one in (one for one in declared if one.tests):
        sources = ""
        for test in one.tests:
            file, _, name = test.removeprefix("tests/").partition("::")
            source = (ROOT / "tests" / file).read_text()
            assert f"def {name}(" in source, test
            sources += source
        assert [words for words in one.error + one.warning if not contains(sources, words)] == []
