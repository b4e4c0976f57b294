"""How long the assertions wait, where a test does not say it."""

from itertools import pairwise

import pytest

from otpy import process, self_pid
from otpy._runtime._current import current
from otpy._simulation.scheduler import Simulation
from otpy.terms.defaults import ORPHAN_GRACE
from otpy.testing import aio as awaited
from otpy.testing import assert_receive, eventually, refute_receive
from otpy.testing._timeouts import Timeouts

TESTS = """
    import time
    import pytest
    from otpy.testing import assert_receive, aio, eventually, refute_receive

    @pytest.mark.parametrize("wait, seconds", [
        (lambda: assert_receive("x"), 0.2),
        (lambda: refute_receive("x"), 0.3),
        (lambda: eventually(lambda: False), 0.4),
        (lambda: assert_receive("x", timeout=None), 0.2),
        (lambda: refute_receive("x", timeout=None), 0.3),
    ])
    def test_default(node, wait, seconds):
        began = time.monotonic()
        try:
            wait()
        except AssertionError as error:
            assert f"{seconds} s" in str(error)
        assert time.monotonic() - began >= seconds

    @pytest.mark.asyncio
    async def test_default_of_coroutines(node):
        with pytest.raises(AssertionError, match="0.2 s"):
            await aio.assert_receive("x")
        with pytest.raises(AssertionError, match="0.4 s"):
            await aio.eventually(lambda: False)
        with pytest.raises(AssertionError, match="0.2 s"):
            await aio.assert_receive("x", timeout=None)
        await aio.refute_receive("x", timeout=None)
"""
INI = """
    [pytest]
    asyncio_default_fixture_loop_scope = function
    otpy_assert_receive_timeout = 0.2
    otpy_refute_receive_timeout = 0.3
    otpy_eventually_timeout = 0.4
    otpy_timeout_none_is_default = true
"""


def test_ini_options_set_the_defaults_and_the_meaning_of_none(pytester):
    pytester.makeini(INI)
    pytester.makepyfile(TESTS)
    pytester.runpytest_subprocess("-p", "no:randomly").assert_outcomes(passed=6)


def test_without_options_they_wait_for_the_default_times():
    defaults = Timeouts()
    assert defaults.assert_receive == defaults.refute_receive == 0.1
    assert defaults.eventually == 5.0


def test_a_timeout_of_none_waits_without_a_limit():
    def waits():
        process.send_after(self_pid(), "late", 3600.0)
        assert assert_receive("late", timeout=None) == "late"
        process.send_after(self_pid(), "late", 3600.0)
        with pytest.raises(AssertionError, match="Unexpectedly received"):
            refute_receive("late", timeout=None)

    Simulation(0).run(waits, limit=10_000.0)


def test_a_timeout_of_none_waits_without_a_limit_in_a_coroutine():
    async def waits():
        process.send_after(self_pid(), "late", 3600.0)
        assert await awaited.assert_receive("late", timeout=None) == "late"
        process.send_after(self_pid(), "late", 3600.0)
        with pytest.raises(AssertionError, match="Unexpectedly received"):
            await awaited.refute_receive("late", timeout=None)
        return "waited"

    assert Simulation(0).run(waits, limit=10_000.0) == "waited"


def test_an_option_that_is_no_number_is_refused(pytester):
    pytester.makeini("[pytest]\notpy_eventually_timeout = soon\n")
    result = pytester.runpytest_subprocess()
    assert result.ret == pytest.ExitCode.USAGE_ERROR
    result.stderr.fnmatch_lines(["*otpy_eventually_timeout: expected seconds, got 'soon'"])


def test_a_long_wait_probes_less_and_less_often():
    times = []

    def waits():
        with pytest.raises(AssertionError, match="never true within"):
            eventually(lambda: times.append(current().node.clock.now()), timeout=10.0)

    Simulation(0).run(waits)
    pauses = [later - earlier for earlier, later in pairwise(times)]
    assert pauses[0] < 0.002
    assert pauses[-1] > 0.015


def test_the_node_of_a_test_gives_orphans_the_grace_of_production(node):
    assert node.orphan_grace == ORPHAN_GRACE
