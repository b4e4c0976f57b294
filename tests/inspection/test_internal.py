"""A list of processes can leave out otpy's own."""

from functools import partial

from otpy import GenServer, agent, erpc, gen_server, process, supervisor, task
from otpy._inspection.processes import processes
from otpy.testing import assert_receive

THREAD = None  # the class of the thread that the fixture has attached


def wait(test):
    process.send(test, process.self_pid())
    process.receive()


class Stock(GenServer):
    pass


class IsolatedStock(GenServer, isolated=True):
    pass


def classes(node, **options):
    return [row["class"] for row in processes(node, "pid", rates=False, **options)["items"]]


def test_the_limit_applies_to_what_is_left(node):
    own = [supervisor.start_link([], strategy="one_for_one") for _ in range(3)]
    stock = gen_server.start_link(Stock, None)
    assert classes(node, most=2, internal="hide") == [THREAD, f"{__name__}.Stock"]
    found = processes(node, rates=False, internal="hide")
    assert (found["matching"], found["hidden"]) == (2, found["processes"] - 2)
    assert classes(node) == classes(node, internal="show")
    assert classes(node).count("Supervisor") == 3
    for pid in (*own, stock):
        gen_server.stop(pid)


def test_a_function_that_otpy_calls_belongs_to_the_user(node):
    me = process.self_pid()
    erpc.cast(node.name, wait, me)
    task.start(wait, me)
    process.spawn(partial(wait, me))
    pids = [assert_receive(type(me), timeout=60) for _ in range(3)]
    assert classes(node, internal="hide", match=".wait") == [f"{__name__}.wait"] * 3
    assert "run" in classes(node)  # as the commands show a remote call
    for pid in pids:
        process.send(pid, "end")


def test_agents_and_isolated_servers_belong_to_the_user(node):
    pids = [agent.start_link(dict), gen_server.start_link(IsolatedStock, None)]
    assert classes(node, internal="hide") == [THREAD, "Agent", f"{__name__}.IsolatedStock"]
    for pid in pids:
        gen_server.stop(pid)
