"""A long run of three nodes that use every subsystem at once, and are killed, paused and cut off.

``python -m tests.across.endurance --minutes 60`` ends with a table and an exit code.
"""
