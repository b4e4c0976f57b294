"""The names of ``horde.registry``."""
