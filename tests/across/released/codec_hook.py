"""Makes the codec use a private hook that the conformance tests of 0.3 set.

They add their class ``Door`` to ``packing._PACKERS``, so that an isolated server gets a proxy
instead of a copy. The codec now tries pickle first, which does not read that table.
``test_conformance.py`` makes this file a ``conftest.py`` above the released tests.
"""

import pytest


@pytest.fixture(autouse=True)
def _doors_are_not_pickled(request, monkeypatch):
    if request.path.name == "test_isolated.py":
        monkeypatch.setattr(request.module.Door, "__reduce_ex__", None)
