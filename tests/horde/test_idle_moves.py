"""The time without a request goes on counting when a key moves, as with recycled web workers."""

import pytest

from otpy import NoReply, Ok, horde, process, self_pid
from otpy.horde import dynamic_supervisor
from tests.horde.carts import Cart, SavedCart
from tests.horde.key_shop import NODES, A
from tests.horde.key_shop import shop as shop
from tests.horde.stored_shop import URL
from tests.horde.stored_shop import batches as batches
from tests.horde.workers import World, work
from tests.horde.workers import workshop as workshop

TIMEOUT = 20
STEP = 3  # seconds between two replacements of a node
KEYS = range(6)


class Ticking(Cart, every=1):
    """Has a tick in its mailbox at each full second after its start."""

    def handle_tick(self, items):
        process.sleep(0.1)


class Polling(Cart):
    def init(self, key):
        self.handle_info("poll", [])
        return Ok([])

    def handle_info(self, message, items):
        process.send_after(self_pid(), "poll", 0.5)


class Waiting(Cart):
    def handle_call(self, request, from_, items):
        return NoReply() if request == "wait" else super().handle_call(request, from_, items)


def recycle(s, seconds):
    """Replace the nodes in turn for so long. Each node lives for less than half of ``TIMEOUT``."""
    until = s.sim.elapsed + seconds
    while s.sim.elapsed < until:
        node = NODES[int(s.sim.elapsed / STEP) % len(NODES)]
        s.stop_node(node)
        s.sim.let_pass(0.5)
        s.sim.kill(node)
        s.sim.restart(node)
        s.sim.let_pass(STEP - s.sim.elapsed % STEP + 0.01)


def running(s):
    return s.sim.call(A, dynamic_supervisor.count_children, "carts").active


@pytest.mark.parametrize(
    ("cls", "options"),
    [
        pytest.param(Cart, {}, id="unsaved"),
        pytest.param(Cart, {"store": URL}, id="table"),
        pytest.param(SavedCart, {}, id="save_state"),
        pytest.param(Cart, {"max_children": 100}, id="entries"),
        pytest.param(Ticking, {}, id="ticks"),
    ],
)
def test_an_idle_key_stops_after_its_timeout_and_not_before(shop, cls, options):
    s = shop(cls, idle_timeout=TIMEOUT, **options)
    for key in KEYS:
        s.call(A, 1, key)
    recycle(s, TIMEOUT - 4)
    assert running(s) == len(KEYS)
    recycle(s, 8)
    assert running(s) == 0


@pytest.mark.parametrize("how", ["call", "cast", "once"])
def test_a_request_after_a_move_restarts_the_time(shop, how):
    s = shop(idle_timeout=TIMEOUT, store=URL)
    s.call(A, 1)
    recycle(s, TIMEOUT - 6)
    if how == "once":
        s.sim.call(A, lambda: horde.call("carts", (Cart, "ann"), 2, request_id="second"))
    else:
        getattr(s, how)(A, 2)
    s.sim.let_pass(0.1)
    recycle(s, TIMEOUT - 4)
    assert running(s) == 1
    recycle(s, 8)
    assert running(s) == 0


def test_a_key_with_a_timer_stays(shop):
    s = shop(Polling, idle_timeout=TIMEOUT)
    s.call(A, 1)
    recycle(s, 2 * TIMEOUT)
    assert s.call(A, "items") == [1]


def test_a_key_that_owed_a_reply_gets_a_whole_timeout_on_its_next_node(shop):
    s = shop(Waiting, idle_timeout=TIMEOUT)
    pid = s.call(A, "pid")
    caller = next(node for node in NODES if node != pid.node)
    s.begin(caller, "wait", timeout=10 * TIMEOUT)
    s.sim.let_pass(2 * TIMEOUT)
    s.stop_node(pid.node)
    s.sim.let_pass(TIMEOUT - 1)
    assert s.sim.call(caller, dynamic_supervisor.count_children, "carts").active == 1


def test_a_key_stays_for_its_task_and_stops_after_it(workshop):
    s = workshop(idle_timeout=TIMEOUT)
    s.start(work, "slow", 2 * TIMEOUT)
    s.sim.let_pass(1.5 * TIMEOUT)
    recycle(s, 9)
    assert (running(s), World.finished) == (1, [])
    s.sim.let_pass(2 * TIMEOUT)
    assert World.finished == ["slow"]
    s.sim.let_pass(2 * TIMEOUT)
    assert running(s) == 0
