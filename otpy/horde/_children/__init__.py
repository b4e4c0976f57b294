"""The children of ``horde.dynamic_supervisor``: their places, restarts and moves."""
