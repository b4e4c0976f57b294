"""The rules for placing a horde's children, as pure state machines without I/O or clocks.

Each child has an *entry* (``entries.py``) in a map that all nodes replicate. The *index*
(``entry_index.py``) is one node's view of the entries. ``supervisor.py`` compares the index with
the running children, and returns *effects*, such as a start or a stop, for its caller to carry out.
"""
