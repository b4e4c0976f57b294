"""A crash in a tick begins a new run of failures once three ticks of its process have returned."""

import itertools

import pytest

from otpy import Backoff, GenServer, Global, Ok, gen_server, process, self_pid
from otpy.supervisor import child_spec
from tests.helpers.logs import quiet_log as quiet_log
from tests.helpers.simulations import begin, problems
from tests.helpers.simulations import simulated as simulated

A = "a@sim"


def consumer(starts, good_ticks, **options):
    """Return a class whose processes fail after ``good_ticks()`` ticks, and note their starts."""

    class Consumer(GenServer, every=0.01, **options):
        def init(self, arg):
            starts.append(process.monotonic_time())
            self.left = good_ticks()
            return Ok(None)

        def handle_tick(self, state):
            self.left -= 1
            if self.left < 0:
                raise ValueError("a bad job")

    return Consumer


def longest_gap(starts):
    return max(later - earlier for earlier, later in itertools.pairwise(starts))


@pytest.fixture
def sim(simulated, quiet_log):
    return simulated(1)


@pytest.mark.parametrize("spec", [{}, {"election": Global("job")}])
def test_three_good_ticks_keep_the_pauses_short(sim, spec):
    starts = []
    begin(sim, A, child_spec(consumer(starts, lambda: 3), **spec))
    sim.let_pass(10)
    assert longest_gap(starts) < 0.2
    assert problems(sim, A) == {}


def test_a_connection_that_drops_after_two_ticks_gets_growing_pauses(sim):
    starts = []
    begin(sim, A, consumer(starts, lambda: 2))
    sim.let_pass(30)
    assert longest_gap(starts) > 5


def test_an_explicit_backoff_keeps_its_rule(sim):
    starts = []
    begin(sim, A, consumer(starts, lambda: 3, backoff=Backoff()))
    sim.let_pass(30)
    assert longest_gap(starts) > 5


def test_a_crash_outside_a_tick_counts_as_before(sim):
    starts = []

    class Poisoned(consumer(starts, lambda: 1000)):
        def init(self, arg):
            process.send_after(self_pid(), "poison", 0.1)
            return super().init(arg)

        def handle_info(self, message, state):
            gen_server.call(self_pid(), message)

    begin(sim, A, Poisoned)
    sim.let_pass(30)
    assert longest_gap(starts) > 5


def test_the_problem_of_a_run_of_failures_ends_when_a_new_run_begins(sim):
    good_ticks = itertools.chain([0] * 4, itertools.repeat(10))
    begin(sim, A, consumer([], lambda: next(good_ticks)))
    sim.wait(lambda: "child_failing" in problems(sim, A))
    sim.let_pass(10)
    assert problems(sim, A) == {}
