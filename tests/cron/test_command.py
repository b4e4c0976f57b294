"""The command ``otpy cron``."""

import sys
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace

import pytest

from otpy import CallExit, cron, gen_server, process, ra
from otpy.cron import Cron, RaftLedger, SlotRow
from otpy.testing import eventually
from otpy.tools import cron as cron_command
from otpy.tools.cli import main
from tests.helpers.nodes import COOKIE, cluster  # noqa: F401 - a fixture

MODULE = """
import threading
from otpy import Supervisor, supervisor
from otpy.cron import Cron

def good(): pass
def bad(): raise LookupError("no data")
def forged(): raise ValueError("bad row \\x1b[2J\\x9b0m\\rdone")
def slow(): GO.wait()

GO = threading.Event()

CRONTAB = [("0 0 29 2 *", good), ("0 9 * * 1-5", bad, {"name": "report", "zone": "Europe/Berlin"})]
children = [(Cron, {"crontab": CRONTAB, "ledger": "sqlite:///cron.db"})]

class Tree(Supervisor):
    def init(self, arg):
        return supervisor.init(children, strategy="one_for_one")

def nested():
    return [Tree]

raft = [(Cron, {"crontab": CRONTAB, "ledger": "raft://jobs"})]
broken = [(Cron, {"crontab": [("61 * * * *", good)], "ledger": "sqlite:///cron.db"})]
forging = [(Cron, {"crontab": [("0 0 29 2 *", forged)], "ledger": "sqlite:///cron.db"})]
without = []
JOBS = {"divide": lambda by, password=None: 1 / by}
storing = [(Cron, {"jobs": JOBS, "ledger": "sqlite:///cron.db"})]
default = [(Cron, {"crontab": CRONTAB})]
waiting = [(Cron, {"crontab": [("0 0 29 2 *", slow)], "ledger": "sqlite:///cron.db"})]
"""


@pytest.fixture
def shop(tmp_path, monkeypatch):
    """A module ``cron_shop`` in the current directory."""
    (tmp_path / "cron_shop.py").write_text(MODULE)
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.delitem(sys.modules, "cron_shop", raising=False)
    import cron_shop

    yield cron_shop
    del sys.modules["cron_shop"]


@pytest.fixture
def otpy(capsys):
    """Run ``otpy cron``; return the exit code and what it printed."""

    def run(*words):
        code = main(["cron", *words])
        printed = capsys.readouterr()
        return code, (printed.out + printed.err).splitlines()

    return run


@pytest.mark.parametrize("target", ["children", "Tree", "nested"])
def test_list_shows_each_entry_before_the_ledger_exists(otpy, shop, tmp_path, target):
    code, (head, good, report, remark) = otpy("list", f"cron_shop:{target}")
    assert (code, remark) == (0, "otpy cron: no node has run this crontab")
    assert head.split() == [
        "ENTRY",
        "SCHEDULE",
        "HEALTH",
        "DURATIONS",
        "NEXT",
        "RUN",
        "LAST",
        "RUN",
    ]
    assert good.startswith("cron_shop:good  0 0 29 2 *")
    assert "Tue 2028-02-29 00:00:00+0000  never" in good
    assert "0 9 * * 1-5 Europe/Berlin" in report
    assert not (tmp_path / "cron.db").exists()


@pytest.mark.parametrize("words", [["list"], ["run", "report"]])
def test_a_missing_default_ledger_is_named(otpy, shop, tmp_path, monkeypatch, words):
    monkeypatch.setenv("HOME", str(tmp_path))
    _, lines = otpy(words[0], "cron_shop:default", *words[1:])
    assert f" in {tmp_path}/.otpy/cron/" in lines[-1]
    assert "another user or host has its own ledger" in lines[-1]


def test_a_node_without_cron_says_that_it_has_none(node):
    with pytest.raises(CallExit, match="This node runs no such Cron"):
        cron.last_run("report")


def test_run_and_list_beside_a_node(otpy, shop, start_supervised):
    start_supervised(shop.children[0])
    eventually(cron.entries)
    code, lines = otpy("run", "cron_shop:children", "cron_shop:good")
    assert code == 0
    assert " done on test@127.0.0.1" in lines[-1]
    code, lines = otpy("run", "cron_shop:children", "report", "--slot", "2026-01-05T08:00Z")
    assert code == 1
    assert lines[-1].startswith(
        "report@2026-01-05T08:00:00Z failed on test@127.0.0.1: (LookupError)"
    )
    cron.pause("report")
    _, (_, good, report) = otpy("list", "cron_shop:children")
    assert good.endswith(" done")
    assert "paused" in report
    assert report.endswith("failed: (LookupError) no data")
    for slot, why in (
        ("2026-01-05T08:00Z", "report has run at 2026-01-05T08:00:00Z, or runs now"),
        ("2026-01-05T09:00Z", "no slot at that time; the next one after it is 2026-01-06T08:00"),
        ("2999-01-01T08:00Z", "it is not due yet"),
        ("monday", "expected a time such as"),
    ):
        code, (line,) = otpy("run", "cron_shop:children", "report", "--slot", slot)
        assert code == 2
        assert why in line


def test_a_run_waits_for_no_dead_node(otpy, shop):
    pid = Cron.start_link({**shop.children[0][1], "claim_time": 4.0})
    eventually(cron.entries)
    process.unlink(pid)
    process.exit(pid, "kill")  # the ledger takes the node for alive for a while
    code, lines = otpy("run", "cron_shop:children", "cron_shop:good")
    assert code == 1
    assert lines[0].endswith("waits for a node")
    assert lines[1].endswith("runs when a node starts: the last one has ended")


def test_ctrl_c_ends_the_wait_for_a_run(otpy, shop, start_supervised, monkeypatch):
    def interrupted(seconds):
        raise KeyboardInterrupt

    start_supervised(shop.waiting[0])
    eventually(cron.entries)
    monkeypatch.setattr(cron_command, "time", SimpleNamespace(sleep=interrupted))
    code, (line,) = otpy("run", "cron_shop:waiting", "cron_shop:slow")
    shop.GO.set()
    assert code == 130
    assert line.startswith("cron_shop:slow!")


def test_explain(otpy):
    code, lines = otpy("explain", "0 9 * * 1-5", "--zone", "Europe/Berlin")
    assert code == 0
    assert lines[0] == (
        "at 09:00, on Monday, Tuesday, Wednesday, Thursday and Friday, Europe/Berlin"
    )
    assert len(lines) == 6
    assert all(" 09:00:00+0" in line for line in lines[1:])


@pytest.mark.parametrize(
    ("words", "why"),
    [
        (("explain", "0 9 * *"), "has 4 fields; expected 5"),
        (("explain", "0 9 * * *", "--zone", "Berlin"), "such as Europe/Berlin"),
        (("list", "cron_shop:childen"), "cron_shop has no 'childen'; it has "),
        (("list", "cron_shop:broken"), "entry 'cron_shop:good': minute '61'"),
        (("list", "cron_shop:without"), 'has no child (Cron, {"crontab"'),
        (("run", "cron_shop:children", "nix"), "see: otpy cron list cron_shop:children"),
        (("run", "cron_shop:children", "report"), "start one: otpy run cron_shop:children"),
    ],
)
def test_bad_input_gets_one_line_that_says_what_to_do(otpy, shop, words, why):
    code, (line,) = otpy(*words)
    assert code == 2
    assert why in line


@pytest.fixture
def nodes(cluster, monkeypatch):  # noqa: F811
    """The only nodes that the command finds."""
    monkeypatch.setenv("OTPY_DIRECTORY", str(cluster.directory))
    monkeypatch.setenv("OTPY_COOKIE", COOKIE)
    for name in ("OTPY_NODE", "OTPY_COOKIE_FILE"):
        monkeypatch.delenv(name, raising=False)
    return cluster


@pytest.mark.parametrize("target", ["cron_shop:raft", "raft://jobs"])
def test_a_ledger_in_a_raft_cluster_is_used_through_its_nodes(otpy, shop, nodes, target):
    def patiently(*words):
        """Repeat a command while it has not reached the ledger, as on a busy machine."""
        return eventually(lambda: (found := otpy(*words))[0] < 2 and found, 60.0)

    with nodes.start("ab").nodes["b"].attached():  # a has no member
        ra.start(ra.MemoryStore())
        ra.start_cluster("jobs", RaftLedger, ["b@127.0.0.1"], timeout=60.0)
        pid = gen_server.start(*shop.raft[0], name="otpy_cron")
    code, lines = patiently("run", target, "report")
    assert (code, lines[-1].endswith("failed on b@127.0.0.1: (LookupError) no data")) == (1, True)
    code, lines = patiently("show", target, "report")
    assert (code, lines[2].split()) == (1, ["health", "failing"])
    assert lines[-1].endswith(" s  b@127.0.0.1  (LookupError) no data")
    for action, health in (("pause", "paused"), ("resume", "failing")):
        assert patiently(action, target, "report") == (0, [f"report is {action}d"])
        assert f" {health} " in patiently("list", target, "--node", "a@127.0.0.1")[1][2]
    with nodes.nodes["b"].attached():
        gen_server.stop(pid)


def test_a_raft_cluster_that_is_not_found_is_explained(otpy, shop, nodes):
    code, (line,) = otpy("list", "cron_shop:raft")
    assert (code, "give --node app@HOST:PORT" in line) == (3, True)
    nodes.start("a")
    why = "no member of the Raft cluster 'cron' answers on a@127.0.0.1; name a node that has one"
    eventually(lambda: why in otpy("run", "raft", "report")[1][0], 60.0)


def test_the_reason_of_a_failure_cannot_control_the_terminal(otpy, shop, start_supervised):
    start_supervised(shop.forging[0])
    eventually(lambda: otpy("run", "cron_shop:forging", "cron_shop:forged")[0] == 1)
    for words in (("run", "cron_shop:forging", "cron_shop:forged"), ("list", "cron_shop:forging")):
        assert otpy(*words)[1][-1].endswith(r"bad row \x1b[2J\x9b0m\rdone")


def test_explain_reads_a_zone_in_the_expression_and_names_doubts(otpy):
    code, lines = otpy("explain", "CRON_TZ=asia/tokyo */90 9 * * ?")
    assert (code, lines[0]) == (0, "at 09:00, every day, Asia/Tokyo")
    assert lines[-1].startswith("otpy cron: minute '*/90' means only 0")


@pytest.mark.parametrize("target", ["cron_shop:storing", "sqlite:///cron.db"])
def test_a_stored_entry_is_run_shown_paused_and_removed(otpy, shop, start_supervised, target):
    start_supervised(shop.storing[0])
    cron.add("one", "divide", every=timedelta(hours=9), args=[1])
    assert otpy("run", target, "one")[0] == 0
    cron.add("one", "divide", every=timedelta(hours=9), args=[0], kwargs={"password": "hunter2"})
    assert otpy("run", target, "one")[0] == 1
    code, lines = otpy("show", target, "one")
    assert (code, lines[2].split()) == (1, ["health", "failing"])
    assert "divide(0, password=" in lines[3]
    assert "hunter2" not in "".join(lines)
    assert lines[-2].endswith(" s  test@127.0.0.1  (ZeroDivisionError) division by zero")
    assert otpy("list", target)[1][1].split()[:5] == ["one", "@every", "9h", "failing", "█x"]
    assert len(otpy("list", target, "--match", "other")[1]) == 1
    for action, paused in (("pause", True), ("resume", False)):
        assert otpy(action, target, "one") == (0, [f"one is {action}d"])
        assert cron.get("one").paused is paused
    assert otpy("remove", target, "one") == (0, ["one is removed"])
    assert "has no entry 'one'" in otpy("show", target, "one")[1][0]
    cron.add("orphan", "gone", "@daily")
    code, (line,) = otpy("run", target, "orphan")
    assert (code, "no running node has its job 'gone'" in line) == (2, True)


def test_an_entry_of_a_crontab_is_paused_but_not_removed(otpy, shop, start_supervised):
    assert "no node has run this crontab" in otpy("pause", "cron_shop:children", "report")[1][0]
    start_supervised(shop.children[0])
    assert otpy("pause", "cron_shop:children", "report")[0] == 0
    assert cron.get("report").health == "paused"
    assert "belongs to a crontab" in otpy("remove", "cron_shop:children", "report")[1][0]


def test_the_chart_has_a_bar_for_each_duration(capsys):
    now = datetime.now(UTC)
    ends = [("done", 8), ("skipped", 0), ("failed", 99), ("done", 0), ("done", 4.5)]
    runs = [
        SlotRow("job", "", None, state, 1, "", None, now, now + timedelta(seconds=took), None)
        for state, took in reversed(ends)
    ]
    assert cron_command._chart(runs, now) == "█.x▁▅"
