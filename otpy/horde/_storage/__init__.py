"""The stores of keys: the horde's table, and ``load_state`` with ``save_state``."""
