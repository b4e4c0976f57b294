"""The default of an option that several functions take stands once, in ``terms/defaults.py``.

``tests/across/released/test_surface.py`` keeps the defaults of public signatures from changing.
This file does the same for the limits that users notice, but that no signature shows.
"""

import ast
from pathlib import Path
from pkgutil import resolve_name

import otpy
from otpy.terms import defaults

HOME = Path(otpy.__file__).parent
OPTIONS = {name.lower() for name in vars(defaults) if name.isupper()}


def defaults_in(tree):
    """The parameters and fields that have a default, each with it."""
    for node in ast.walk(tree):
        match node:
            case ast.arguments():
                last = zip(node.args[::-1], node.defaults[::-1], strict=False)
                keywords = zip(node.kwonlyargs, node.kw_defaults, strict=True)
                yield from ((arg.arg, default) for arg, default in (*last, *keywords))
            case ast.AnnAssign(ast.Name(name), _, default):
                yield name, default


def test_no_signature_repeats_a_shared_default():
    repeated = [
        (path.relative_to(HOME).as_posix(), name)
        for path in HOME.rglob("*.py")
        for name, default in defaults_in(ast.parse(path.read_text(encoding="utf-8")))
        if name in OPTIONS and isinstance(default, ast.Constant) and default.value is not None
    ]
    assert repeated == [("beam/_options.py", "net_ticktime")]  # that of Erlang nodes


def test_the_limits_that_users_notice_keep_their_values():
    """If you change one of these on purpose, update the manual and the changelog too."""
    limits = {
        "_joining.roster:FRESH_TIME": 10,
        "_joining.roster:KEPT_TIME": 600,
        "beam._connection:OVERLOAD_BYTES": 64 * 2**20,
        "_cluster.start:MEET_TIME": 15,
        "_distribution.outbox:BUSY_LIMIT": 2**20,
        "_distribution.start:DATABASE_TIME": 30,
        "global_._server:RESOLVER_DEADLINE": 5,
        "horde._children.moves:HAND_OFF_TIMEOUT": 5,
        "horde._children.runner:ANSWER_TIMEOUT": 5,
        "horde._hosting.watched_keys:CHECK_INTERVAL": 1.5,
        "horde._registry.server:DECISION_TIMEOUT": 5,
        "horde._api.watching:POLL_INTERVAL": 0.5,
        "presence._machine:ABSENCE_GRACE": 5,
        "presence._machine:ABSENCE_TIMEOUT": 600,
        "pubsub._server:MAX_BACKLOG": 64 * 2**20,
        "ra._requests:MAX_COMMAND_BYTES": 16 * 2**20,
        "_runtime._ending.term:HAND_OVER_TIME": 5,
        "_runtime._watch.vitals:LONG_QUEUE": 1000,
        "_runtime._watch.watchdog:HELD_REPORT_DELAY": 0.05,
        "_runtime.events:MAX_EVENTS": 1000,
        "_runtime.tasks:CLEAN_UP": 1,
    }
    assert {name: resolve_name(f"otpy.{name}") for name in limits} == limits
