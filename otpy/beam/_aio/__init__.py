"""The functions of ``otpy.beam`` that wait, for coroutines: ``aio.beam``."""

from otpy.beam._aio import global_, pg

__all__ = ["global_", "pg"]


def __dir__() -> list[str]:
    return __all__
