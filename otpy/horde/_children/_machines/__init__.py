"""The rules for placing a horde's children, as pure state machines without I/O or clocks.

Each child has an *entry* (``entries.py``) in a map that all nodes replicate. The *table*
(``table.py``) is one node's indexed view of the entries. ``supervisor.py`` compares the table with
the running children, and returns *effects*, such as a start or a stop, for its caller to carry out.
"""
