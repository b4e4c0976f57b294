"""The lines that coverage.py has counted in the OS process of a cluster's node.

coverage.py writes its data when Python exits. A node never gets that far: it is killed, or it ends
with ``os._exit``, as a forked process must.
"""

import logging
import sys
from typing import Any

LOG = logging.getLogger("otpy.testing")


def _measurement() -> Any:
    """Return the ``Coverage`` object that measures this OS process, or None."""
    # Check the class, because the user's application may have a module of this name, too.
    kind: Any = getattr(sys.modules.get("coverage"), "Coverage", None)
    return kind.current() if hasattr(kind, "switch_context") else None


def is_measured() -> bool:
    """Return whether coverage.py runs in this OS process."""
    return _measurement() is not None


def save_coverage() -> None:
    """Write what coverage.py has counted so far, if it runs. It goes on counting."""
    if (measurement := _measurement()) is not None:
        try:
            measurement.save()
        except Exception:  # the node must end as it would without coverage.py
            LOG.exception("coverage.py could not write the data of this node")
