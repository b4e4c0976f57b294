"""A cluster of OS processes that runs a shop, and the commands that look at it."""

import contextlib
import json
import os
import re
import signal
import subprocess
from pathlib import Path

from tests.helpers import forking, programs
from tests.helpers.programs import PYTHON
from tests.helpers.terminal import Terminal
from tests.helpers.waiting import until
from tests.tools.running import COOKIE, Running, home_in

NOT_TOLD = ("OTPY_", "COLUMNS", "LINES", "NO_COLOR")  # variables of the one who runs the tests
LOOK = (*forking.NODE, "otpy.tools.look.command", "otpy.tools.look.connecting")
OTPY = (PYTHON, "-m", "otpy.tools.cli")
CAST = "otpy.gen_server.cast"
CALL = "otpy.gen_server.call"
STORE = '''
import threading
from dataclasses import dataclass
from otpy import GenServer, Global, NoReply, Ok, Reply, Supervisor
from otpy import gen_server, node, process, self_pid, supervisor

CACHE = dict.fromkeys(range(1841))
GO = threading.Event()  # lets a blocked server go on

@dataclass
class Buy:
    sku: str
    n: int = 1

def toil():
    """Work without a pause until ``GO``."""
    while not GO.is_set():
        pass

class Named(GenServer):
    """Has its first argument as its name."""
    @classmethod
    def start_link(cls, name):
        return gen_server.start_link(cls, name, name=name)
    def init(self, name):
        return Ok({"left": 4})

class Stock(Named):
    pass

class Orders(Named):
    def handle_call(self, message, from_, state):
        if message.sku == "bad":
            raise KeyError("sku")
        return Reply(("sold", message.sku), state)
    def handle_cast(self, message, state):
        GO.wait()
        return NoReply(state)

class Odd(Named):
    """Has a name and a state that could harm a terminal or a page."""
    def init(self, name):
        return Ok("<b>\\x1b[31m\\u202e漢字")

class Session(GenServer, green=True):
    @classmethod
    def start_link(cls, number):
        return gen_server.start_link(cls, number)
    def init(self, number):
        return Ok(number)

class Sessions(Supervisor):
    def init(self, arg):
        children = [supervisor.child_spec((Session, one), id=one) for one in range(30)]
        return supervisor.init(children, strategy="one_for_one")

class Main(Supervisor):
    def init(self, arg):
        own = node.self_().partition("@")[0]  # so that a name is clear in the whole cluster
        return supervisor.init(
            [
                supervisor.child_spec((Stock, Global("CacheWarmer")), id="warmer"),
                (Orders, "orders" if own == "b" else f"orders-{own}"),
                (Odd, f"odd-{own}\\x1b[2J\\n漢字"),
                (Sessions, None),
            ],
            strategy="one_for_one",
            max_restarts=100,
        )
'''


KINDS = """
from otpy import Cron, GenServer, Leader, Ok, Pg, gen_server, pg, self_pid
from otpy.horde import dynamic_supervisor, registry

def report():
    pass

class Starter(GenServer):
    @classmethod
    def start_link(cls, arg):
        return gen_server.start_link(cls, arg)
    def init(self, arg):
        pg.join("workers", self_pid())
        registry.start_link(name="names")
        dynamic_supervisor.start_link(name="jobs")
        Cron.start_link({"crontab": [("0 9 * * *", report)], "ledger": "sqlite:///cron.db"})
        return Ok(arg)

class Boss(Leader, election=Pg("boss")):
    def init(self, arg):
        return Ok(arg)

children = [pg.child_spec(), (Starter, None), (Boss, None)]
"""


def environment_in(folder):
    """Return the environment of commands that find the nodes of a folder."""
    inherited = {name: None for name in os.environ if name.startswith(NOT_TOLD)}
    return home_in(folder, **inherited | {"OTPY_COOKIE": COOKIE})


class Shop:
    """Some nodes of the shop, each an OS process, and a place for commands to look from."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.nodes = {}
        self.programs = {}  # the ids of the OS processes
        (folder / "store.py").write_text(STORE)
        (folder / "kinds.py").write_text(KINDS)

    def start(self, *names, target="store:Main", **environment):
        """Start nodes with these short names, which see each other before their trees start."""
        for name in names:
            self.nodes[name] = Running(
                self.folder,
                target,
                *("--name", f"{name}@127.0.0.1", "--min-nodes", str(len(names))),
                **environment,
            )
        for name in names:
            self.nodes[name].until(f" runs {target}")
        rows = until(lambda: self.json("ls"))["items"]  # without a leader there is a problem
        self.programs |= {one["node"].partition("@")[0]: one["os_pid"] for one in rows}

    def close(self):
        for name, one in self.nodes.items():
            if one.child.poll() is None and name in self.programs:
                with contextlib.suppress(ProcessLookupError):  # it ends now, and its watcher soon
                    self.tell(name, signal.SIGCONT)
            one.close()

    @property
    def environment(self):
        return environment_in(self.folder)

    def begin(self, *words, **options):
        """Run a command during a block. The options are those of ``programs.start``."""
        usual = {"preload": LOOK, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
        return programs.running([*OTPY, *words], env=self.environment, **usual | options)

    def terminal(self, *words, lines=24, columns=100, preload=LOOK, **environment):
        """Start a command in a pseudo-terminal."""
        env = self.environment | {"TERM": "xterm", **environment}
        return Terminal([*OTPY, *words], size=(lines, columns), preload=preload, env=env)

    def run(self, *words, code=0, **environment):
        """Run a command, check its exit code, and return its output and its errors."""
        env = self.environment | environment
        done = programs.run([PYTHON, "-m", "otpy", *words], preload=LOOK, env=env, code=code)
        return done.stdout, done.stderr

    def look(self, *words, code=0, **environment):
        """Run a command, check its exit code, and return all that it prints."""
        return "".join(self.run(*words, code=code, **environment))

    def json(self, *words, code=0):
        """Return the document that a command prints."""
        found = json.loads(self.run(*words, "--json", code=code)[0])
        assert found["version"] == 1
        assert found["at"] > 1.7e9
        return found

    def pid(self, name):
        """Return the short text of a process's pid."""
        return re.match(r"\S+", self.look("inspect", name))[0]

    def eval(self, node, expression):
        return self.look("eval", node, expression).rstrip("\n")

    def crash(self):
        """Let the orders of ``b`` crash, and wait until they run again. Return the old pid."""
        old = self.pid("orders")
        self.look("eval", "b", f"{CALL}('orders', store.Buy('bad'))", code=1)
        until(lambda: self.pid("orders") != old)
        return old

    def block(self, messages):
        """Let messages wait for the orders of ``b``. ``release`` ends that."""
        casts = f"[{CAST}('orders', store.Buy('x')) for _ in range({messages})]"
        self.eval("b", f"(store.GO.clear(), {casts})[0]")

    def release(self):
        self.eval("b", "store.GO.set()")

    def until_traced(self, wanted=True):
        """Wait until a process of ``b`` is traced, or none is."""
        traced = "any(getattr(one.server, 'debug', None) for one in node.procs.values())"
        until(lambda: self.eval("b", traced) == str(wanted))

    def tell(self, node, number):
        """Send a signal to the program of a node, and not to the process that watches it."""
        os.kill(self.programs[node], number)


def rows(text):
    """Return the cells of a table by their heads."""
    head, *lines = text.splitlines()
    return [dict(zip(head.split(), line.split(), strict=False)) for line in lines]
