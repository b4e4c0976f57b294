"""What the tests of ``docs/upgrading.md`` share.

Each step of the page ends with its id in a comment, such as ``<!--short-ttl-->``. Its test names
that id and the words that the step quotes, and runs once on the latest release and once on this
version::

    @step("short-ttl", error=("BadArgument", "is too short"))
    def test_a_ttl_has_a_minimum(release):
        release.breaks(PROGRAM, prints="started")
        release.runs(MENDED, prints="started")

The test fails unless its programs have printed these words. ``test_page.py`` compares them with
the page.
"""

import os
import re
from contextlib import ExitStack
from dataclasses import dataclass
from functools import cache
from textwrap import dedent

import pytest

from tests.helpers.forking import NODE
from tests.helpers.paths import DOCS
from tests.helpers.programs import PYTHON, own_home
from tests.helpers.releases import LATEST, home_of
from tests.helpers.terminal import Terminal

PAGE = DOCS / "upgrading.md"
RUN = ["-m", "otpy", "run", "shop:children"]
PRELOAD = (*NODE, "otpy.cron", "otpy.horde")


@dataclass(frozen=True)
class Step:
    """What a test shows of a step. In its words, "..." stands for any text."""

    id: str
    error: tuple[str, ...]  # the words that this version prints
    warning: tuple[str, ...]  # the words that the release prints
    tests: tuple[str, ...] = ()  # tests in other folders, as "file::function"


def as_tuple(words):
    return (words,) if isinstance(words, str) else tuple(words)


def step(id, *, error=(), warning=()):
    """Mark a test of a step. A step may have several tests, and a test several steps."""

    def mark(test):
        declared = Step(id, as_tuple(error), as_tuple(warning))
        test.steps = (*getattr(test, "steps", ()), declared)
        return test

    return mark


def shown_by(id, *tests, error=(), warning=()):
    """Name tests in other folders that show a step. Their files must contain the words.

    A test file lists the results in its variable ``ELSEWHERE``.
    """
    return Step(id, as_tuple(error), as_tuple(warning), tests)


def contains(text, words):
    """Return whether a text has these words, however its lines are wrapped."""
    pattern = ".*".join(re.escape(" ".join(part.split())) for part in words.split("..."))
    return re.search(pattern, " ".join(text.split())) is not None


@cache
def steps_of_page():
    """The text of each list item and table row of the page, by its id or else by that text."""
    item = r"^(?:- |\d+\. ).*\n(?:\n* +.*\n)*"
    row = r"^\| .*\n(?!\|-)"
    texts = re.findall(f"{item}|{row}", PAGE.read_text(), re.MULTILINE)
    return {found[1] if (found := re.search("<!--(.+?)-->", one)) else one: one for one in texts}


class Release:
    """Runs programs on one version of otpy, in a folder that is also their home.

    A program is the source of ``shop.py``, or a list of arguments for Python, such as ``RUN``.
    Options in capitals are environment variables. With ``preload=None``, the program gets a new
    interpreter instead of a forked one.
    """

    def __init__(self, version, folder, folders, stack: ExitStack):
        self.is_old = version == LATEST
        self.folder = folder
        # For all its programs. The test kit's own variables would make them nodes of a test.
        self.variables = {name: None for name in os.environ if name.startswith("OTPY_")}
        self._home = home_of(version, folders)
        self._stack = stack
        self._terminals = []

    @property
    def output(self):
        """Everything that its programs have written."""
        return "\n".join(terminal.text for terminal in self._terminals)

    def write(self, name, source):
        file = self.folder / name
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(dedent(source))
        return file

    def start(self, program, *, preload=PRELOAD, **variables):
        """Start a program, and return its ``Terminal``. It is killed after the test."""
        words = [self.write("shop.py", program)] if isinstance(program, str) else program
        env = own_home(self.folder, PYTHONPATH=self._home, **self.variables | variables)
        # A file that is rewritten within a second could otherwise run from its old bytecode.
        for cached in self.folder.rglob("*.pyc"):
            cached.unlink()
        terminal = Terminal([PYTHON, *words], preload=preload, cwd=self.folder, env=env)
        self._terminals.append(self._stack.enter_context(terminal))
        return terminal

    def run(self, program, **options):
        """Run a program to its end, and return its exit code and all that it has written."""
        terminal = self.start(program, **options)
        return terminal.wait(), terminal.text

    def runs(self, program, prints=(), **options):
        """Check that a program succeeds and prints these words. Return its output."""
        code, text = self.run(program, **options)
        assert code == 0, text
        assert all(contains(text, words) for words in as_tuple(prints)), text
        return text

    def fails(self, program, prints=(), **options):
        """Check that a program fails and prints these words. Return its output."""
        code, text = self.run(program, **options)
        assert code != 0, text
        assert all(contains(text, words) for words in as_tuple(prints)), text
        return text

    def breaks(self, program, prints=(), **options):
        """Check that a program succeeds with these words on the release, and fails now."""
        if self.is_old:
            return self.runs(program, prints, **options)
        return self.fails(program, **options)

    def serves(self, program, prints, **options):
        """Check that ``otpy run`` starts, prints this text, and stops in order at SIGTERM."""
        terminal = self.start(program, **options).prints(prints, "as process")
        terminal.process.terminate()
        return terminal.ends()


@pytest.fixture
def releases(tmp_path, tmp_path_factory):
    """The release and this version in one folder, for a test that upgrades or rolls back."""
    with ExitStack() as stack:
        yield [Release(one, tmp_path, tmp_path_factory, stack) for one in (LATEST, "current")]


@pytest.fixture(params=["current", pytest.param(LATEST, id="released", marks=pytest.mark.full_run)])
def release(request, tmp_path, tmp_path_factory):
    """Each of the two versions, in a case of its own."""
    with ExitStack() as stack:
        yield Release(request.param, tmp_path, tmp_path_factory, stack)


def check_words(item):
    """Check that the programs of a test have printed the words that it declares."""
    steps = getattr(item.function, "steps", ())
    used = [item.funcargs["release"]] if "release" in item.funcargs else []
    used += item.funcargs.get("releases", [])
    assert used or not any(one.error or one.warning for one in steps), "nothing checks the words"
    for one in used:
        for declared in steps:
            for words in declared.warning if one.is_old else declared.error:
                assert contains(one.output, words), f"{words!r} is not in:\n{one.output}"
