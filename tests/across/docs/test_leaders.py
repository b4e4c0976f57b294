"""The programs of the page "Six ways to one leader" do what it says, on real nodes."""

import re
from collections import Counter
from contextlib import ExitStack

import pytest

from otpy import global_
from otpy.testing import eventually
from tests.across.docs.terminal import OtpyRun, run_pytest
from tests.helpers.paths import DOCS

PAGE = (DOCS / "leaders.md").read_text()
FILES = dict(re.findall(r"(?s)```python ?\w*\n# (\w+)\.py\n(.*?)```", PAGE))
SINGLETONS = ["report", "voted", "grouped", "horded", "rafted", "stored"]


@pytest.fixture
def start(tmp_path, own_cluster):
    """Save the files of the page; ``start(module)`` runs one of them in three terminals."""
    for module, source in FILES.items():
        (tmp_path / f"{module}.py").write_text(source)
    with ExitStack() as started:

        def start_three(module, **variables):
            terminals = []
            for name in "abc":
                terminal = OtpyRun(tmp_path, f"{module}:children", name, own_cluster | variables)
                started.enter_context(terminal)
                terminal.prints(f"runs {module}")
                terminals.append(terminal)
            return terminals

        yield start_three


def reporting(terminals):
    return [one for one in terminals if "reporting" in one.text]


def test_each_program_of_the_page_has_a_test():
    assert {*FILES} == {"named", *SINGLETONS, "test_report"}


def test_a_named_server_runs_on_every_node(start):
    terminals = start("named")
    eventually(lambda: reporting(terminals) == terminals)


@pytest.mark.parametrize(
    "module", [one for one in SINGLETONS if one != "horded"], ids={"stored": "stored-postgres"}.get
)
def test_one_node_reports_and_another_takes_over(start, request, module):
    url = request.getfixturevalue("postgres_url") if module == "stored" else ""
    terminals = start(module, DATABASE_URL=url)
    [leader] = eventually(lambda: reporting(terminals))
    leader.close()
    terminals.remove(leader)
    assert len(eventually(lambda: reporting(terminals))) == 1


def test_the_nodes_of_a_horde_settle_on_one_leader_and_another_takes_over(start, tmp_path):
    """A node that has just joined may lead until it hears from the other registries."""
    (tmp_path / "horded.py").write_text(FILES["horded"].replace("every=60", "every=0.05"))
    terminals = start("horded")

    def counts():
        return Counter({one: one.text.count("reporting") for one in terminals})

    def only_leader():
        before = counts()
        eventually(lambda: (counts() - before).total() >= 10)
        leader, *others = counts() - before
        return None if others else leader

    leader = eventually(only_leader)
    leader.close()
    terminals.remove(leader)
    assert eventually(only_leader) in terminals


def test_the_two_tests_pass(start, own_cluster):
    assert "2 passed" in run_pytest("-q", "test_report.py", env=own_cluster)


def test_the_resolver_to_which_the_page_links_chooses_who_stays(tmp_path, own_cluster):
    (example,) = re.findall(r"(?s)```python\n(.*?)```", global_.__doc__)
    (tmp_path / "test_resolver.py").write_text(example)
    assert "1 passed" in run_pytest("-q", "test_resolver.py", env=own_cluster)
