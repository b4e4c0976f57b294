"""An interruption between two iterations runs the clean-up around the loop, whatever its shape."""

import queue
import random
import threading
from contextlib import suppress
from functools import partial
from textwrap import indent

import pytest

from otpy import ProcessExit, process, task
from otpy._runtime._current import current
from otpy._runtime._watch.interrupt import PendingExit, PendingExits
from otpy.testing import eventually

HEADS = ["while True:", "while goes_on():", "for _ in iter(goes_on, 0):"]
BODIES = [
    "step()",
    "try:\n    step()\nexcept Exception:\n    pass",
    "try:\n    step()\n    1 / 0\nexcept Exception:\n    continue",
    "try:\n    step()\nfinally:\n    goes_on()",
    "try:\n    step()\nexcept Exception:\n    pass\nif not goes_on():\n    break",
    "inner.acquire()\ntry:\n    step()\nfinally:\n    inner.release()",
    "with inner:\n    step()",
    "[step() for _ in 'ab' if goes_on()]",
    "try:\n    step()\nexcept Exception:\n    pass" + "\ngoes_on()" * 100,
]
AROUND = ["with outer:\n{}", "outer.acquire()\ntry:\n{}\nfinally:\n    outer.release()"]


@pytest.mark.parametrize("body", BODIES, ids=range(len(BODIES)))
@pytest.mark.parametrize("head", HEADS)
def test_a_pending_exit_ends_the_loop_and_leaves_no_lock_held(node, head, body):
    for around in AROUND:
        outer, inner, wakeups = threading.Lock(), threading.Lock(), queue.SimpleQueue()
        names = {"outer": outer, "inner": inner, "step": wakeups.get, "goes_on": (1).__bool__}
        loop = indent(f"{head}\n{indent(body, '    ')}", "    ")
        exec(f"def work():\n{indent(around.format(loop), '    ')}", names)
        proc = node.procs[process.spawn_monitor(names["work"])[0]]
        wakeups.put(None)
        eventually(wakeups.empty)
        exits, pending = PendingExits(), PendingExit(proc, 0, "", "shutdown")
        assert exits.watch_thread(pending)
        try:
            wakeups.put(None)
            assert process.receive(timeout=10).reason == "shutdown"
        finally:
            exits.cancel(pending)
        assert (outer.locked(), inner.locked()) == (False, False)


ROUNDS = 100
SIMPLE = ["f()", "pass", "continue", "break", "return", "x = [y for y in (1, 2) if f()]"]
COMPOUND = [
    "while True:\n    f()\n{}",
    "while True:\n    try:\n        f()\n    except KeyError:\n        continue\n{}",
    *(head + "\n{}" for head in HEADS[1:]),
    "if f():\n{}",
    "if x is None or not f():\n{}\nelse:\n{}",
    "while 0 < f() < 2 and x:\n{}\nelse:\n{}",
    "with Lock():\n{}",
    "try:\n{}\nexcept KeyError as e:\n{}",
    "try:\n{}\nexcept Exception:\n{}",
    "held.append(0)\ntry:\n{}\nfinally:\n    held.remove(0)",
]


def block(rng, depth):
    def statement():
        if not depth or rng.random() < 0.3:
            return rng.choice(SIMPLE)
        return rng.choice(COMPOUND).format(block(rng, depth - 1), block(rng, depth - 1))

    return indent("\n".join(statement() for _ in range(rng.randint(1, 2))), "    ")


LIBRARY = """
def f():
    global calls
    calls += 1
    if calls == armed_at:
        arm()
    if calls > 200 or rng.random() < 0.3:
        raise KeyError if calls <= 200 else SystemExit
    return rng.choice([0, 1, 1, 1])

class Lock:
    def __enter__(self):
        held.append(self)
    def __exit__(self, *_):
        held.remove(self)
"""


def test_random_loops_leave_no_lock_held(node):
    def search():
        me, rng, interrupted = current(), random.Random(1), 0
        library = compile(LIBRARY, "<frozen library>", "exec")  # such code is never interrupted
        for _ in range(ROUNDS):
            exits, pending = PendingExits(), PendingExit(me, 0, "", "shutdown")
            names = {"calls": 0, "armed_at": rng.randint(1, 3), "rng": rng, "held": []}
            exec(library, names)
            names |= {"goes_on": names["f"], "arm": partial(exits.watch_thread, pending)}
            loop = f"while goes_on() + 1:\n{block(rng, 3)}"
            exec(f"def work(x):\n    with Lock():\n{indent(loop, ' ' * 8)}", names)
            with suppress(ProcessExit, KeyError, SystemExit):
                names["work"](1)
            exits.cancel(pending)
            interrupted += pending.is_raised
            assert names["held"] == [], loop
        return interrupted

    assert task.await_(task.async_(search), None) > ROUNDS / 10
