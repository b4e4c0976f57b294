"""A run takes what fits into its budget, says what it has left out, and can renew the costs."""

import pytest

from otpy.testing.suites import ElectionSuite
from tests.helpers import costs, needs, programs
from tests.helpers.paths import ROOT
from tests.helpers.programs import PYTHON, own_home

SHOP = """
import pytest
from tests.helpers import needs

@pytest.mark.parametrize("page", range(20))
def test_new(page): ...

@pytest.mark.parametrize("size", ["small", "large"])
@pytest.mark.parametrize("colour", ["red", "green", "blue"])
def test_cheap(colour, size): ...

@pytest.mark.parametrize("seed", range(3))
def test_dear(seed): ...

@pytest.fixture(params=["sqlite", "postgres"])
def db(request):
    if request.param == "postgres":
        needs.server(None)

@pytest.mark.parametrize("seed", range(3))
def test_stored(db, seed): ...

@pytest.mark.always
def test_drill(): ...

@pytest.mark.every_case
@pytest.mark.parametrize("release", range(3))
def test_format(release): ...

@pytest.mark.full_run
def test_planted(): ...

@pytest.mark.long
def test_soak(): ...
"""
COSTS = """\
test_shop.py::test_cheap 1
test_shop.py::test_dear 100
test_shop.py::test_drill 10
test_shop.py::test_format 100
test_shop.py::test_stored[postgres] 100 server
test_shop.py::test_stored[sqlite] 100
"""
IN_ANY_RUN = {"new": 20, "drill": 1}
EVERY_TEST = {"cheap": 1, "dear": 1, "format": 3, "stored[postgres]": 1, "stored[sqlite]": 1}
ASKING = """
import pytest
from tests.helpers import needs

@pytest.fixture(scope="module")
def broker():
    needs.program("no-such-broker")

def test_mail(broker): ...
"""
ELECTING = """
import pytest
from otpy.testing import suites

@pytest.fixture(params=["sqlite", "postgres"])
def server(): ...

class TestStore(suites.ElectionSuite):
    @pytest.mark.parametrize("seed", range(3))
    def test_added_later(self, server, seed): ...
"""
WORKING = """
import pytest
from tests.helpers import cpu_time, needs, programs

def compute(seconds):
    code = f"import time\\nwhile time.process_time() < {seconds}: pass"
    programs.run([programs.PYTHON, "-S", "-c", code])

@pytest.fixture(scope="module")
def shared():
    needs.server(None)
    compute(0.3)

def test_child(): compute(0.3)
def test_first(shared): ...
def test_second(shared): ...
def test_failing(): assert False
def test_on_demand():
    with cpu_time.not_charged():
        compute(0.3)
"""


@pytest.fixture
def run(pytester, monkeypatch):
    """Run pytest on the shop's tests, in this process."""
    for name in ("has_servers", "requests"):  # so that they are restored
        monkeypatch.setattr(needs, name, getattr(needs, name))
    monkeypatch.delenv("OTPY_LONG", raising=False)
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    pytester.makeini("[pytest]\nmarkers =\n always\n every_case\n full_run\n long")
    pytester.makepyfile(test_shop=SHOP)
    (pytester.mkdir("tests") / "costs.txt").write_text(COSTS)
    return lambda *words: pytester.runpytest("-p", "tests.helpers.budget", *words)


def passed(result):
    return [report.nodeid for report in result.reprec.listoutcomes()[0]]


def counts(result):
    names = [costs.name_of(case).removeprefix("test_shop.py::test_") for case in passed(result)]
    return {name: names.count(name) for name in names}


def test_an_unlisted_test_and_a_marked_one_run_whatever_the_budget(run):
    result = run("--budget=0")
    assert counts(result) == IN_ANY_RUN
    result.stdout.fnmatch_lines("*must run exceed the budget*")


def test_the_budget_goes_to_cheap_tests_and_to_each_value_of_their_parameters(run):
    result = run("--budget=14")
    assert counts(result) == IN_ANY_RUN | {"cheap": 3}
    for value in ("small", "large", "red", "green", "blue"):
        assert any(value in case for case in passed(result))


def test_a_run_says_what_it_has_left_out(run):
    run("--budget=15", "--without-servers", "-v").stdout.fnmatch_lines_random(
        [
            "The chosen cases cost about 14 of 15 CPU seconds.",
            "Cases left out, over the budget: 11 (tests with no case left: 3)",
            "Cases left out, in need of a server: 3 (tests with no case left: 1)",
            "    test_shop.py::test_planted",
            "    test_shop.py::test_soak",
        ]
    )


def test_the_workers_of_xdist_pass_on_the_summary(run, pytester, monkeypatch):
    monkeypatch.delenv("PYTEST_ADDOPTS")
    monkeypatch.setenv("PYTHONPATH", str(ROOT))
    result = pytester.runpytest_subprocess(
        "-ptests.helpers.budget", "--budget=15", "-pxdist.plugin", "-n1"
    )
    result.stdout.fnmatch_lines("Cases left out, over the budget: 14 *")


def test_the_budget_is_spent_only_on_selected_tests(run):
    assert counts(run("--budget=201", "-k", "dear")) == {"dear": 2}


def test_ci_runs_every_test_with_each_database_and_every_format(run):
    assert counts(run("--budget=0", "--every-test")) == IN_ANY_RUN | EVERY_TEST


@pytest.mark.parametrize("option", ["--without-servers", "--every-test"])
def test_no_budget_drops_a_case_of_the_suite_of_elections(run, pytester, option):
    def cases(*words):
        lines = run("test_electing.py", "--collect-only", "-q", *words).outlines
        return {line for line in lines if "::" in line}

    pytester.makepyfile(test_electing=ELECTING)
    everything = cases()
    assert len(everything) > 2 * sum(name.startswith("test_") for name in vars(ElectionSuite))
    with_server = {case for case in everything if "postgres" in case}
    rows = {costs.name_of(case): costs.Cost(100, case in with_server) for case in everything}
    costs.write(pytester.path, rows)
    expected = everything - with_server if option == "--without-servers" else everything
    assert cases("--budget=0", option) == expected


def test_without_a_limit_only_the_long_tests_are_left_out(run):
    run("--budget=inf").assert_outcomes(passed=40, deselected=1)


def test_a_later_run_repeats_only_what_was_skipped(run, pytester):
    pytester.makepyfile(test_more=SHOP + "def test_broken(): assert False")
    run("--budget=15", "--without-servers", "--record=cases.txt")
    result = run("--budget=0", "--every-test", "--after=cases.txt")
    expected = EVERY_TEST | {"test_more.py::test_stored[postgres]": 3}
    del expected["cheap"]
    assert counts(result) == expected
    assert result.ret == 0


@pytest.mark.parametrize(
    ("ci", "words", "outcome"),
    [("", [], "skipped"), ("true", [], "errors"), ("true", ["--without-servers"], "skipped")],
)
def test_a_missing_server_fails_a_test_only_in_ci(run, pytester, monkeypatch, ci, words, outcome):
    monkeypatch.setenv("CI", ci)
    run(pytester.makepyfile(ASKING), *words).assert_outcomes(**{outcome: 1})


@pytest.mark.parametrize("option", ["--budget=15", "--measure"])
def test_a_merge_conflict_in_the_costs_is_named_before_any_test_runs(run, pytester, option):
    (pytester.path / costs.FILE).write_text(f"\n<<<<<<< HEAD\n{COSTS}")
    result = run(option)
    result.stderr.fnmatch_lines("*tests/costs.txt:2: *keep either side.")
    assert result.outlines == []


@pytest.mark.linux
def test_a_measurement_charges_a_test_for_its_programs_but_not_for_shared_servers(run, pytester):
    old = COSTS + "test_shop.py::test_deleted 5\ntest_work.py::test_failing 7\n"
    (pytester.path / costs.FILE).write_text(old)
    # A new process has no other threads or children, and elapsed time would vary with the load.
    pytester.makeconftest("from tests.helpers import costs; costs.WAITING = 0")
    words = ["-p", "tests.helpers.budget", "--measure", pytester.makepyfile(test_work=WORKING)]
    programs.run([PYTHON, "-m", "pytest", *words], env=own_home(".", PYTHONPATH=ROOT), code=1)
    new = {name.partition("::test_")[2]: cost for name, cost in costs.read(pytester.path).items()}
    assert new["child"].seconds > 0.25 > new["first"].seconds
    assert [new[name].needs_server for name in ("child", "first", "second")] == [False, True, True]
    assert (new["failing"].seconds, new["dear"].seconds) == (7, 100)
    assert not {"deleted", "on_demand"} & set(new)
