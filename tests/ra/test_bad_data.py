"""Data and code that a node cannot use: the error says what helps, and other clusters go on."""

import dataclasses
import importlib
import sqlite3
import sys

import pytest

from otpy import At, BadArgument, StartError, gen_server, process, ra
from otpy.ra._sqlite import FILE, PAGE
from otpy.testing import eventually
from tests.ra.clusters import with_election_timeouts
from tests.ra.machines import Counter, value


def stop(nodes, short):
    nodes.run(short, gen_server.stop, "ra", "shutdown")


def change(path, statement):
    with sqlite3.connect(path) as db:
        db.execute(statement)
    db.close()


@pytest.mark.usefixtures("no_repeats")
def test_rbet_07_08_a_damaged_member_is_replaced_by_the_command_that_the_error_names(nodes, caplog):
    nodes.counter()
    nodes.run("a", ra.start_cluster, "other", Counter, nodes.names())
    for _ in range(5):
        nodes.add(1)
    stop(nodes, "c")
    nodes.store_path("c", "checkpoints").rename(nodes.folder / "away")
    change(nodes.store_path("c", FILE), "UPDATE entries SET data=x'0011223344' WHERE key>>40 = 1")
    nodes.start("c")
    assert nodes.run("c", ra.consistent_query, "other", value).value == 0
    command = "call on another node: ra.replace_member('counter', 'c@127.0.0.1')"
    assert f"the entry 1 is damaged; {command}" in caplog.text
    assert str(nodes.store_path("c", FILE)) in caplog.text
    nodes.run("a", ra.replace_member, "counter", "c@127.0.0.1")
    eventually(lambda: nodes.run("c", ra.local_query, "counter", value).value == 5)


class Ignoring(Counter):
    def apply(self, meta, command, state):
        return state + 1, None


@pytest.mark.usefixtures("no_repeats")
def test_rbet_07_08_a_damaged_page_is_named_with_the_way_on_and_ends_no_other_cluster(
    nodes, caplog
):
    nodes.run("a", ra.start_cluster, "hurt", Ignoring, nodes.names())
    nodes.counter()
    for _ in range(60):
        nodes.run("a", ra.process_command, "hurt", b"MARK" * 200)
    nodes.run("c", ra.consistent_query, "hurt", value)
    stop(nodes, "c")
    path = nodes.store_path("c", FILE)
    data = path.read_bytes()
    pages = [data[at : at + PAGE] for at in range(0, len(data), PAGE)]
    leaves = [at for at, page in enumerate(pages) if page[0] == 13 and b"MARK" * 50 in page]
    pages[leaves[len(leaves) // 2]] = bytes(PAGE)
    path.write_bytes(b"".join(pages))
    nodes.start("c")
    way_on = f"Move {path.parent} away and start ra again"
    assert f"of 'hurt' in {path}: database disk image is malformed. {way_on}" in caplog.text
    member = nodes.run("c", process.whereis, "counter")
    with pytest.raises(ra.NotDone, match=way_on):
        nodes.run("a", ra.replace_member, "hurt", nodes.name("c"))
    nodes.add(1)
    eventually(lambda: nodes.run("c", ra.key_metrics, "counter")["last_written_index"] >= 2)
    assert nodes.run("c", process.whereis, "counter") == member
    stop(nodes, "c")
    path.parent.rename(nodes.folder / "away")
    nodes.start("c")
    nodes.run("a", ra.replace_member, "hurt", nodes.name("c"))
    eventually(lambda: nodes.run("c", ra.local_query, "hurt", value).value == 60)


def test_rlog_06_a_database_that_was_emptied_is_refused(nodes):
    nodes.counter()
    stop(nodes, "c")
    nodes.store_path("c", FILE).write_bytes(b"")
    with pytest.raises(StartError, match=r"empty or missing.*replace_member\('CLUSTER', 'c@"):
        nodes.start("c")


def test_mistakes_in_a_start_are_named_at_once(nodes):
    class Misnumbered(Counter):
        version = "1"

    with pytest.raises(BadArgument, match=r"Misnumbered.version = '1'; expected an int"):
        nodes.run("a", ra.start_cluster, "wrong", Misnumbered, nodes.names())
    stop(nodes, "a")
    with pytest.raises(BadArgument, match=r"timings=\{.*expected ra.Timings"):
        nodes.run("a", ra.start, nodes.folder / "a", timings={"election": 1.0})
    with pytest.raises(ra.NotDone, match=r"first call ra.start_link\(data_dir\) on a@127.0.0.1"):
        nodes.counter("a")


@pytest.mark.parametrize(
    ("statement", "text"),
    [
        ("PRAGMA user_version=99", "has the format 99.*install the newer release again"),
        ("PRAGMA application_id=7", "is a database of another program"),
        ("DELETE FROM node", "does not name its node. Move .* away"),
        ("UPDATE node SET name='x@h'", "has the data of 'x@h'.*Give each node a folder of its own"),
    ],
)
def test_rlog_20_data_that_is_not_for_this_node_is_refused_with_the_reason(nodes, statement, text):
    stop(nodes, "a")
    change(nodes.store_path("a", FILE), statement)
    with pytest.raises(StartError, match=text):
        nodes.start("a")


def test_rbet_07_a_file_that_is_no_database_is_named_with_the_way_on(nodes):
    nodes.counter()
    nodes.add(5)
    stop(nodes, "c")
    nodes.store_path("c", FILE).write_bytes(b"\0" * 8192)
    way_on = r"Move .* away and start ra.*replace_member\('CLUSTER', 'c@"
    with pytest.raises(StartError, match=f"raft.db cannot be opened.*{way_on}"):
        nodes.start("c")
    (nodes.folder / "c").rename(nodes.folder / "away")
    nodes.start("c")
    nodes.run("a", ra.replace_member, "counter", nodes.name("c"))
    eventually(lambda: nodes.run("c", ra.local_query, "counter", value).value == 5)


@dataclasses.dataclass
class Order:
    number: int


def test_a_command_of_a_class_that_the_leader_lacks_is_refused(nodes, monkeypatch):
    """In the log it would stop every member."""
    nodes.counter()
    encode = ra._requests.encode_stored
    bad = encode(("effects", [Order(5)])).replace(b":Order", b":Other")
    monkeypatch.setattr(ra._requests, "encode_stored", lambda *_: bad)
    with pytest.raises(ra.CommandFailed, match=r"the leader cannot read the command: .*Other"):
        nodes.add(1)
    with nodes["a"].attached():
        ra.pipeline_command("counter", 1, "c")
        assert "cannot read" in process.receive(ra.Rejected, timeout=10).why
    long = encode([Order(5), bytes(300_000)]).replace(b":Order", b":Other")
    monkeypatch.setattr(ra._requests, "encode_stored", lambda *_: long)
    with pytest.raises(ra.CommandFailed, match=r"DecodeError: .*Other"):
        nodes.add(1)
    monkeypatch.undo()
    assert nodes.add(1).reply == 1


@with_election_timeouts
def test_ra_40_a_member_with_older_code_stays_down_until_it_has_the_newer(
    nodes, monkeypatch, caplog
):
    nodes.counter()
    monkeypatch.setattr(Counter, "version", 1)
    for short in "bca":
        nodes.run(short, ra.stop_server, "counter")
        nodes.run(short, ra.restart_server, "counter")
    eventually(lambda: nodes.add("version", timeout=20.0).reply == 1)
    index = nodes.run("b", ra.consistent_query, "counter", value).applied
    for short in "abc":
        nodes.run(short, ra.local_query, "counter", value, index=index)
    nodes.run("c", ra.stop_server, "counter")
    monkeypatch.setattr(Counter, "version", 0)
    nodes.run("c", ra.restart_server, "counter")
    eventually(lambda: "'counter' stays down after 3 crashes" in caplog.text, 20.0)
    assert "install the newer code here" in caplog.text
    assert "then call ra.restart_server('counter')" in caplog.text
    monkeypatch.setattr(Counter, "version", 1)
    nodes.run("c", ra.restart_server, "counter")
    assert nodes.add(1, "c").reply == 1


@with_election_timeouts
def test_a_machine_whose_module_is_not_loaded_is_named(nodes, tmp_path, monkeypatch, caplog):
    (tmp_path / "late_machine.py").write_text(
        "from tests.ra.machines import Counter\nclass Late(Counter): pass\n"
    )
    monkeypatch.syspath_prepend(tmp_path)
    late = importlib.import_module("late_machine")
    nodes.run("a", ra.start_cluster, "late", late.Late, nodes.names("a"))
    nodes.run("a", ra.start_cluster, "other", Counter, nodes.names("a"))
    stop(nodes, "a")
    del sys.modules["late_machine"]
    nodes.start("a")
    assert "late_machine" in caplog.text
    assert "import the machine's module before ra is started" in caplog.text
    assert nodes.run("a", ra.process_command, "other", 1).reply == 1
    importlib.import_module("late_machine")
    eventually(lambda: nodes.run("a", process.whereis, "late"))
    assert nodes.run("a", ra.process_command, "late", 1).reply == 1


@pytest.mark.parametrize(
    ("call", "text"),
    [
        (lambda: ra.start_cluster("x", Counter, []), "at least one"),
        (lambda: ra.start_cluster("x", Counter, ["a@127.0.0.1"] * 2), "each one once"),
        (lambda: ra.start_cluster("x", Counter(), ["a@h"]), "expected a subclass of ra.Machine"),
        (lambda: ra.start_cluster("", Counter, ["a@h"]), "cluster=''"),
        (lambda: ra.process_command("counter", 1, once=("me", "one")), "once="),
        (lambda: ra.process_command("counter", 1, once=("me", 2**64)), "once="),
        (lambda: ra.process_command(5, 1), "server=5"),
        (lambda: ra.process_command([], 1), "at least one member"),
        (lambda: ra.stop_server(["counter", "other"]), "expected one member"),
        (lambda: ra.add_member("counter", "b@127.0.0.1", vote="maybe"), "vote='maybe'"),
        (lambda: ra.add_member("counter", "b"), "node='b'"),
    ],
)
def test_wrong_arguments_are_refused_before_anything_happens(nodes, call, text):
    nodes.counter("a")
    with pytest.raises(BadArgument, match=text):
        nodes.run("a", call)
    assert nodes.run("a", ra.process_command, At("counter", nodes.name("a")), 1).reply == 1
