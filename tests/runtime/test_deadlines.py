"""Timers and time-outs that are far away take no memory once their process has ended."""

from otpy import GenServer, Ok, gen_server, process
from otpy.runtime import scheduler, timers

FAR = 3600.0  # seconds


class Session(GenServer, green=True):
    def init(self, arg):
        return Ok(arg, timeout=FAR)


def test_the_time_outs_of_servers_that_have_ended_are_forgotten(node):
    living = [gen_server.start_link(Session, None) for _ in range(100)]
    for _ in range(5 * scheduler.MAX_DEADLINES):
        gen_server.stop(gen_server.start(Session, None))
    kept = {proc.pid for _, _, proc in node.user.heap}
    assert kept.issuperset(living)
    assert len(kept) < 3 * scheduler.MAX_DEADLINES


def test_the_timers_of_processes_that_have_ended_are_forgotten(node):
    for _ in range(10 * timers.MAX_CANCELLED_TIMERS):
        pid = gen_server.start(Session, None)
        process.send_after(pid, "late", FAR)
        gen_server.stop(pid)
    assert len(node.timers.heap) < 3 * timers.MAX_CANCELLED_TIMERS


def test_a_time_out_is_kept_while_others_are_forgotten(node):
    waiting = [process.spawn(expire, process.self_pid(), green=True) for _ in range(50)]
    for _ in range(2 * scheduler.MAX_DEADLINES):
        gen_server.stop(gen_server.start(Session, None))
    assert {process.receive(timeout=60) for _ in waiting} == set(waiting)


def expire(parent):
    process.sleep(0.5)
    process.send(parent, process.self_pid())
