"""``otpy.cluster.beam`` at its public path."""

from sys import modules as _modules

from otpy.cluster import beam
from otpy.cluster.beam import *  # noqa: F403 - for type checkers

_modules[__name__] = beam
_modules[f"{__name__}.global_"] = beam.global_
_modules[f"{__name__}.pg"] = beam.pg
