"""Cron jobs and hooks for child OS processes."""

from contextlib import asynccontextmanager, contextmanager

from otpy import process

HOOKED = []


@contextmanager
def hook():
    HOOKED.append(True)
    yield


@asynccontextmanager
async def async_hook():
    HOOKED.append(True)
    yield


def report(slot, kind):
    process.send("test", (kind, slot.name, bool(HOOKED)))


def commit(slot):
    with slot.transaction():
        pass
