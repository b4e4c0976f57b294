"""The functions that a play calls on its nodes."""

import logging
import re
import sys
from contextlib import suppress

from otpy import (
    CallExit,
    Down,
    NoProcess,
    StartError,
    election,
    gen_server,
    global_,
    process,
    supervisor,
)
from otpy._runtime._current import current
from otpy._runtime._ending.origins import outwards
from otpy._runtime.mailbox import queue_length
from otpy._runtime.spawning import launch
from otpy.election._elector import Elections
from otpy.terms.names import pid_from_stored
from tests.across.terms.cells import Cell, name_of
from tests.across.terms.children import global_name, spec_of
from tests.across.terms.witness import Record, write
from tests.across.terms.work import Worker

STOP_TIME = 8.0  # seconds, as under ``otpy run``
CALLS = 2  # that wait in a backlog
CASTS = 2  # likewise
SOON = 1.0  # seconds; a timer of otpy that is due within them may be one that repeats
ENDING_CODE = ("otpy._runtime._ending", "otpy._behaviours._singleton")


class Stage:
    """What a node knows of its play."""

    folder = url = store = None
    cells = ()

    def __init__(self):
        self.trees = {}

    def arg(self, number):
        return number, tuple(self.cells[number]), self.folder, self.url

    def election(self, number):
        return election.in_database(name_of(number), self.store)

    def record(self, number, kind, role=""):
        write(self.folder, Record(number, kind, role, node=self.node))


def stage():
    return current().node.own(Stage)


def prepare(cells, folder, url, store, logs):
    if not logs:
        logging.disable()
    here = stage()
    here.cells = [Cell(*cell) for cell in cells]
    here.folder, here.url, here.store, here.node = folder, url, store, current().node.name[0]

    def note_end(_event, data):
        if (number := number_in(data["election"])) is not None:
            here.record(number, "ended", data["reason"])

    current().node.events.attach("terms", "surrendered", note_end)


def number_in(text):
    found = re.search(r"cell (\d+)", str(text))
    return found and int(found[1])


def answer():
    """Return when a process has had its turn on the thread that runs the electors."""
    launch(current(), "kernel", process.sleep, (0.001,), monitor=True)
    process.receive(Down)


def start(numbers):
    for number in numbers:
        process.spawn(keep_tree, number)


def keep_tree(number):
    """Start a cell's tree, and record its end. A start may be held in ``init``."""
    here = stage()
    process.flag(trap_exit=True)
    process.register(process.self_pid(), f"keeper of {name_of(number)}")
    child = spec_of(here.cells[number], here.arg(number), here.election(number))
    while True:
        # If a first start fails, a platform starts the program again.
        with suppress(StartError):
            tree = supervisor.start_link([child], name=f"tree of {name_of(number)}")
            break
    here.record(number, "tree_started")
    while (message := process.receive()) != "stop":
        if message.pid == tree:
            here.record(number, "tree_failed", repr(message.reason))
            return
    try:
        supervisor.stop(tree, "shutdown", STOP_TIME)
    except CallExit:
        process.exit(tree, "kill")
    process.unregister(f"keeper of {name_of(number)}")
    here.record(number, "tree_stopped")


def stop(numbers):
    for number in numbers:
        if (keeper := process.whereis(f"keeper of {name_of(number)}")) is None:
            stage().record(number, "tree_stopped")
        else:
            process.send(keeper, "stop")


def drain():
    current().node.drain()


def fill_mailboxes(workers, gate):
    """Hold each of these processes in a cast, with casts and calls behind it."""
    for number, stored in workers:
        pid, cell = pid_from_stored(stored), stage().cells[number]
        for request in (gate, *[None] * CASTS):
            gen_server.cast(pid, ("cast", request) if cell.child == "actor" else request)
        for _ in range(CALLS):
            process.spawn(call, number, pid)


def call(number, pid):
    here = stage()
    cell = here.cells[number]
    here.record(number, "calling")
    outcome = ""
    try:
        if cell.child == "leader":
            election.call(here.election(number), "work", timeout=None)
        elif cell.child.endswith("server") and cell.family != "elected":
            gen_server.call(global_name(here.arg(number)), "work", timeout=None, wait=True)
        else:
            with suppress(CallExit):  # a call to a pid ends with that process
                gen_server.call(pid, ("call", None), timeout=None)
    except CallExit as error:
        outcome = repr(error)
    here.record(number, "answered", outcome)


def backlogs(workers):
    """Return the numbers of the cells in which the calls and a timer's message have arrived."""
    procs = current().node.procs
    found = ((number, procs.get(pid_from_stored(stored))) for number, stored in workers)
    return [number for number, proc in found if proc and queue_length(proc) > CASTS + CALLS]


def strike(ending, workers):
    procs = current().node.procs
    for number, stored in workers:
        pid = pid_from_stored(stored)
        match ending:
            case "resignation":
                with suppress(NoProcess):  # the first of two endings has ended it
                    election.resign(pid)
            case "kill":
                process.exit(pid, "kill")
            case "holder_kill":
                *_, outermost = outwards(procs[pid].term)
                process.exit(outermost.holder.pid, "kill")
            case "lost_name":
                name = global_name(stage().arg(number))
                global_.unregister_name(name.name)


def census():
    """Return what runs on this node, as (cell, kind, text). The cell is None if it is unknown."""
    node = current().node
    found = []
    for proc in list(node.procs.values()):
        number = number_in([*proc.ancestors, proc.name])
        if proc.ending.phase != "running" or not proc.alive:
            found.append((number, "lingering", f"{proc.pid} is {proc.ending.phase}"))
        elif number is not None:
            found.append((number, "process", repr(proc.pid)))
    for proc in list(node.orphans.values()):
        found.append((number_in(proc.ancestors), "orphan", repr(proc.pid)))
    for elector in list(node.own(Elections).electors.values()):
        found.append((number_in(elector.name), "process", f"the elector {elector.pid}"))
    for problem in node.problems.current():
        found.append((number_in(problem), "problem", problem["text"]))
    for timer in list(node.timers.armed.values()):
        action = getattr(timer.action, "func", timer.action)
        is_soon = timer.when < node.clock.now() + SOON
        if is_soon and str(getattr(action, "__module__", "")).startswith(ENDING_CODE):
            found.append((None, "poll", action.__qualname__))
        elif named := re.search(r"'(\w\d+\.\d+)'", repr(timer.message)):
            found.append((None, "timer", named[1]))
    for frame in sys._current_frames().values():
        while frame is not None and not frame.f_code.co_qualname.startswith("Worker."):
            frame = frame.f_back
        if frame is not None and isinstance(worker := frame.f_locals.get("self"), Worker):
            found.append((worker.number, "thread", getattr(worker, "name", "")))
    return found


def living(stored_pids):
    procs = current().node.procs
    return [stored for stored in stored_pids if pid_from_stored(stored) in procs]
