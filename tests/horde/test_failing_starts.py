"""Keys whose ``init`` raises after a move, or after the loss of their node."""

import asyncio

import pytest

from otpy import CallTimeout, NoReply, Ok, Reply, StartError, horde, process, self_pid
from otpy.horde._key.horde import find
from tests.horde.carts import Cart, Store, processes
from tests.horde.key_shop import NODES, A, errors
from tests.horde.key_shop import shop as shop
from tests.horde.stored_shop import URL

IDLE = 10.0
EVENTS = []


class Users:
    are_away = False


@pytest.fixture(autouse=True)
def users():
    Users.are_away = False
    EVENTS.clear()


class Session(Cart):
    def init(self, key):
        EVENTS.append("init")
        if Users.are_away:
            raise LookupError("no such user")
        return Ok([])


class ThreadSession(Session, green=False):
    pass


class AsyncSession(Session):
    async def init(self, key):
        await asyncio.sleep(0)
        return super().init(key)


class SavedSession(Store, Session):
    pass


def take_away(s, node, how):
    if how == "loss":
        s.sim.kill(node)
    else:
        s.stop_node(node)


def leave(s, how):
    """Take the key's node away at the start of an outage; return the nodes that are left."""
    home, *others = s.places()
    Users.are_away = True
    EVENTS.clear()
    take_away(s, home, how)
    s.sim.wait(lambda: "init" in EVENTS)
    return others


def starts_within(s, seconds):
    EVENTS.clear()
    s.sim.let_pass(seconds)
    return EVENTS.count("init")


def last_words(caplog):
    return [line for line in errors(caplog) if "no longer restarted" in line]


ENTRIES = {"max_children": 50}
each_way = pytest.mark.parametrize("how", ["move", "loss"])
each_key_without_a_hand_off = pytest.mark.parametrize(
    ("how", "cls", "options"),
    [
        ("loss", Session, {}),
        ("loss", Session, ENTRIES),
        ("loss", ThreadSession, {"store": URL}),
        ("loss", SavedSession, {}),
        ("move", AsyncSession, {"store": URL}),
        ("move", Session, {"store": URL, **ENTRIES}),
        ("move", SavedSession, {}),
    ],
)


# Callers.


@each_key_without_a_hand_off
def test_callers_wait_through_a_short_failure(shop, how, cls, options):
    s = shop(cls, idle_timeout=1.0, **options)
    begun = [s.begin(node, "items") for node in leave(s, how)]
    s.sim.let_pass(4.8)
    Users.are_away = False
    assert [*map(s.outcome, begun)] == [[], []]


@each_key_without_a_hand_off
def test_after_five_seconds_callers_get_the_outcome_of_a_new_start(shop, how, cls, options):
    s = shop(cls, **options)
    others = leave(s, how)
    began = s.sim.elapsed
    for node in others:
        with pytest.raises(StartError, match="no such user"):
            s.call(node, 1, timeout=None)
    assert 5.0 <= s.sim.elapsed - began < 5.5
    Users.are_away = False
    assert s.call(others[0], 2, timeout=0.5) == [2]


def test_a_node_without_the_horde_gets_the_error_too(shop):
    s = shop(Session, hosts="ab")
    leave(s, "loss")
    with pytest.raises(StartError, match="no such user"):
        s.call(NODES[2], 1)


@pytest.mark.parametrize("cls", [Session, SavedSession])
def test_a_key_with_a_hand_off_keeps_its_callers_waiting_and_is_not_given_up(shop, cls):
    s = shop(cls, idle_timeout=IDLE, save_interval=600.0)
    s.call(A, 1)
    Store.is_away = True
    others = leave(s, "move")
    Store.is_away = False
    for node in others:
        with pytest.raises(CallTimeout):
            s.call(node, 2, timeout=8.0)
    s.sim.let_pass(3 * IDLE)
    Users.are_away = False
    assert s.call(others[0], "items") == [1]


def test_an_outage_of_the_store_is_no_failure_of_init(shop, caplog):
    s = shop(SavedSession, idle_timeout=IDLE, **ENTRIES)
    s.call(A, 1)
    home, other, _ = s.places()
    Store.is_away = True
    s.sim.kill(home)
    s.sim.let_pass(3 * IDLE)
    begun = s.begin(other, "items")
    s.sim.let_pass(8)
    Store.is_away = False
    assert (s.outcome(begun), last_words(caplog)) == ([1], [])


class Transient(Session, restart="transient"):
    pass


def test_after_a_crash_on_its_own_node_a_key_keeps_its_callers_waiting(shop):
    s = shop(Transient, idle_timeout=IDLE)
    s.call(A, 1)
    Users.are_away = True
    s.outcome(s.begin(A, "crash"))
    s.sim.let_pass(3 * IDLE)
    begun = s.begin(A, "items")
    s.sim.let_pass(8)
    Users.are_away = False
    assert s.outcome(begun) == []


@each_way
def test_casts_wait_through_the_errors_of_callers(shop, how):
    s = shop(Session, store=URL, idle_timeout=IDLE)
    node, _ = leave(s, how)
    s.cast(node, 1, 2)
    with pytest.raises(StartError):
        s.call(node, 3)
    s.sim.let_pass(3 * IDLE)
    Users.are_away = False
    assert s.call(node, "items") == [1, 2]


def test_a_cast_that_never_finds_a_process_is_logged(shop, caplog):
    s = shop(Session, idle_timeout=IDLE)
    s.cast(leave(s, "loss")[0], 1)
    s.sim.let_pass(305)
    assert any("1 cast" in line and "no such user" in line for line in errors(caplog))


# The end of the restarts.


@each_key_without_a_hand_off
def test_the_restarts_end_at_the_idle_timeout(shop, caplog, how, cls, options):
    s = shop(cls, idle_timeout=IDLE, **options)
    s.call(A, 1)
    node, _ = leave(s, how)
    s.sim.let_pass(IDLE - 0.1)
    assert last_words(caplog) == []
    s.sim.let_pass(5.2)
    (line,) = last_words(caplog)
    assert f"{cls.__name__} 'ann'" in line
    assert starts_within(s, IDLE) == 0
    assert s.sim.call(node, horde.dynamic_supervisor.failing_children, "carts") == []
    Users.are_away = False
    assert s.call(node, "items") == ([1] if "store" in options or cls is SavedSession else [])


def test_requests_put_the_end_off(shop, caplog):
    s = shop(Session, idle_timeout=IDLE)
    node, _ = leave(s, "loss")
    for _ in range(4):
        s.sim.let_pass(IDLE - 2)
        with pytest.raises(StartError):
            s.call(node, 1)
    assert last_words(caplog) == []


@each_way
def test_without_an_idle_timeout_the_restarts_go_on(shop, how):
    s = shop(Session, store=URL)
    leave(s, how)
    s.sim.let_pass(60)
    Users.are_away = False
    s.sim.let_pass(6)
    assert [node for _, node in processes(s.sim) if s.sim.nodes[node].state == "running"]


class Poller(Session):
    """It sets its first timer in ``init``."""

    def init(self, key):
        result = super().init(key)
        process.send_after(self_pid(), "poll", 2.0)
        return result

    def handle_info(self, message, items):
        EVENTS.append("poll")
        process.send_after(self_pid(), "poll", 2.0)


class ContinuingPoller(Poller):
    """It polls once a request has added an item, and resumes that in ``handle_continue``."""

    def init(self, key):
        return Ok(Session.init(self, key).state, continue_=None)

    async def handle_continue(self, _, items):
        if items:
            self.handle_info("poll", items)

    def handle_cast(self, item, items):
        items.append(item)
        self.handle_info("poll", items)


class TimeoutPoller(Session):
    def init(self, key):
        return Ok(super().init(key).state, timeout=2.0)

    def handle_call(self, request, from_, items):
        return Reply(self_pid(), timeout=2.0)

    def handle_info(self, message, items):
        EVENTS.append("poll")
        return NoReply(timeout=2.0)


def polls_after_an_outage(s):
    s.sim.let_pass(3 * IDLE)
    Users.are_away = False
    EVENTS.clear()
    s.sim.let_pass(8)
    return "poll" in EVENTS


@each_way
@pytest.mark.parametrize("options", [{}, ENTRIES], ids=["plain", "entries"])
@pytest.mark.parametrize(
    ("cls", "age"), [(Poller, 0.1), (TimeoutPoller, 0.1), (ContinuingPoller, 3.5), (Poller, 25)]
)
def test_a_key_that_a_timer_holds_outlasts_an_outage(shop, how, options, cls, age):
    s = shop(cls, store=URL, idle_timeout=IDLE, **options)
    s.call(A, 1)
    s.sim.let_pass(age)
    leave(s, how)
    assert polls_after_an_outage(s)


class SlowPoller(Poller):
    def init(self, key):
        return Ok(super().init(key).state, continue_=None)

    def handle_continue(self, _, items):
        process.sleep(3.0)


def test_a_timer_of_init_is_known_before_handle_continue_has_returned(shop):
    s = shop(SlowPoller, idle_timeout=IDLE)
    s.outcome(s.begin(A, 1, timeout=0.5))
    Users.are_away = True
    s.sim.kill(processes(s.sim)[0][1])
    assert polls_after_an_outage(s)


def test_a_timer_is_known_again_after_the_other_side_of_a_split_has_stopped_the_key(shop):
    s = shop(Poller, idle_timeout=IDLE)
    home, *others = s.places()
    s.sim.partition([home], others)
    s.sim.wait(lambda: len(processes(s.sim)) == 2)
    s.sim.let_pass(1)
    s.sim.call(others[0], horde.stop, "carts", (Poller, "ann"))
    s.sim.heal()
    s.sim.wait(s.sim.meshed)
    s.sim.let_pass(5)
    leave(s, "loss")
    assert polls_after_an_outage(s)


def test_a_move_notices_a_timer_that_a_request_has_just_set(shop):
    s = shop(ContinuingPoller, store=URL, idle_timeout=IDLE)
    s.call(A, 1)
    leave(s, "move")
    assert polls_after_an_outage(s)


@each_way
def test_a_poller_without_a_store_outlasts_an_outage_and_a_second_change_of_node(shop, how):
    s = shop(Poller, idle_timeout=IDLE)
    others = leave(s, "loss")
    s.sim.let_pass(2)
    (home,) = [node for node in others if find(s.sim.nodes[node], "carts").children.local]
    take_away(s, home, how)
    assert polls_after_an_outage(s)


class OneTimer(Poller):
    def handle_info(self, message, items):
        pass


class Ticking(Session, every=1.0):
    def handle_tick(self, items):
        pass


@each_way
@pytest.mark.parametrize("cls", [OneTimer, Ticking])
def test_neither_a_timer_that_has_fired_nor_a_tick_holds_a_key(shop, how, cls):
    s = shop(cls, store=URL, idle_timeout=IDLE)
    s.call(A, 1)
    s.sim.let_pass(3.5)
    leave(s, how)
    s.sim.let_pass(IDLE + 11)
    assert starts_within(s, 11) == 0


@pytest.mark.parametrize("options", [{}, ENTRIES], ids=["plain", "entries"])
def test_no_node_remembers_the_timer_of_a_key_that_has_ended(shop, options):
    s = shop(Poller, idle_timeout=IDLE, **options)
    s.call(A, 1)
    s.sim.let_pass(2)
    rows = [find(node, "carts").records for node in s.sim.nodes.values()]
    assert all(one.timed for one in rows)
    s.sim.call(A, horde.stop, "carts", (Poller, "ann"))
    s.sim.let_pass(2)
    assert not any(one.timed for one in rows)


def note_task():
    if Users.are_away:
        process.sleep(3600)
    EVENTS.append("task")


class Busy(Session):
    def handle_cast(self, work, items):
        if work == "alarm":
            horde.set_alarm(3 * IDLE)
        else:
            Users.are_away = True
            horde.start_task(note_task)

    def handle_alarm(self, items):
        EVENTS.append("alarm")


@each_way
@pytest.mark.parametrize("work", ["alarm", "task"])
def test_an_alarm_or_a_saved_task_starts_a_key_whose_restarts_have_ended(shop, caplog, how, work):
    s = shop(Busy, store=URL, idle_timeout=IDLE)
    s.call(A, work)
    leave(s, how)
    s.sim.let_pass(4 * IDLE)
    assert len(last_words(caplog)) == 1
    Users.are_away = False
    s.sim.let_pass(70)
    assert EVENTS.count(work) == 1
