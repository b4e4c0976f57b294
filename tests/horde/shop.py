"""Carts that are started on first use, and a simulated shop that runs them."""

from collections import Counter
from contextlib import suppress
from functools import partial

import pytest

from otpy import (
    AlreadyStarted,
    GenServer,
    NotRegistered,
    Ok,
    Reply,
    Stop,
    Via,
    gen_server,
    process,
    supervisor,
)
from otpy._runtime._current import current
from otpy.horde import dynamic_supervisor, registry
from otpy.horde._key.horde import find
from otpy.testing import ClusterSimulation

A, B, C = NODES = ("a@sim", "b@sim", "c@sim")


class Conditions:
    """What the carts of one node meet. A test changes it through ``Shop.on``."""

    def __init__(self):
        self.init_takes = self.hand_off_takes = self.terminate_takes = 0.0
        self.database_is_away = False
        self.inits = []  # their times


def here():
    return current().node.own(Conditions)


def name(user):
    return Via(registry, ("users", user))


class Cart(GenServer[list], green=True):
    """Its argument is the user, or a tuple that begins with the user."""

    @classmethod
    def start_link(cls, arg):
        return gen_server.start_link(cls, arg, name=name(arg[0] if type(arg) is tuple else arg))

    def init(self, arg):
        process.flag(trap_exit=True)
        here().inits.append(current().node.clock.now())
        process.sleep(here().init_takes)
        items = dynamic_supervisor.handed_over([])
        if here().database_is_away:
            items.append("half a start")
            raise ConnectionError("the database does not answer")
        return Ok(items)

    def handle_call(self, item, from_, items):
        if here().database_is_away:
            raise ConnectionError("the database does not answer")
        if item == "give up the name":
            registry.unregister("users", registry.keys("users", process.self_pid())[0])
        items = items if item is None else [*items, item]
        return Reply(items, items)

    def handle_cast(self, seconds, items):
        process.sleep(abs(seconds))
        return Stop("normal") if seconds < 0 else None

    def hand_off(self, items):
        process.sleep(here().hand_off_takes)
        return items

    def terminate(self, reason, items):
        process.sleep(here().terminate_takes)


def add(user, item=None, timeout=30.0):
    """Add an item to a cart, which is started if its name resolves to nobody."""
    if gen_server.whereis(name(user)) is None:
        with suppress(AlreadyStarted):
            dynamic_supervisor.start_child("carts", (Cart, user), timeout=timeout)
    return gen_server.call(name(user), item)


def open_shop(**options):
    children = [
        registry.child_spec(name="users"),
        dynamic_supervisor.child_spec(name="carts", **options),
    ]
    process.unlink(supervisor.start_link(children, strategy="one_for_one", name="shop"))


def close_shop():
    supervisor.stop("shop")


def running(sim):
    """Return the pids of the carts on all nodes, by user."""
    found = {}
    for node in sim.nodes.values():
        for proc in list(node.procs.values()):
            if isinstance(getattr(proc.server, "module", None), Cart) and proc.server.name:
                found.setdefault(proc.server.name.key[1], []).append(proc.pid)
    return found


class Shop(ClusterSimulation):
    """Simulated nodes, of which those in ``open_on`` run the shop."""

    def __init__(self, seed=1, nodes=NODES, open_on=None, mesh=None, **options):
        super().__init__(seed, nodes, **(mesh or {}))
        self.options = options
        self.wait(self.meshed)
        self.open(*(open_on or nodes))
        self.let_pass(0.1)

    def open(self, *nodes, **options):
        for node in nodes:
            self.call(node, partial(open_shop, **{**self.options, **options}))

    def stop(self, node):
        """Stop the shop of a node gracefully; return the seconds that this took."""
        began = self.elapsed
        self.call(node, close_shop)
        return self.elapsed - began

    def begin_stop(self, node):
        self.call(node, process.spawn, close_shop)

    def on(self, node):
        return self.nodes[node].own(Conditions)

    def ask(self, node, function, /, *args, **options):
        """Call a function of the dynamic supervisor on a node."""
        function = getattr(dynamic_supervisor, function)
        return self.call(node, partial(function, "carts", *args, **options))

    def cart(self, user, node=None, asked=None, **fields):
        """Start a cart with tea in it; return its pid."""
        child = supervisor.child_spec((Cart, user), **fields)
        pid = self.call(
            asked or node or self.names[0],
            partial(dynamic_supervisor.start_child, "carts", child, node=node),
        )
        self.call(pid.node, gen_server.call, pid, "tea")
        self.let_pass(0.01)
        return pid

    def items(self, user):
        """Return the contents of a cart, which must run exactly once."""
        (pid,) = running(self)[user]
        return self.call(pid.node, gen_server.call, pid, None)

    def places(self):
        """Return how many carts run on each node."""
        return Counter(pid.node for pids in running(self).values() for pid in pids)

    def problems(self, node):
        return {one["kind"]: one["text"] for one in self.nodes[node].problems.current()}

    def children_of(self, node):
        """Return the machine of a node's supervisor, or None if that does not run."""
        with suppress(NotRegistered):
            return find(self.nodes[node], "carts").children
        return None


@pytest.fixture
def shop():
    """A function that takes the arguments of ``Shop``."""
    made = []

    def make(*args, **options):
        made.append(Shop(*args, **options))
        return made[-1]

    yield make
    for sim in made:
        sim.close()


def logged(caplog, text):
    """Return the warnings and errors that contain a text."""
    lines = [record.getMessage() for record in caplog.records if record.levelno >= 30]
    return [line for line in lines if text in line]
