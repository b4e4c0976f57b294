"""Rules for the imports of tests and of otpy that ``lint-imports`` cannot express."""

import re
import sys

import pytest

from tests.helpers.paths import ROOT

pytestmark = pytest.mark.always

TEST_FILE = r"(?:test_\w+|conftest)"
IMPORT = re.compile(rf"^ *(?:from|import) (tests(?:\.\w+)*\.{TEST_FILE})\b", re.MULTILINE)
LOADED = r"(?:sys\.modules|\bMODULES)"
BY_NAME = re.compile(rf'{LOADED}(?:\.get\(|\[)f?"([\w.]+)|"([\w.]+)" (?:not )?in {LOADED}')
# Optional packages: while one is not loaded, no value or event loop of it can exist.
OPTIONAL = {
    "attr",
    "coverage",
    "django",
    "ipykernel",
    "numpy",
    "psycopg_",
    "pydantic",
    "pydantic_core",
    "pytest",
}
# One module of each group whose modules import each other, in functions or for types.
CIRCLES = {
    "beam._mesh",
    "_behaviours._loop",
    "cron._ledger",
    "cron._scheduler",
    "_distribution.mesh",
    "gen_server",
    "gen_stage._items",
    "horde._key.durable_loop",
    "peer._child",
    "ra._applier",
    "_runtime.node",
    "_simulation.sandbox",
}
OWN_IMPORT = re.compile(r"^ *from (otpy[\w.]*) import (\([^)]*\)|.*)", re.MULTILINE)


def sources(folder):
    for path in sorted((ROOT / folder).rglob("*.py")):
        yield ".".join(path.relative_to(ROOT).with_suffix("").parts), path.read_text("utf-8")


def test_no_test_imports_another_test_file_or_a_conftest():
    found = [(name, other) for name, text in sources("tests") for other in IMPORT.findall(text)]
    assert [(name, other) for name, other in found if other != name] == []


def test_otpy_looks_up_only_foreign_modules_in_sys_modules():
    found = {
        (name, "".join(groups))
        for name, text in sources("otpy")
        for groups in BY_NAME.findall(text)
    }
    assert ("otpy._distribution.codec.arrays", "numpy") in found
    foreign = {"__main__", "freezegun", "opentelemetry", "pydevd", "sqlalchemy", "structlog"}
    foreign |= {*sys.stdlib_module_names, *OPTIONAL}
    own = {(name, module) for name, module in found if module.partition(".")[0] not in foreign}
    # The plugin loads in every run of pytest, and waits for no log records if otpy is not used.
    assert own == {("otpy.testing.plugin", "otpy._runtime.logger")}


def test_only_these_modules_read_the_path_of_a_file():
    """None of them tells one of otpy's files from another, so otpy's files can move."""
    found = {name for name, text in sources("otpy") if re.search(r"\b__file__\b", text)}
    assert found == {
        # The folder of the package, to tell otpy's frames from the user's.
        "otpy._runtime.source_lines",
        "otpy._simulation.search",
        "otpy.tools.run.stacks",
        # Data files beside the module.
        "otpy.metrics.__init__",
        "otpy.observer._application",
        # The origin of a log record.
        "otpy.tools.run.program",
        # The files of the user's code and of libraries.
        "otpy._behaviours._read_only",
        "otpy.cron._default_ledger",
        "otpy.cron._entry",
        "otpy._distribution.zeromq",
        "otpy.global_._kinship",
        "otpy.horde._storage.scripts",
        "otpy._stores.libpq",
        "otpy.peer._context",
        "otpy._runtime._watch.frames",
        "otpy.peer._loading",
        "otpy.ra._code_digest",
        "otpy._runtime._watch.interrupt",
        "otpy.testing._cluster_process",
    }


def imports_of_otpy():
    """Return the modules that each module imports, without the lazy list of public names."""
    texts = {name.removesuffix(".__init__"): text for name, text in sources("otpy")}
    texts["otpy"] = ""
    return {
        module: {
            f"{home}.{name}" if f"{home}.{name}" in texts else home
            for home, names in OWN_IMPORT.findall(re.sub(r'(?s)""".*?"""', "", text))
            for name in re.findall(r"\w+", re.sub(r"#.*| as \w+", "", names))
        }
        - {module}
        for module, text in texts.items()
    }


def test_otpy_has_no_new_circle_of_imports():
    imports = imports_of_otpy()

    def reached_from(module):
        found, new = set(), imports[module]
        while new:
            found |= new
            new = set().union(*(imports[one] for one in new)) - found
        return found

    reached = {module: reached_from(module) for module in imports}
    circles = {frozenset(one for one in reached[me] if me in reached[one]) for me in reached}
    known = {f"otpy.{name}" for name in CIRCLES}
    assert [sorted(circle) for circle in circles if circle and len(circle & known) != 1] == []
    assert sorted(known.difference(*circles)) == [], "remove these from CIRCLES"
