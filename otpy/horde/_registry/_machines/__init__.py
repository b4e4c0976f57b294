"""The rules of a registry, as a pure state machine without I/O or clocks.

The machine records *events*, such as a new name or a conflict, on which ``server.py`` then acts.
"""
