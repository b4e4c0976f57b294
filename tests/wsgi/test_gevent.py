"""Where greenlets replace threads, cron takes requests and processes are refused."""

import pytest

PATCHES = {
    "gevent": "from gevent import monkey; monkey.patch_all()",
    "eventlet": "import eventlet; eventlet.monkey_patch()",
}
PROGRAM = """
import sys
from concurrent.futures import ThreadPoolExecutor
from otpy import Node, NodeError, cron, process, start_node

def add(number):
    cron.add(f"mail {number}", "shop.mail", every=3600, ledger=sys.argv[1])
    return cron.remove(f"mail {number}", ledger=lambda: sys.argv[1])

with ThreadPoolExecutor(10) as views:
    assert all(views.map(add, range(10)))
for start in (Node().start, lambda: start_node("a@127.0.0.1"), lambda: process.spawn(print)):
    try:
        start()
    except NodeError as error:
        print(error)
"""


@pytest.mark.parametrize("library", ["gevent", pytest.param("eventlet", marks=pytest.mark.long)])
@pytest.mark.parametrize("store", ["postgres", "mariadb", "redis"])
def test_greenlets_share_a_ledger_and_start_no_process(project, database_servers, library, store):
    pytest.importorskip(library)
    server = database_servers(store)
    url = server.url() if store == "postgres" else server.url
    output = project("sqlite").run("-c", PATCHES[library] + PROGRAM, url, fresh=True)
    assert output.count(f"because {library} has replaced the threads") == 3
