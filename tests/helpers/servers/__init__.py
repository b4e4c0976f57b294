"""The real stores, started by the tests on loopback, each with a directory of its own.

Each module has a class ``Server`` with these methods; ``MISSING`` says why it cannot run here, or
is None. The constructor passes that to ``needs.server``, so a test need not look at it.

- ``Server(directory)`` starts the server and returns when it answers; ``close()`` ends it;
- ``kill()`` is ``kill -9``; ``start()`` starts it again with the same data and the same address;
- ``pause()`` and ``resume()`` are SIGSTOP and SIGCONT to all processes of the server;
- ``election(name, ttl)`` returns the election as a user would write it;
- ``least_ttl`` is the shortest ttl that this server accepts, in seconds;
- ``silent`` is the longest time in ttls after which the server replaces a silent holder;
- ``delete_key(name)`` frees the key as an operator would, without the holder's help;
- ``seconds_left(name)`` returns the seconds until the key expires, by the server's own record;
- ``let_pass(name, seconds)`` makes the key so much older, without waiting.

The SQL databases also have ``sql(statement)``, which returns rows. PostgreSQL gives its URL with
``url(database=...)``, and MariaDB with ``url_of(user, database)``.
"""

import importlib

import pytest

from tests.helpers import needs

ORACLE = pytest.param("mysql", marks=pytest.mark.long)


def module_of(name):
    """Return the module of a server. ``needs.py`` says what happens if it is missing."""
    module = importlib.import_module(f"{__name__}.{name}")
    if name == "mysql" and module.MISSING:  # CI has MariaDB instead
        pytest.skip(module.MISSING)
    if name not in ("memory", "kubernetes"):  # these are fakes in Python
        needs.server(module.MISSING)
    return module
