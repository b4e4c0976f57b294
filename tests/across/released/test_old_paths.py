"""The modules of each release can be imported, and its pickles load."""

import base64
import pickle
import runpy
import subprocess
import sys
from pkgutil import resolve_name

import pytest

from otpy.terms.released_names import MERGED, PRESENT
from tests.across.released.members import HERE
from tests.across.released.pickles import contents, sample
from tests.helpers.paths import ROOT
from tests.helpers.releases import (
    CURRENT,
    RELEASES,
    THIRD,
    is_recorded,
    module_names,
    modules_of,
    needing_history,
)

IMPORT = "import importlib, sys\nfor name in sys.argv[1:]: importlib.import_module(name)"


def modules_in(home):
    return module_names(file.relative_to(home) for file in (home / "otpy").rglob("*.py"))


def test_a_new_module_is_in_the_reference_or_has_an_underscore():
    documented = runpy.run_path(str(ROOT / "docs/site/reference.py"))["public_modules"]()
    with needing_history():
        new = modules_in(CURRENT) - modules_of(THIRD)
    assert sorted(name for name in new - {*documented} if "._" not in name) == []


def test_a_release_freezes_all_paths_but_those_of_new_internal_modules():
    with needing_history():
        assert all(map(is_recorded, ["otpy.new", "otpy.horde._keys", "otpy.behaviours._remote"]))
        assert not any(
            map(is_recorded, ["otpy.ra._new", "otpy._new.urls", "otpy.ra._machines.new"])
        )


def test_each_module_of_the_releases_can_be_imported():
    with needing_history():
        released = {name for one in RELEASES for name in modules_of(one) if is_recorded(name)}
    gone = released - modules_in(CURRENT)
    assert {"otpy.distribution.class_code", "otpy.terms.unset"} <= gone
    subprocess.run([sys.executable, "-c", IMPORT, *sorted(gone)], cwd=CURRENT, check=True)


def test_no_old_path_hides_a_present_module():
    assert not {*PRESENT, *MERGED} & modules_in(CURRENT)


def test_a_module_that_was_merged_into_others_has_its_names():
    from otpy import erpc, rpc
    from otpy.behaviours._remote import BadRpc, run
    from otpy.tools.run import log_formats
    from otpy.tools.run.json_logs import JsonFormatter

    assert (BadRpc, run, JsonFormatter) == (rpc.BadRpc, erpc.run, log_formats.JsonFormatter)
    with pytest.raises(ImportError):
        from otpy.behaviours._remote import nothing  # noqa: F401


@pytest.mark.parametrize(
    "name",
    [
        "otpy.machines.election:Term",
        "otpy.runtime.process_state:BehaviourLoop",
    ],
)
def test_a_name_stays_where_a_release_had_it(name):
    """These are aliases of renamed classes, which otpy itself would not miss."""
    assert resolve_name(name)


@pytest.mark.parametrize("release", RELEASES[1:])
@pytest.mark.every_case
def test_a_pickle_of_each_public_value_loads_as_that_value(release):
    pickles = dict(map(str.split, (HERE / "pickles" / f"{release}.txt").read_text().splitlines()))
    assert {"otpy:Ok", "otpy:IGNORE", "otpy:Pid", "otpy:CallExit"} <= {*pickles}
    wrong = {}
    for path, data in pickles.items():
        try:
            loaded = contents(pickle.loads(base64.b64decode(data)))
        except Exception as error:  # noqa: BLE001 - the failure lists all of them
            loaded = error
        if loaded != (expected := contents(sample(path))):
            wrong[path] = f"{loaded!r}; expected {expected!r}"
    assert not wrong, "\n".join(f"{path}: {why}" for path, why in wrong.items())
