"""The tests that every store must pass, for the authors of other stores. They need pytest.

Subclass a suite under a name that pytest collects, and give it its fixture::

    class TestMyStore(ElectionSuite):
        @pytest.fixture
        def server(self):
            return MyServer()
"""

import pytest

pytest.register_assert_rewrite(f"{__name__}._elections", f"{__name__}._ledgers")

from otpy.testing.suites._elections import ElectionSuite, StoreServer  # noqa: E402
from otpy.testing.suites._ledgers import LedgerSuite  # noqa: E402

__all__ = ["ElectionSuite", "LedgerSuite", "StoreServer"]
__dir__ = __all__.copy  # ``dir()`` lists only the public names
