"""Whether Python is a free-threaded build, and why such a build runs with the GIL."""

import sys

# This depends on the build, so it stays true if an import turns the GIL back on.
IS_FREE_THREADED = "free-threading" in sys.version


def is_gil_requested() -> bool:
    return bool(getattr(sys.flags, "gil", None))
