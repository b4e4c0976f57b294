"""The steps for the modules that have got an underscore."""

import re

import pytest

from tests.across.released.members import HERE
from tests.across.upgrading.steps import code_of, step, steps_of_page

LOAD = f"""
import base64, io, pickle

def pickled(path):
    with open({str(HERE / "pickles.txt")!r}) as file:
        return base64.b64decode(dict(map(str.split, file))[path])
"""


@step("private-modules", error="ModuleNotFoundError")
def test_a_name_is_imported_from_its_documented_module(release):
    release.breaks("from otpy.cron.entry import Entry")
    release.runs("from otpy.cron import Entry")


@step("private-modules")
def test_the_page_lists_the_packages_that_are_gone(release):
    listed = re.findall(r"(?<!`)(?<!from )\botpy\.(\w+)", steps_of_page()["private-modules"])
    program = """
        import otpy, pathlib

        files = pathlib.Path(otpy.__file__).parent.glob("*/__init__.py")
        print(*(file.parent.name for file in files))
    """
    packages = release.runs(program).split()
    assert len(listed) == 7
    assert [name for name in listed if name in packages] == (listed if release.is_old else [])


@step("pickles", error="ModuleNotFoundError")
def test_the_pickle_of_a_class_that_has_moved_does_not_load(release):
    release.runs(
        LOAD
        + 'for name in "Pid Ref Global CallExit".split(): pickle.loads(pickled(f"otpy:{name}"))'
    )
    release.breaks(LOAD + 'pickle.loads(pickled("otpy:Ok"))')


@step("pickles")
def test_the_unpickler_of_the_page_loads_each_public_value(release):
    check = f"""
import sys
sys.path.append({str(HERE)!r})
from pickles import contents, sample

paths = [line.split()[0] for line in open({str(HERE / "pickles.txt")!r})]
for path in paths:
    loaded = Unpickler(io.BytesIO(pickled(path))).load()
    assert contents(loaded) == contents(sample(path)), path
print("has loaded", *paths)
"""
    release.runs(LOAD + code_of("pickles") + check, ("otpy:ChildSpec", "otpy.cron:Entry"))


@step("pickles", warning="ModuleNotFoundError")
@pytest.mark.full_run
def test_09_cannot_load_a_new_pickle_of_such_a_class(releases):
    old, new = releases
    new.runs('import otpy, pickle\nwith open("ok", "wb") as file: pickle.dump(otpy.Ok(1), file)')
    program = """
        import pickle, sys

        # The tests give 0.9 a finder for the present paths, which its users do not have.
        sys.meta_path[:] = [one for one in sys.meta_path if one.__module__ != "sitecustomize"]
        pickle.load(open("ok", "rb"))
    """
    old.fails(program, "otpy._behaviours", preload=None)
