"""What happens to a test whose server is missing: it is skipped, but in CI it fails.

A "server" is any program beside Python that a contributor may lack, such as PostgreSQL, Erlang or
Chromium. The fixture or helper that starts one calls ``needs.server``, so a test needs no mark.
"""

import os
import shutil

import pytest

has_servers = True  # False with --without-servers
requests = 0  # how often a server was asked for, from which --measure learns who needs one


def server(missing):
    """Ask for a server. ``missing`` says why it cannot run here, or is false if it can."""
    global requests
    requests += 1
    if not has_servers:
        pytest.skip("it needs a server, and this run starts none")
    if missing:
        lack(missing)


def program(name):
    """Ask for a server by its name on the PATH, and return its path."""
    path = shutil.which(name)
    server(None if path else f"there is no {name} on the PATH")
    return path


def lack(reason):
    """End a test that lacks something which ``.ci/run`` provides."""
    if os.environ.get("CI"):
        pytest.fail(f"CI must not skip this test: {reason}")
    pytest.skip(reason)
