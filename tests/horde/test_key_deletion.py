"""Only a request creates a stored key, and a key can be deleted whatever its code does."""

import pytest

from otpy import IGNORE, GenServer, Ok, Reply, Stop, aio, horde, process, self_pid
from tests.horde.key_shop import NODES, A, B, C, errors
from tests.horde.key_shop import shop as shop
from tests.horde.stored_shop import URL, stored
from tests.horde.stored_shop import batches as batches

DAY = 86_400
DELETED = ("shutdown", "deleted")
EVENTS = []
FAULTS = set()


@pytest.fixture(autouse=True)
def nothing_yet():
    EVENTS.clear()
    FAULTS.clear()


def fail_in(place):
    if place in FAULTS:
        raise RuntimeError(place)


class Session(GenServer, green=True):
    def init(self, key):
        EVENTS.append("init")
        fail_in("init")
        self.key = key
        horde.set_alarm(DAY)
        return IGNORE if "ignore" in FAULTS else Ok(0, continue_=None)

    def handle_continue(self, arg, count):
        fail_in("continue")
        if "late" in FAULTS:
            process.sleep(0.1)
            fail_in("late")
        return Stop("normal") if "stop" in FAULTS else None

    def handle_call(self, request, from_, count):
        return Reply(self_pid() if request == "pid" else count + 1, count + 1)

    def handle_cast(self, request, count):
        pass

    def handle_alarm(self, count):
        EVENTS.append("alarm")
        horde.delete("carts", (type(self), self.key))

    def terminate(self, reason, count):
        EVENTS.append((reason, count))
        fail_in("terminate")


class WithRunner(Session):
    def __init__(self):
        self.key = None


class WithEntry(Session):
    @classmethod
    def child_spec(cls, key):
        return super().child_spec(key)


class Restarted(Session, restart="transient"):
    pass


class Pausing(Session, backoff=(60.0, 60.0)):
    pass


class Async(Session):
    async def handle_alarm(self, count):
        EVENTS.append("alarm")
        await aio.horde.delete("carts", (Async, self.key))


every_kind = pytest.mark.parametrize(
    "cls", [Session, WithRunner, WithEntry, Restarted, Pausing, Async]
)


def delete(s, node=C):
    s.sim.call(node, horde.delete, "carts", (s.cls, "ann"), 10.0)


def stored_and_stopped(shop, cls):
    s = shop(cls, store=URL, hosts="ab")
    s.call(C, 1)
    s.sim.call(C, horde.stop, "carts", (cls, "ann"))
    EVENTS.clear()
    return s


@every_kind
def test_keys_that_their_overdue_alarms_delete_stay_deleted(shop, caplog, cls):
    s = shop(cls, store=URL)
    for key in range(12):
        s.call(A, 1, key)
    for node in NODES:
        s.sim.kill(node)
    s.sim.jump_clock(DAY + 60)
    for node in NODES:
        s.sim.restart(node)
    s.sim.let_pass(15)
    assert (stored(s), EVENTS.count("alarm"), errors(caplog)) == ({}, 12, [])


@every_kind
@pytest.mark.parametrize("store", [URL, None])
def test_deleting_an_unknown_key_runs_none_of_its_callbacks(shop, caplog, cls, store):
    s = shop(cls, store=store, hosts="ab")
    for node in NODES:
        delete(s, node)
    assert (EVENTS, caplog.text) == ([], "")


@every_kind
def test_deleting_an_idle_key_runs_terminate_with_its_state(shop, cls):
    s = stored_and_stopped(shop, cls)
    delete(s)
    assert (EVENTS, stored(s)) == (["init", (DELETED, 1)], {})


def test_a_deletion_follows_the_cast_that_creates_its_key(shop):
    s = shop(Session, store=URL, hosts="ab")
    key = Session, "ann"
    s.sim.call(C, lambda: (horde.cast("carts", key, 1), horde.delete("carts", key)))
    s.sim.let_pass(1)
    assert (EVENTS, stored(s)) == (["init", (DELETED, 0)], {})


@every_kind
@pytest.mark.parametrize("fault", ["init", "ignore", "continue", "late", "stop", "terminate"])
@pytest.mark.parametrize("casts", [0, 1])
def test_a_key_whose_code_fails_is_deleted(shop, cls, fault, casts):
    s = stored_and_stopped(shop, cls)
    FAULTS.add(fault)
    s.cast(C, *range(casts))
    delete(s)
    FAULTS.clear()
    s.sim.let_pass(2)
    assert (stored(s), s.call(A, 1)) == ({}, 1)


class Poisoned(Session):
    def handle_continue(self, arg, count):
        return super().handle_continue(arg, count) if count else None


class PoisonedRestarted(Poisoned, restart="transient"):
    pass


@pytest.mark.parametrize("cls", [Poisoned, PoisonedRestarted])
@pytest.mark.parametrize("fault", ["continue", "late"])
def test_a_failing_key_is_deleted_while_requests_wait_for_it(shop, cls, fault):
    s = stored_and_stopped(shop, cls)
    FAULTS.add(fault)
    s.cast(C, 1)
    waiting = s.begin(B, 1)
    s.sim.let_pass(3)
    delete(s)
    assert s.outcome(waiting) == 1


@pytest.mark.parametrize("cls", [Session, WithRunner])
def test_a_key_that_was_deleted_just_before_the_loss_of_its_node_is_not_recovered(shop, cls):
    s = shop(cls, store=URL)
    home, *others = s.places()
    s.sim.let_pass(2)
    s.sim.partition([home], others)
    delete(s, home)
    s.sim.kill(home)
    s.sim.let_pass(20)
    assert (stored(s), EVENTS.count("init"), s.call(others[0], 1)) == ({}, 1, 1)


@pytest.mark.parametrize("cls", [Session, WithEntry])
def test_the_alarm_of_init_does_not_bring_back_a_key_that_was_deleted_in_a_split(
    shop, batches, cls
):
    """With a slow first save, the others learn of the key before it has a row."""
    s = shop(cls, store=URL)
    home, *others = s.places()
    s.sim.let_pass(0.02)
    s.sim.partition([home], others)
    delete(s, home)
    s.sim.let_pass(20)
    assert (stored(s), EVENTS.count("init"), s.problems()) == ({}, 2, [])


def test_an_alarm_whose_key_always_ends_first_is_a_problem(shop):
    s = stored_and_stopped(shop, Session)
    FAULTS.add("continue")
    s.sim.jump_clock(DAY)
    s.sim.wait(lambda: "horde_alarms" in s.problems())
    assert "alarm" not in EVENTS
