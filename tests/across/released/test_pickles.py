"""Pickles that users have made with the latest release load."""

import base64
import pickle

from tests.across.released.members import HERE
from tests.across.released.pickles import contents, sample

PICKLES = dict(map(str.split, (HERE / "pickles.txt").read_text().splitlines()))


def test_a_pickle_of_each_public_value_loads_as_that_value():
    assert {"otpy:Pid", "otpy:CallExit", "otpy.cron:SlotLost"} <= {*PICKLES}
    wrong = {}
    for path, data in PICKLES.items():
        value = sample(path)
        try:
            loaded = contents(pickle.loads(base64.b64decode(data)))
        except Exception as error:  # noqa: BLE001 - the failure lists all of them
            loaded = error
        if loaded != (expected := contents(value)):
            wrong[path] = f"{loaded!r}; expected {expected!r}"
    assert not wrong, "\n".join(f"{path}: {why}" for path, why in wrong.items())
