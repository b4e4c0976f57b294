"""Pickles that users have made with the latest release load, or name the module that is gone."""

import base64
import pickle

import pytest

from tests.across.released.members import HERE
from tests.across.released.pickles import contents, sample

PICKLES = dict(map(str.split, (HERE / "pickles.txt").read_text().splitlines()))


def must_load(value):
    """Exceptions and terms are what users pickle most, for example as the results of jobs."""
    return isinstance(value, BaseException) or type(value).__module__.startswith("otpy.terms.")


def test_a_pickle_of_each_public_value_loads_as_that_value_unless_its_module_has_moved():
    assert {"otpy:Pid", "otpy:CallExit", "otpy.cron:SlotLost"} <= {*PICKLES}
    wrong = {}
    for path, data in PICKLES.items():
        value = sample(path)
        try:
            loaded = contents(pickle.loads(base64.b64decode(data)))
        except Exception as error:  # noqa: BLE001 - the failure lists all of them
            if isinstance(error, ModuleNotFoundError) and not must_load(value):
                continue
            loaded = error
        if loaded != (expected := contents(value)):
            wrong[path] = f"{loaded!r}; expected {expected!r}"
    assert not wrong, "\n".join(f"{path}: {why}" for path, why in wrong.items())


def test_a_pickle_of_a_class_that_has_moved_names_its_former_module():
    with pytest.raises(ModuleNotFoundError, match=r"No module named 'otpy\.behaviours'"):
        pickle.loads(base64.b64decode(PICKLES["otpy:Ok"]))
