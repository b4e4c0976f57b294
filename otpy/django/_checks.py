"""The system checks, which find mistakes in the setting ``OTPY`` before a worker fails on them.

A mistake is only a warning, because ``migrate`` may run where the jobs cannot.
"""

import inspect
from collections.abc import Iterator
from typing import Any

from django import db
from django.core import checks
from django.core.exceptions import ImproperlyConfigured

from otpy._behaviours._ticker import missing_tick
from otpy._cluster.options import INTERNAL, NAMES
from otpy._runtime.signatures import signature
from otpy.cron._options import check_options, read_entries
from otpy.cron._trees import classes_in, crons_in
from otpy.cron._urls import ledger_of
from otpy.django._settings import read_settings
from otpy.gen_server import GenServer
from otpy.terms.secrets import redacted
from otpy.terms.texts import suggestion


def check_children(**_: object) -> list[checks.CheckMessage]:
    """Import the children, and check their ticks and the options of each ``Cron``.

    This connects to no store. A function that returns the children is not called.
    """
    try:
        settings = read_settings()
        found = settings.imported()
        if isinstance(found, type) or not callable(found):
            tree = settings.tree()
            for given in crons_in(tree):
                options = check_options(given)
                ledger_of(options, read_entries(options).all)
            return [checks.Warning(text, id="otpy.W002") for text in _tick_mistakes(tree)]
    except db.Error:
        pass  # the children depend on a table that ``migrate`` may be about to create
    except Exception as error:  # noqa: BLE001 - importing the children may raise anything
        why = redacted(f"{type(error).__name__}: {error}")
        return [checks.Warning(f"otpy cannot start its children: {why}", id="otpy.W001")]
    return []


def check_node(**_: object) -> list[checks.CheckMessage]:
    try:
        node = read_settings().node
    except ImproperlyConfigured:
        return []  # ``check_children`` reports this
    known = ("name", *NAMES)
    return [
        checks.Warning(
            f'OTPY["NODE"] has the unknown key {key!r}{suggestion(key, known)}, so a web worker '
            "cannot start its node",
            hint="NODE takes the arguments of asgi.worker_node, not the options of `otpy run`.",
            id="otpy.W003",
        )
        for key in node
        if key not in known and key not in INTERNAL
    ]


def _tick_mistakes(tree: Any) -> Iterator[str]:
    """Yield a sentence for each server whose ticks would fail, or would never come."""
    servers: list[Any] = [cls for cls, _ in classes_in(tree) if GenServer in cls.__mro__]
    for cls in dict.fromkeys(servers):
        tick = inspect.getattr_static(cls, "handle_tick")
        if cls._otpy_flaw:
            yield cls._otpy_flaw
        elif cls._otpy_every is None:
            continue
        elif tick is vars(GenServer)["handle_tick"]:
            yield missing_tick(cls)
        elif inspect.isfunction(tick) and not _takes_state(tick):
            yield f"handle_tick of {cls.__name__} must have the parameters (self, state)"


def _takes_state(method: Any) -> bool:
    try:
        # Do not look through decorators, because they may add or remove arguments.
        signature(method, follow_wrapped=False).bind("self", "state")
    except TypeError:
        return False
    return True
