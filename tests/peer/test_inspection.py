"""The tools show an isolated server in its place, with what its OS process uses."""

import pytest

from otpy import gen_server, pool, process, self_pid, supervisor
from otpy._inspection.processes import processes
from otpy._inspection.tree import tree
from otpy.tools.look.tree import _lines
from tests.peer.servers import Named, Server, ask, hang, os_pid


@pytest.mark.linux
@pytest.mark.usefixtures("forks")
def test_the_tree_and_the_table_of_processes(node):
    children = [(Named, "ocr"), pool.child_spec(Server, name="workers", size=1)]
    supervisor.start_link(children, strategy="one_for_one")
    child = ask("ocr", os_pid)
    gen_server.cast("ocr", (hang, self_pid()))
    process.receive(tuple, timeout=60)
    (top,) = [item for item in tree(node)["items"] if item["children"]]
    ocr, workers = top["children"]
    assert ocr["class"].endswith("Named")
    assert ocr["doing"].startswith("running handle_cast (<function hang")
    assert ocr["os_process"]["pid"] == child
    assert ocr["os_process"]["memory_bytes"] > 5_000_000
    assert workers["children"][0]["os_process"]["pid"] != child
    texts = [text for _, _, text in _lines([top], "", {})]
    assert f"OS process {child}: " in texts[1]
    assert texts[1].endswith(" s CPU")
    (row,) = processes(node, match="ocr")["items"]
    assert row["busy_ratio"] > 0
    assert row["os_process"]["cpu_seconds"] > 0
