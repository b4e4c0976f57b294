"""A script that cannot reach a service does not cost that service its other connections."""

import os

import pytest

from otpy import asgi, global_, start_node
from otpy.testing import eventually
from tests.helpers.programs import PYTHON
from tests.helpers.releases import SIXTH, home_of
from tests.helpers.terminal import Terminal
from tests.joining.databases import LOOPBACK, WAIT

COOKIE = "the cookie of these three nodes"
SHELL = f"shell@{LOOPBACK}"
# After a line of input, the node waits until it has the report of "new" and sees no broken pair.
NODE = """
import sys
from otpy import asgi, start_node
from otpy.testing import eventually

name, url = sys.argv[1:]
options = {"cluster": url, "host": "127.0.0.1", "net_ticktime": 600}
if name == "shell":
    node = start_node("shell@127.0.0.1", **options)
else:
    node = asgi.worker_node(name, refused=["shell@127.0.0.1"] * (name == "new"), **options)()
print("started", flush=True)
input()
overlaps = node.router.membership.overlaps

def is_settled():
    peers = dict(overlaps.peers)
    new = [one for name, one in peers.items() if name.startswith("new")]
    return len(peers) == 2 and new[0].reachable is not None and not overlaps._pairs()

print(eventually(is_settled, 20), flush=True)
"""


@pytest.fixture(params=["table", "cookie"])
def options(request, db, hasty, tmp_path):
    """The options of nodes that meet through a database, or through a folder."""
    if request.param == "table":
        return {"cluster": db.url, "host": LOOPBACK}
    return {"cookie": COOKIE, "directory": tmp_path / "nodes"}


def await_checks(node, monkeypatch):
    """Wait until a node has had twice the time in which it would end a session."""
    checks, membership = [], node.router.membership
    monkeypatch.setattr(membership, "_report_spared", lambda: checks.append(None))
    eventually(lambda: len(checks) > 10, WAIT)


def test_a_script_takes_part_only_once_it_has_become_a_service(db, options, monkeypatch):
    def service(name, **more):
        start = asgi.worker_node(name, net_ticktime=2.0, timings=db.timings, **options, **more)
        return db.stack.enter_context(start())

    def script(name):
        return db.stack.enter_context(
            start_node(name, net_ticktime=2.0, sync_nodes_timeout=0, **options)
        )

    late_name = f"late@{LOOPBACK}"
    old = service("old")
    shell = script(SHELL)
    new = service("new", refused=[SHELL, late_name])
    script(late_name)
    eventually(lambda: old.router.nodes() == [late_name, new.name, SHELL], WAIT)
    await_checks(old, monkeypatch)
    assert not old.router.membership.overlaps.excluded

    with shell.attached() as me:
        global_.register_name("job", me)
    eventually(lambda: old.router.membership.is_excluded(new.name), WAIT)


@pytest.fixture(scope="module")
def release(tmp_path_factory):
    return home_of(SIXTH, tmp_path_factory)


@pytest.mark.long
@pytest.mark.parametrize("upgraded", ["old", "new", "shell"])
def test_it_is_enough_that_one_of_the_three_nodes_is_newer_than_06(db, release, tmp_path, upgraded):
    def start(name):
        env = os.environ | ({} if name == upgraded else {"PYTHONPATH": str(release)})
        command = [PYTHON, "-c", NODE, name, db.url]
        terminal = db.stack.enter_context(Terminal(command, cwd=tmp_path, env=env, stderr=None))
        return terminal.prints("started\n")

    old, *_ = map(start, ["old", "shell", "new"])
    assert old.press("\n").ends() == "started\nTrue\n"
