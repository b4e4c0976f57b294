"""A horde that stops writes the changes of its keys in batches, before it wakes any of them."""

import re

import pytest

from otpy import horde, process, supervisor
from otpy.horde._storage.table import Table
from tests.horde.carts import Store
from tests.horde.key_shop import A, B, errors
from tests.horde.stored_shop import URL, overwrite, stored
from tests.horde.stored_shop import batches as batches
from tests.horde.workers import Worker, every_kind, running, work
from tests.horde.workers import workshop as workshop


@pytest.fixture
def last_node(workshop, batches):
    return lambda cls=Worker: workshop(cls, hosts="a", save_interval=3600)


def stop(s):
    node = s.sim.nodes[A]
    s.stop_node(A)
    s.sim.wait(lambda: node.state == "stopped")


def note(key, value, cls=Worker):
    horde.call("carts", (cls, key), Worker.note(value))


@every_kind
def test_each_change_is_written_once_in_full_batches(last_node, batches, caplog, cls):
    s = last_node(cls)
    s.sim.call(A, lambda: [note(key, key, cls) for key in range(510)])
    stop(s)
    assert batches == [500, 10]
    assert stored(s) == {str(key): [key] for key in range(510)}
    assert errors(caplog) == []


def test_large_states_and_busy_keys_are_saved_first_too(last_node, batches):
    s = last_node()
    for key in range(3):
        s.sim.call(A, note, key, bytes(1_500_000))
        s.begin(A, running(lambda notes: [notes.append("half"), process.sleep(3)]), key)
    s.sim.let_pass(0.1)
    s.stop_node(A)
    s.sim.let_pass(0.2)
    assert batches == [2, 1]
    assert [len(notes) for notes in stored(s).values()] == [1, 1, 1]


def delete_itself(_):
    horde.delete("carts", (Worker, "ann"))


def crash(notes):
    notes.append("half")
    raise RuntimeError


@pytest.mark.parametrize("lost_answers", [0, 1])
@pytest.mark.parametrize(
    ("callback", "expected"),
    [(len, [1]), (lambda notes: notes.append(2), [1, 2]), (delete_itself, None), (crash, [1])],
)
def test_a_key_wakes_during_the_write(last_node, caplog, lost_answers, callback, expected):
    s = last_node()
    s.call(A, Worker.note(1))
    Store.lost_answers = lost_answers
    s.sim.call(A, process.spawn, lambda: [process.sleep(0.01), ask(callback)])
    stop(s)
    assert s.saved() == expected
    assert callback is crash or lost_answers or errors(caplog) == []


def ask(callback):
    horde.call("carts", (Worker, "ann"), running(callback))


def test_the_changes_of_one_horde_do_not_wait_for_the_tasks_of_another(last_node):
    def start_mails():
        process.unlink(supervisor.start_link([horde.child_spec(name="mails", store=URL)]))
        horde.call("mails", (Worker, "bob"), running(lambda _: horde.start_task(work, 1, 60)))

    s = last_node()
    s.call(A, Worker.note(1))
    s.sim.call(A, start_mails)
    s.stop_node(A)
    assert s.after(0.5) == [1]
    s.call(A, Worker.note(2))
    assert s.after(5) == [1, 2]


def test_the_row_of_another_program_stays(last_node, caplog):
    s = last_node()
    s.call(A, Worker.note(1))
    s.sim.call(A, horde.stop, "carts", (Worker, "ann"))
    s.call(A, Worker.note(2))
    overwrite(s, ["theirs"])
    stop(s)
    assert s.saved() == ["theirs"]
    assert "another process has saved the key" in caplog.text


@pytest.mark.parametrize("has_arrived", [False, True])
def test_a_silent_database_leaves_time_for_a_hand_off(workshop, monkeypatch, caplog, has_arrived):
    s = workshop(save_interval=3600)
    home, other, _ = s.places()
    write = Table.write

    def hang(table, writes):
        if process.self_pid().node != home:
            return write(table, writes)
        if has_arrived:
            write(table, writes)
        return process.sleep(3600)

    s.call(B, Worker.note(1))
    monkeypatch.setattr(Table, "write", hang)
    s.stop_node(home)
    s.sim.let_pass(3)
    assert s.call(other, "pid", timeout=0.5).node != home
    assert (s.saved(), errors(caplog)) == ([1], [])


class SlowToEnd(Worker):
    def terminate(self, reason, notes):
        process.sleep(60)


def test_a_stop_that_runs_out_of_time_has_saved_all_and_says_so(last_node, caplog):
    s = last_node()
    s.sim.call(A, lambda: [note(key, 1, SlowToEnd) for key in range(700)])
    s.sim.nodes[A].halt("normal", 0.25)
    s.sim.let_pass(1)
    assert len(stored(s)) == 700
    assert re.search(r"(\d+) start elsewhere .* For \1 of them the store has all", caplog.text)
