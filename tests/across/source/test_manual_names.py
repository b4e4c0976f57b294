"""Each name, option, flag, variable, event and metric that the manual mentions exists."""

import inspect
import re
import sys
from functools import cache
from pathlib import Path
from pkgutil import resolve_name

import pytest

import otpy
from tests.helpers.paths import DOCS, ROOT

sys.path.append(str(DOCS / "site"))
import reference

PAGES = [ROOT / "README.md", ROOT / "CHANGELOG.md", *sorted((DOCS).rglob("*.md"))]
PAGES = [page for page in PAGES if page.parent != reference.FOLDER]
EACH_PAGE = pytest.mark.parametrize("page", PAGES, ids=lambda page: page.stem)
FENCED = re.compile(r"^ *```.*?^ *```", re.DOTALL | re.MULTILINE)
# These pages put the names of other systems beside otpy's, so only qualified names are checked.
COMPARISONS = ("departures", "from-pykka", "porting", "porting-reference")
ABOUT_TESTS = (
    "CONTRIBUTING",
    "benchmarks",
    "internals",
    "production",
    "releasing",
    "speed",
    "tests",
    "writing",
)
OF_OTHERS = {*(Path(__file__).parent / "foreign_names.txt").read_text().split()}


def spans(page):
    """The inline code of a page."""
    return re.findall(r"`([^`]+)`", FENCED.sub("", page.read_text()))


@cache
def words_in(*folders):
    files = [file for folder in folders for file in (ROOT / folder).rglob("*.*")]
    files = [file for file in files if file.suffix in (".py", ".yml")]
    return {word for file in files for word in re.findall(r"\w+", file.read_text())}


@cache
def flags():
    """The flags of each command."""
    return {words: {*re.findall(r"--[a-z][\w-]*", text)} for words, text in reference.helps()}


def is_qualified(name):
    """Return whether a dotted name begins with a module or class of otpy."""
    first, *rest = name.split(".")
    is_file = rest[-1:] in (["py"], ["md"], ["yml"], ["exs"], ["db"])
    return bool(rest) and not is_file and first in (*otpy.__all__, "otpy", "testing")


def value_of(name):
    """The value of a qualified name; ``AttributeError`` or ``ImportError`` if there is none."""
    first, _, rest = name.partition(".")
    if first == "node" and not hasattr(otpy.node, rest):  # as in ``with start_node() as node``
        return getattr(otpy.Node(), rest)
    return resolve_name(name if first == "otpy" else f"otpy.{name}")


def is_member(name, page):
    """Return whether a name is an attribute of a class's objects, or may be Elixir's."""
    owner, _, member = name.rpartition(".")
    if not name[0].isupper():
        return False
    if page.stem in COMPARISONS:
        return True
    try:
        return re.search(rf"\b{member}\b", inspect.getsource(value_of(owner))) is not None
    except AttributeError, ImportError:
        return False


def is_logger(name):
    return f'"{name}"' in "".join(file.read_text() for file in (ROOT / "otpy").rglob("*.py"))


@EACH_PAGE
def test_each_qualified_name_exists_and_takes_the_options_shown(page):
    wrong = []
    for span in spans(page):
        for name, arguments in re.findall(r"(?<![\w.:/@-])([A-Za-z_][\w.]*\w)(\([^()]*)?", span):
            if name in OF_OTHERS or not (
                is_qualified(name) or (name in otpy.__all__ and arguments)
            ):
                continue
            try:
                value = value_of(name)
            except AttributeError, ImportError:
                if not (is_logger(name) or is_member(name, page)):
                    wrong.append(name)
                continue
            if callable(value) and not span.startswith("class "):
                options = re.findall(r"(\w+)=(?!=)", arguments)
                wrong += [f"{name}({one}=)" for one in options if not takes(value, one)]
    assert [name for name in wrong if name not in OF_OTHERS] == []


def takes(function, option):
    parameters = inspect.signature(function).parameters
    return option in parameters or any(one.kind is one.VAR_KEYWORD for one in parameters.values())


@EACH_PAGE
def test_each_flag_belongs_to_its_command(page):
    text = page.read_text().replace("\\\n", " ")
    wrong = []
    for command in re.findall(r"\botpy ([a-z]+(?: [^`|&;#\n]*)?)", text):
        command = command.partition(" -- ")[0]  # the rest belongs to the program of ``otpy lead``
        words = tuple(command.split())
        known = flags().get(words[:2]) or flags().get(words[:1])
        if known is not None:
            wrong += [
                flag for flag in re.findall(r" (--[a-z][\w-]*)", command) if flag not in known
            ]
    of_any = {flag for known in flags().values() for flag in known}
    alone = [flag for span in spans(page) for flag in re.findall(r"^--[a-z][\w-]*", span)]
    wrong += [flag for flag in alone if flag not in of_any]
    assert [flag for flag in wrong if flag not in OF_OTHERS] == []


@pytest.mark.parametrize(
    "page", [page for page in PAGES if page.stem not in COMPARISONS], ids=lambda page: page.stem
)
def test_each_single_name_is_in_the_code(page):
    """Events, metrics, variables, options, errors and callbacks."""
    shown = {*re.findall(r"\w+", "".join(FENCED.findall(page.read_text())))}
    variables = {f"OTPY_{flag[2:].upper().replace('-', '_')}" for flag in flags()["run",]}
    known = words_in("otpy", "examples") | shown | variables | OF_OTHERS
    if page.stem in ABOUT_TESTS:
        known |= words_in("tests")
    if page.stem in ("CHANGELOG", "upgrading"):
        known |= {*(ROOT / "tests/across/released/removed.txt").read_text().split()}
    names = [found[1] for span in spans(page) if (found := re.match(r"(\w+)(=.*|\(.*)?$", span))]
    assert sorted({name for name in names if name not in known and not name.isdecimal()}) == []
