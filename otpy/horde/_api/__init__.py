"""The side of a horde that a user's program sees, which ``otpy.horde`` exports.

Begin with ``requests.py``, which has ``horde.call``. These functions check their arguments, run in
the caller's process, and leave the work to the other packages.
"""
