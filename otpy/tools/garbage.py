"""Shorter garbage collections for nodes with many processes."""

import gc

# Relies on internals of CPython: the garbage collector leaves frozen objects alone. If that
# changes, collections take longer. Check with tests/tools/test_garbage.py.


def freeze() -> int:
    """Exclude all present objects from later collections, and return their number.

    Call this once the supervision tree has started. A full collection of Python visits every
    object, which is slow with many processes, and nothing else runs meanwhile. Frozen
    objects are still freed with their last reference, but frozen cycles that are dropped later
    never are. ``gc.unfreeze()`` undoes this.

    It collects first, so that no garbage is frozen. Call it when such a pause does no harm.
    """
    gc.collect()
    gc.freeze()
    return gc.get_freeze_count()


__all__ = ["freeze"]
