"""``otpy inspect`` says whether free-threaded Python runs without the GIL."""

import re
from importlib.util import find_spec

import pytest

from tests.helpers.free_threads import IS_FREE_THREADED, needs_free_threads

# This extension of CPython's own tests does not declare that it can run without the GIL.
OLD_EXTENSION = "_testmultiphase_null_slots"


def gil_of(shop):
    """Return what the command says about the GIL, in JSON and as text."""
    (about,) = shop.json("inspect", "orders")["items"]
    line = re.search(r"^GIL +(.*)", shop.look("inspect", "orders"), re.MULTILINE)
    return about["gil"], line and line[1]


@needs_free_threads
def test_a_late_import_turns_the_gil_on(alone):
    if (library := find_spec("_testmultiphase")) is None:
        pytest.skip("this Python was built without its test modules")
    (alone.folder / f"{OLD_EXTENSION}.so").symlink_to(library.origin)
    alone.start("b", fresh=True, PYTHONWARNINGS="")
    assert gil_of(alone) == ("off", "off")
    alone.eval("b", f"__import__({OLD_EXTENSION!r})")
    assert gil_of(alone) == (
        "on_by_import",
        "turned on by an import; Python's RuntimeWarning names the module",
    )
    alone.nodes["b"].until(f"has been enabled to load module '{OLD_EXTENSION}'")


@needs_free_threads
def test_a_requested_gil_is_not_blamed_on_an_import(alone):
    alone.start("b", fresh=True, PYTHON_GIL="1")
    assert gil_of(alone) == ("on_by_request", "turned on by PYTHON_GIL=1 or -X gil=1")


@pytest.mark.skipif(IS_FREE_THREADED, reason="needs ordinary Python")
def test_ordinary_python_has_no_line_for_the_gil(shop):
    assert gil_of(shop) == (None, None)
