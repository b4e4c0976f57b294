"""The end of a script, or of its node, lets servers finish their casts and run ``terminate``."""

import pytest

from tests.helpers import programs
from tests.helpers.logs import without_watchdog

PRELUDE = """
import asyncio, atexit, multiprocessing, os, signal, sys, threading, time
from otpy import *
from otpy import agent, aio, dynamic_supervisor, gen_server, gen_statem, pool, process, supervisor

def say(*words):
    os.write(1, (" ".join(map(str, words)) + "\\n").encode())

class Mailer(GenServer):
    def init(self, name):
        return Ok(name)

    def handle_cast(self, request, name):
        time.sleep(0.02)  # the script ends first
        match request:
            case "hang":
                threading.Event().wait()
            case (target, rest):
                gen_server.cast(target, rest)
            case _:
                say(name, request)

class Closing(Mailer):
    def terminate(self, reason, name):
        say(name, "closed")

class Green(Closing, green=True): pass
class Isolated(Closing, isolated=True): pass

class Trapping(Closing):
    def init(self, name):
        process.flag(trap_exit=True)
        return Ok(name)

class Async(Mailer):
    async def handle_cast(self, request, name):
        await asyncio.to_thread(Mailer.handle_cast, self, request, name)

    async def terminate(self, reason, name):
        await asyncio.to_thread(say, name, "closed")

def child(cls, name):
    return ChildSpec(id=name, start=(lambda: gen_server.start_link(cls, name, name=name), ()))

def tree(cls=Closing, names="a"):
    return supervisor.start_link([child(cls, name) for name in names])

def alone(cls=Closing, name="a"):
    return gen_server.start(cls, name, name=name)

def send(count=3):
    for number in range(count):
        gen_server.cast("a", number)

def new_node():
    return start_node("script@127.0.0.1", cookie="c" * 32, discovery=[])

def after_main(function):
    threading.Thread(target=lambda: (threading.main_thread().join(), function())).start()

def in_block(function):
    with new_node() as node, node.attached():
        function()

def in_main(function):
    async def main():
        top = await aio.supervisor.start_link([child(Closing, "a"), child(Closing, "b")])
        function()
    asyncio.run(main())

if __name__ == "__main__":
"""
FINISHED = ["a 0", "a 1", "a 2", "a closed"]


@pytest.fixture
def run(tmp_path):
    def run(source, code=0, is_quiet=True):
        lines = "".join(f"    {line}\n" for line in source.splitlines())
        (tmp_path / "script.py").write_text(PRELUDE + lines)
        done = programs.run([programs.PYTHON, "-W", "ignore", "script.py"], cwd=tmp_path, code=code)
        errors = without_watchdog(done.stderr)
        if is_quiet:
            assert errors == ""
            return done.stdout.splitlines()
        return done.stdout.splitlines(), errors

    return run


ENDS = {
    "supervised": "tree(); send()",
    "unsupervised": "alone(); send()",
    "linked": "gen_server.start_link(Trapping, 'a', name='a'); send()",
    "trapping": "alone(Trapping); send()",
    "green": "tree(Green); send()",
    "async": "tree(Async); send()",
    "isolated": "tree(Isolated); send()",
    "exit function": "atexit.register(send); tree(Async)",
    "thread": "tree(); after_main(send)",
    "fork": "tree(); send(); os.fork() and os.wait()",
    "child": "body = lambda: (tree(), after_main(send))\n"
    "multiprocessing.get_context('fork').Process(target=body).start()",
    "block": "in_block(lambda: (tree(), send())); os._exit(0)",
    "block, unsupervised": "in_block(lambda: (alone(Async), send())); os._exit(0)",
    "async block": """
async def main():
    node = await aio.start_node("script@127.0.0.1", cookie="c" * 32, discovery=[])
    async with aio.attached(node):
        await aio.gen_server.start_link(Async, "a", name="a")
        send()
    await aio.Node.stop(node)
    os._exit(0)
asyncio.run(main())""",
}


@pytest.mark.parametrize("end", ENDS)
def test_casts_are_handled_before_terminate(run, end):
    assert run(ENDS[end]) == FINISHED


@pytest.mark.parametrize(("end", "code"), [("sys.exit(3)", 3), ("1 / 0", 1)])
def test_the_exit_code_is_kept(run, end, code):
    lines, errors = run(f"tree(); send(); {end}", code, is_quiet=False)
    assert lines == FINISHED
    assert "lost" not in errors


@pytest.mark.parametrize(
    "end", ["tree(names='ab'); go()", "in_block(lambda: (tree(names='ab'), go()))", "in_main(go)"]
)
def test_a_cast_may_go_back_and_forth_between_children(run, end):
    go = "go = lambda: gen_server.cast('a', ('b', ('a', ('a', ('b', 'last')))))\n"
    assert run(go + end) == ["b last", "b closed", "a closed"]


def test_agents_state_machines_and_pools_finish_their_casts(run):
    source = """
class Door(GenStatem):
    callback_mode = "handle_event_function"
    def init(self, arg):
        return gen_statem.Ok("open", None)
    def handle_event(self, kind, content, state, data):
        time.sleep(0.1)
        say("door", content)
        return gen_statem.KeepStateAndData()

gen_statem.cast(gen_statem.start(Door, None), 1)
agent.cast(agent.start(int), lambda state: (time.sleep(0.2), say("agent")))
workers = pool.start_link(Closing, "worker", size=1)
for number in range(20):
    gen_server.cast(workers, number)
"""
    worker = [f"worker {word}" for word in (*range(20), "closed")]
    assert sorted(run(source)) == sorted(["door 1", "agent", *worker])


LEADER = """
from otpy import node
node.start("script@127.0.0.1", cookie="c" * 32, discovery=[])
leads = threading.Event()
{}
supervisor.start_link([Job])
leads.wait()
"""


def test_a_leader_surrenders(run):
    job = """
class Job(Leader, election=Global("job"), every=60):
    def handle_tick(self, state):
        leads.set()
    def surrendered(self, state):
        say("surrendered")
"""
    assert run(LEADER.format(job)) == ["surrendered"]


def test_a_leader_without_cleanup_does_not_delay_the_end(run):
    job = """
class Job(Leader, election=Global("job")):
    def elected(self, state, lease):
        leads.set()
        threading.Event().wait()
"""
    assert run(LEADER.format(job)) == []


def test_terminate_runs_in_the_order_of_the_tree_and_nothing_restarts(run):
    source = """
class Owner(Closing):
    def init(self, name):
        alone(name="helper")
        say("started")
        return Ok(name)
    def terminate(self, reason, name):
        gen_server.cast("helper", reason)

alone(name="first")
inner = ChildSpec(id="inner", start=(tree, (Closing, "bc")), type="supervisor")
top = supervisor.start_link([child(Owner, "a"), inner, child(Closing, "d")])
supervisor.terminate_child(top, "a")
gen_server.stop("helper")
supervisor.restart_child(top, "a")
say("end")
"""
    lines = run(source)
    ends = ["d closed", "c closed", "b closed", "helper shutdown", "helper closed", "first closed"]
    assert lines[lines.index("end") + 1 :] == ends


def test_the_children_of_a_dynamic_supervisor_stop_together(run):
    source = """
together = threading.Barrier(3)
Closing.terminate = lambda *_: say(together.wait())
top = dynamic_supervisor.start_link()
for name in "abc":
    dynamic_supervisor.start_child(top, child(Closing, name))
"""
    assert sorted(run(source)) == ["0", "1", "2"]


def test_other_work_does_not_delay_the_end(run):
    source = """
class Busy(GenServer):
    def init(self, arg):
        return Ok(None, continue_=1)
    def handle_continue(self, arg, state):
        threading.Event().wait()

class Endless(Mailer):
    def handle_cast(self, request, name):
        time.sleep(0.01)
        gen_server.cast(name, request)

class OptedOut(Closing, terminate_on_shutdown=False): pass

supervisor.start_link([child(Closing, "a"), child(Busy, "b"), (Task, threading.Event().wait)])
gen_server.cast(alone(Endless, "c"), "go")
gen_server.cast(alone(OptedOut, "d"), "hang")
"""
    assert run(source) == ["a closed"]


@pytest.mark.parametrize(
    "end", ["go()", "node = Node().start(); node.run(go); node.stop(2); os._exit(0)"]
)
def test_a_cast_that_never_returns_is_named(run, end):
    go = "go = lambda: (alone(name='b'), gen_server.cast(alone(), 'hang'), send())\n"
    lines, errors = run(go + end, is_quiet=False)
    assert lines == ["b closed"]
    (line,) = [line for line in errors.splitlines() if "has lost" in line]
    name = "__main__.Closing 'a'"
    assert (
        f"a cast that {name} has not finished; 3 casts to {name}; the terminate of {name}" in line
    )


def test_terminate_overtakes_a_backlog_and_the_rest_is_counted(run):
    (*sent, last), errors = run("tree(); send(1000)", is_quiet=False)
    assert last == "a closed"
    assert f"has lost {1000 - len(sent)} casts to __main__.Closing 'a'" in errors


def test_ctrl_c_ends_the_wait(run):
    source = """
def interrupt(self, request, name):
    while sys._current_frames()[threading.main_thread().ident].f_code.co_name != "_pause":
        time.sleep(0.001)
    os.kill(os.getpid(), signal.SIGINT)
    threading.Event().wait()

signal.signal(signal.SIGINT, signal.default_int_handler)
Mailer.handle_cast = interrupt
gen_server.cast(alone(Mailer), 1)
"""
    _, errors = run(source, is_quiet=False)
    assert "KeyboardInterrupt" in errors
    assert "has lost a cast that __main__.Mailer 'a' has not finished" in errors


def test_what_a_test_has_left_behind_is_not_waited_for(run):
    source = """
from otpy._runtime._test_program import mark_test_program
mark_test_program()
gen_server.cast(alone(), "hang")
"""
    assert run(source) == []
