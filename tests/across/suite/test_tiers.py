"""Each test is in one tier, and a run of one tier says what it has left out."""

import re

import pytest

from tests.helpers.paths import ROOT
from tests.helpers.tiers import EXAMPLES, LARGE_PACKAGES, Tier

PLAIN = """
import pytest
from tests.helpers.tiers import batches

@pytest.fixture
def postgres(): ...
@pytest.fixture
def database(postgres): ...

def test_small(): ...
def test_server(database): ...
@pytest.mark.parametrize("batch", batches(2))
def test_search(batch): ...
@pytest.mark.long
def test_long(): ...
"""
REPEATED = """
import pytest

@pytest.mark.parametrize("number", range(20))
def test_many(number): ...
@pytest.mark.parametrize("store", ["redis", "mysql", "sqlite", "etcd"])
def test_stored(store): ...
@pytest.mark.first_tier
@pytest.mark.parametrize("number", range(2))
def test_whole(number): ...
"""
MARKED = """
import pytest
pytestmark = pytest.mark.second_tier

def test_slow(): ...
@pytest.mark.first_tier
@pytest.mark.parametrize("store", ["sqlite", "redis"])
def test_sample(store): ...
"""


def passed(done):
    return {line.split()[0].partition("::test_")[2] for line in done.outlines if "PASSED" in line}


@pytest.fixture
def run(pytester, monkeypatch):
    monkeypatch.delenv("OTPY_LONG", raising=False)
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    pytester.makeini("[pytest]\nmarkers =\n first_tier\n second_tier\n long")
    return lambda tier, *words: pytester.runpytest_inprocess("-v", *words, plugins=[Tier(tier)])


@pytest.mark.parametrize(
    ("tier", "expected", "others"),
    [
        ("first", {"small", "search[0]", "sample[sqlite]"}, "4 tests *tox -e second"),
        ("second", {"server", "search[1]", "slow", "sample[redis]"}, "3 tests of the first*tox"),
    ],
)
def test_a_tier_runs_its_tests_and_names_the_others(pytester, run, tier, expected, others):
    pytester.makepyfile(test_plain=PLAIN, test_marked=MARKED)
    done = run(tier)
    assert passed(done) == expected
    done.stdout.fnmatch_lines([others, "1 tests *tox -e search", "*.ci/run"])


def test_a_test_of_the_first_tier_may_start_no_server(pytester, run):
    pytester.makepyfile("import subprocess\ndef test_it(): subprocess.run(['/nowhere/etcd'])")
    run("first").stdout.fnmatch_lines(["*this test starts etcd; mark it with*"])


def test_the_first_tier_has_a_sample_of_the_cases_and_the_second_has_the_rest(pytester, run):
    pytester.makepyfile(test_repeated=REPEATED)
    first = passed(run("first"))
    second = passed(run("second"))
    assert first > {"stored[sqlite]", "whole[0]", "whole[1]"}
    assert (len(first), len(second)) == (5, 21)
    assert first.isdisjoint(second)
    assert passed(run("second", "-k", min(second))) == {min(second)}


def test_a_test_of_the_first_tier_may_need_no_large_package(pytester, run):
    pytester.makepyfile("import pytest\ndef test_it(): pytest.importorskip('sklearn.svm')")
    run("first").stdout.fnmatch_lines(["*this test needs sklearn.svm; mark it with*"])


def test_a_module_that_needs_a_large_package_is_wholly_in_the_second_tier():
    for path in [*ROOT.glob("tests/**/*.py"), *ROOT.glob("examples/**/test_*.py")]:
        text = path.read_text(encoding="utf-8")
        if LARGE_PACKAGES.intersection(re.findall(r'(?m)^\w.*importorskip\("(\w+)', text)):
            is_marked = re.search(r"pytestmark = .*second_tier", text) and "first_tier" not in text
            assert is_marked or EXAMPLES.get(path.relative_to(ROOT).as_posix()) == "second", path


def test_the_examples_that_have_a_tier_exist():
    assert [path for path in EXAMPLES if not (ROOT / path).is_file()] == []


def test_ci_runs_the_test_command_of_the_readme():
    lines = (ROOT / "README.md").read_text().splitlines()
    (command,) = (line for line in lines if line.endswith(".venv/bin/tox"))
    assert f"\n{command} || failed" in (ROOT / ".ci/run").read_text()
