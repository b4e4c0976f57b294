"""A request with ``read_only=True`` spares a saved key the encoding of its state."""

import asyncio
from functools import partial

import pytest

from otpy import CallExit, GenServer, Ok, Reply, gen_server, horde
from otpy.horde._storage.callback_store import CallbackStore
from otpy.horde._storage.table_store import TableStore
from tests.helpers.work import fewest_steps
from tests.horde.carts import Store
from tests.horde.key_shop import NODES, A, errors
from tests.horde.key_shop import shop as shop
from tests.horde.stored_shop import URL, Callbacks, sql, stored
from tests.horde.stored_shop import batches as batches


class Notes(GenServer[list], green=True):
    def init(self, key):
        return Ok([])

    @gen_server.request
    def add(self, notes, note):
        notes.append(note)

    @gen_server.request(read_only=True)
    def count(self, notes):
        return len(notes)

    @gen_server.request(read_only=True)
    def whole(self, notes):
        return notes

    @gen_server.request(read_only=True)
    def sneak(self, notes, how):
        match how:
            case "in place":
                notes.append(how)
            case "state":
                return Reply(None, [*notes, how])
            case "continue":
                return Reply(None, continue_=how)
            case "alarm":
                horde.set_alarm(100)
            case "tell":
                horde.tell("carts", (Notes, "bob"), Notes.count(), then=Notes.add)
            case "delete":
                horde.delete("carts", (Notes, "ann"))

    def handle_continue(self, note, notes):
        notes.append(note)

    def handle_alarm(self, notes):
        notes.append("alarm")


class Thread(Notes, green=False):
    pass


class Async(Notes):
    @gen_server.request(read_only=True)
    async def count(self, notes):
        await asyncio.sleep(0)
        return len(notes)


class Own(Callbacks, Notes):
    pass


class OwnAsync(Callbacks, Async):
    pass


class Counting(Notes):
    def init(self, key):
        return Ok([*horde.handed_over([]), "start"])


each_kind = pytest.mark.parametrize("cls", [Notes, Thread, Async, Own, OwnAsync])
each_interval = pytest.mark.parametrize("interval", [None, 1])


@pytest.fixture
def production(shop):
    def make(cls=Notes, **options):
        made = shop(cls, store=URL, **options)
        for node in made.sim.nodes.values():
            node.checks_read_only = False
        made.call(A, Notes.add(1))
        return made

    return make


@pytest.fixture
def encodings(monkeypatch):
    states = []

    def noting(encoded):
        return lambda store, state: states.append(state) or encoded(store, state)

    for kind in (TableStore, CallbackStore):
        monkeypatch.setattr(kind, "encoded", noting(kind.encoded))
    return states


@each_kind
@each_interval
def test_a_read_does_not_encode_the_state(production, encodings, cls, interval):
    s = production(cls, save_interval=interval)
    assert s.call(A, Notes.count()) == 1
    s.sim.let_pass(2)
    assert stored(s) == {"ann": [1]}
    encodings.clear()
    for node in NODES:
        s.cast(node, Notes.count())
        assert s.call(node, Notes.count()) == 1
    s.sim.let_pass(2)
    assert encodings == []


def test_a_checked_read_costs_the_same_at_any_size(production):
    def steps(size):
        s = production()
        s.call(A, Notes.add([(number,) for number in range(size)]))
        s.call(A, Notes.count())  # the first one is checked
        return fewest_steps(s.call, A, Notes.count())

    assert steps(5_000) < 1.2 * steps(1)


@each_kind
def test_a_read_waits_for_the_save_of_what_it_has_seen(production, batches, cls):
    s = production(cls)
    Store.is_away = True
    s.cast(A, Notes.add(2))
    s.sim.let_pass(1)
    read = s.begin(A, Notes.whole())
    s.sim.let_pass(1)
    s.cast(A, Notes.add(3))
    s.sim.let_pass(1)
    assert read == []
    Store.is_away = False
    assert s.outcome(read) == stored(s)["ann"][:2] == [1, 2]


@each_kind
def test_reads_share_a_batch_and_may_end_it(production, batches, encodings, cls):
    s = production(cls, share_saves=True)

    def ask_all():
        ((_, pid, *_),) = horde.dynamic_supervisor.which_children("carts")
        requests = [Notes.add(2), Notes.whole(), Notes.add(3), Notes.count()]
        asked = [*map(partial(gen_server.send_request, pid), requests)]
        return [gen_server.receive_response(one, 1)[1] for one in asked]

    s.sim.let_pass(2)
    encodings.clear()
    assert s.sim.call(A, ask_all) == [None, [1, 2], None, 3]
    assert stored(s) == {"ann": [1, 2, 3]}
    assert len(encodings) == 2


@each_kind
@each_interval
@pytest.mark.parametrize("how", ["state", "continue"])
def test_a_returned_state_and_a_continuation_are_saved(production, cls, interval, how):
    s = production(cls, save_interval=interval)
    s.sim.let_pass(2)
    s.cast(A, Notes.sneak(how))
    s.sim.let_pass(2)
    assert stored(s) == {"ann": [1, how]}


def test_an_alarm_and_a_deletion_are_saved_before_the_reply(production):
    s = production()
    s.call(A, Notes.sneak("alarm"))
    assert sql(s, "SELECT alarm IS NOT NULL FROM otpy_keys WHERE horde = 'carts'") == [(1,)]
    s.call(A, Notes.sneak("delete"))
    assert stored(s) == {}


def test_a_read_may_send_a_saved_request_and_be_one(production, caplog):
    s = production()
    s.call(A, Notes.sneak("tell"))
    s.sim.let_pass(2)
    assert s.call(A, Notes.whole()) == [1, 0]
    assert errors(caplog) == []


def test_a_read_with_an_id_keeps_its_reply(production):
    s = production()
    read = partial(horde.call, "carts", (Notes, "ann"), Notes.count(), request_id="once")
    tags = sql(s, "SELECT tag FROM otpy_keys")
    assert s.sim.call(A, read) == 1
    assert sql(s, "SELECT tag FROM otpy_keys") != tags
    s.call(A, Notes.add(2))
    assert s.sim.call(A, read) == 1


def test_what_init_has_changed_is_saved_before_a_read_shows_it(production):
    s = production(Counting)
    s.sim.call(A, horde.stop, "carts", (Counting, "ann"))
    assert s.call(A, Notes.whole()) == stored(s)["ann"] == ["start", 1, "start"]


def test_a_read_checks_the_row(production):
    s = production()
    sql(s, "CREATE TABLE backup AS SELECT * FROM otpy_keys")
    s.call(A, Notes.add(2))
    sql(s, "DELETE FROM otpy_keys; INSERT INTO otpy_keys SELECT * FROM backup")
    assert s.call(A, Notes.count()) == 1


@each_kind
def test_a_simulation_fails_a_read_that_changes_the_state(shop, monkeypatch, cls):
    monkeypatch.delenv("OTPY_TEST_PID")
    s = shop(cls, store=URL)
    s.call(A, Notes.add(1))
    with pytest.raises(CallExit, match=rf"{cls.__name__}\.sneak has read_only=True"):
        s.call(A, Notes.sneak("in place"))
    assert s.call(A, Notes.whole()) == [1]


@each_kind
def test_a_method_whose_first_request_changes_the_state_is_saved(production, cls, caplog):
    s = production(cls)
    for count in (1, 2):
        s.call(A, Notes.sneak("in place"))
        assert stored(s) == {"ann": [1, *["in place"] * count]}
    assert caplog.text.count("sneak has read_only=True") == 1
