"""Connected nodes that have the same entries, but perhaps not the same ledger."""

from otpy import gen_server
from otpy.cron import Cron, MemoryLedger
from otpy.testing import eventually
from tests.cron.running import RARELY
from tests.helpers.nodes import cluster  # noqa: F401 - a fixture


def test_a_node_with_the_same_entry_and_another_ledger_is_a_problem(cluster, quiet_log):  # noqa: F811
    cluster.start("abcd")
    shared = MemoryLedger()
    nodes = {"a": ("job", shared), "b": ("other", MemoryLedger()), "c": ("job", MemoryLedger())}
    for short, (name, ledger) in (nodes | {"d": ("job", shared)}).items():
        with cluster.nodes[short].attached():
            crontab = [(RARELY, print, {"name": name})]
            gen_server.start(Cron, {"crontab": crontab, "ledger": ledger, "poll": 0.05})
    problems = cluster.nodes["d"].problems
    (problem,) = eventually(problems.current, timeout=20.0)
    assert "c@127.0.0.1 also has the cron entry 'job', but uses another ledger" in problem["text"]
    cluster.nodes["c"].stop()
    eventually(lambda: not problems.current())


def test_a_node_that_is_leaving_is_no_problem(cluster, quiet_log):  # noqa: F811
    cluster.start("abc")
    for short in "abc":
        if short == "c":
            cluster.nodes["a"].drain()
        with cluster.nodes[short].attached():
            crontab = [(RARELY, print, {"name": "job"})]
            gen_server.start(Cron, {"crontab": crontab, "ledger": MemoryLedger(), "poll": 0.05})
    (problem,) = eventually(cluster.nodes["c"].problems.current, timeout=20.0)
    assert "b@127.0.0.1 also has" in problem["text"]  # of several nodes it names the first
