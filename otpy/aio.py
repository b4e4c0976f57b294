"""``otpy.bridges.aio`` at its public path."""

from sys import modules as _modules
from typing import TYPE_CHECKING

from otpy.bridges import aio

if TYPE_CHECKING:
    from otpy.bridges.aio import *  # noqa: F403

_modules[__name__] = aio
