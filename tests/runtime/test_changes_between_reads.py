"""Without the GIL, another thread can change an attribute between its test and its use.

Here a property plays that thread, so the tests work on every build of Python.
"""

from contextlib import contextmanager
from itertools import chain, repeat
from threading import get_ident
from unittest.mock import Mock, patch

import pytest

from otpy import At, GenServer, Ok, gen_server, process, registry
from otpy._runtime._ending.term import Term
from otpy._runtime.process_state import NodeGone
from otpy._runtime.reports import initial_call
from otpy._runtime.scheduler import Scheduler
from otpy.terms.signals import DownSignal, MonitorSignal


class Idle(GenServer):
    def init(self, arg):
        return Ok(arg)


@contextmanager
def changing(proc, name, reads=1, to=None):
    """Let this thread see another value in a field of a process after a number of reads."""
    slot, thread = getattr(type(proc), name), get_ident()
    values = chain(repeat(getattr(proc, name), reads), repeat(to))

    def read(self):
        return next(values) if self is proc and get_ident() == thread else slot.__get__(self)

    with patch.object(type(proc), name, property(read, slot.__set__)):
        yield


def test_a_scheduler_wakes_up_while_its_callback_is_cleared(node):
    class Cleared(Scheduler):
        @property
        def on_wake(self):
            return vars(self).pop("callback", None)

        @on_wake.setter
        def on_wake(self, callback):
            self.callback = callback

    sched = Cleared("cleared", node.clock)
    sched.set_poller(Mock())
    sched.on_wake = callback = Mock()
    assert sched.idle()
    callback.assert_called_once_with()


@pytest.mark.parametrize("reads", range(1, 6))
def test_a_death_is_announced_while_the_process_is_released_from_its_term(node, reads):
    holder, member = node.unlisted("thread", None), node.unlisted("thread", None)
    Term(holder, "leader").admit(holder, member)
    ref = node.new_ref()
    member.apply(MonitorSignal(holder.pid, member.pid, ref))
    with changing(member, "term", reads), member.owned:
        assert member.die("normal") == [DownSignal(holder.pid, ref, "normal", member.pid)]


def test_the_loss_of_a_node_does_not_fail_the_next_call_to_another_node(node):
    caller = node.unlisted("thread", None)
    caller.call_to, caller.call_tag = (1, At("server", "lost@host")), 2
    with changing(caller, "call_to", reads=2, to=(2, At("server", "healthy@host"))):
        caller.apply(NodeGone(caller.pid, "lost@host", 1))
    assert (caller.call_tag, caller.reply) == (2, None)


def test_a_server_can_be_described_while_it_ends(node):
    proc = node.procs[gen_server.start(Idle, None)]
    expected = initial_call(proc)
    with changing(proc, "server"):
        assert initial_call(proc) == expected
    gen_server.stop(proc.pid)


def test_a_registry_can_be_read_while_it_ends(node):
    registry.start_link(keys="unique", name="keys")
    with changing(node.procs[process.whereis("keys")], "dictionary"):
        assert registry.lookup("keys", "missing") == []
