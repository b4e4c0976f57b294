"""The picture in ``docs/architecture.md`` shows the imports that the code has.

``lint-imports`` does not see ``import_module``, so these tests read the sources themselves.
"""

import ast
import re
import tomllib
from itertools import product

import pytest

from tests.helpers.paths import DOCS, ROOT

PAGE = (DOCS / "architecture.md").read_text(encoding="utf-8")
PICTURE = re.findall(r"```mermaid\n(.*?)```", PAGE, re.DOTALL)[0]
BOX = re.compile(r'(\w+)\["(.*?)"\]')
PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))
LAYERS = PROJECT["tool"]["importlinter"]["contracts"][0]["layers"]
DEPTH = {name: depth for depth, layer in enumerate(LAYERS) for name in re.findall(r"\w+", layer)}
SUBJECTS = {name for name, depth in DEPTH.items() if DEPTH["aio"] < depth < DEPTH["node"]}


def arrows(shape):
    """Return the pairs of boxes that arrows of this shape connect."""
    return set(re.findall(rf"(\w+) {re.escape(shape)} (?=(\w+))", BOX.sub(r"\1", PICTURE)))


def packages_in(box):
    label = dict(BOX.findall(PICTURE)).get(box, box)
    return re.findall(r"\w+", label)


def solid_arrows():
    """Return the pairs of packages that solid arrows connect."""
    boxes = arrows("-->") - {("top", "subjects"), ("subjects", "core")}
    return {pair for start, end in boxes for pair in product(packages_in(start), packages_in(end))}


def modules_imported_by(file):
    for node in ast.walk(ast.parse(file.read_bytes())):
        match node:
            case ast.Import(names):
                yield from (alias.name for alias in names)
            case ast.ImportFrom(module, names):
                yield from (f"{module}.{alias.name}" for alias in names)
            case ast.Call(ast.Name("import_module") | ast.Attribute(attr="import_module")):
                yield from re.findall(r"otpy\.\w+", ast.unparse(node))


@pytest.fixture(scope="module")
def imports():
    """Each import between two packages: the file, its package, and the imported package."""
    found = set()
    for file in (ROOT / "otpy").rglob("*.py"):
        path = file.relative_to(ROOT / "otpy")
        importer = path.parts[0].removesuffix(".py")
        for module in modules_imported_by(file):
            match module.split("."):
                case ["otpy", imported, *_] if len({importer, imported} & DEPTH.keys()) == 2:
                    found.add((path.as_posix(), importer, imported))
    return found


def test_the_picture_has_each_subject_each_package_on_top_and_the_bottom_layer():
    wanted = {name for name, depth in DEPTH.items() if not DEPTH["node"] < depth < DEPTH["terms"]}
    assert wanted <= set(re.findall(r"\w+", PICTURE))


def test_solid_arrows_point_down_the_layers():
    assert [(start, end) for start, end in solid_arrows() if DEPTH[start] >= DEPTH[end]] == []


def test_the_arrows_between_subjects_are_their_imports(imports):
    between_subjects = set(product(SUBJECTS, SUBJECTS))
    drawn = solid_arrows() | arrows("-.->")
    real = {(importer, imported) for _, importer, imported in imports}
    assert drawn & between_subjects == real & between_subjects


def test_the_dotted_arrows_and_their_table_are_the_imports_that_point_upwards(imports):
    rows = re.findall(r"^\| `(\w+/\S+)` \| `(\w+)` \|", PAGE, re.MULTILINE)
    upwards = set()
    for file, importer, imported in imports:
        if DEPTH[imported] < DEPTH[importer]:
            upwards.add((importer, imported))
            assert imported in [name for path, name in rows if file.startswith(path)], file
    assert arrows("-.->") == upwards
    assert {(path.partition("/")[0], name) for path, name in rows} == upwards
