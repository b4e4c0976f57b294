"""A program under ``otpy run``, as an OS process whose lines the test reads."""

import subprocess
from pathlib import Path

import otpy
from tests.helpers.forking import NODE
from tests.helpers.programs import PYTHON, own_home
from tests.helpers.terminal import Terminal

COOKIE = "the cookie of this test only"
LIBRARY = str(Path(otpy.__file__).parents[1])
RUN = (*NODE, "otpy.tools.run.program", "otpy.tools.run.guardian")
PRELOAD = (*RUN, "multiprocessing", "otpy.election")  # MODULE imports these two
LEAD = (*RUN, "otpy.tools.run._lead")
UNSHARE = ("unshare", "--pid", "--fork", "--mount-proc", "--kill-child")  # as in a container
MODULE = '''
from otpy import application
import multiprocessing, os, re, signal, subprocess, sys, threading, time
from otpy import (Application, GenServer, Global, Leader, NoReply, Ok, Reply, Supervisor,
                  gen_server, node, process, self_pid, supervisor)

def tell(*words):
    os.write(1, (" ".join(map(str, words)) + "\\n").encode())

class Worker(GenServer):
    """Tells when it begins and ends."""
    @classmethod
    def start_link(cls, arg):
        return gen_server.start_link(cls, arg, name=Global(f"{cls.__name__} {arg}"))
    def init(self, arg):
        process.flag(trap_exit=True)
        tell("begins", arg, "on", node.self_())
        return Ok(arg)
    def terminate(self, reason, arg):
        tell("ends", arg)

class Plain(GenServer):
    """Does not trap exits, as most servers."""
    @classmethod
    def start_link(cls, arg):
        return gen_server.start_link(cls, arg)
    def init(self, arg):
        process.send(self_pid(), "begin")
        return Ok(arg)
    def handle_info(self, message, arg):
        tell("begins", arg)
    def terminate(self, reason, arg):
        tell("ends", arg)

class Locking(Plain):
    """Runs C code that holds the interpreter's lock."""
    def handle_info(self, message, arg):
        tell("begins", arg)
        re.match(r"(a+)+$", "a" * 60 + "b")

class Blocked(Plain, shutdown=0.2):
    def handle_info(self, message, arg):
        tell("begins", arg)
        time.sleep(60)

class BlockedLoop(Plain, shutdown=0.2):
    async def handle_info(self, message, arg):
        tell("begins", arg)
        time.sleep(60)

class Patient(Plain, shutdown="infinity"):
    """Waits in ``terminate``, so that no thread is left behind when it is killed."""
    def init(self, arg):
        process.flag(trap_exit=True)
        return super().init(arg)
    def terminate(self, reason, arg):
        process.sleep(60)

class Forking(Plain):
    """Ends a process of its own by a signal."""
    def handle_info(self, message, arg):
        context = multiprocessing.get_context("fork")
        child = context.Process(target=time.sleep, args=(60,))
        child.start()
        child.terminate()
        child.join()
        tell("child ended with", child.exitcode)

class Striking(Plain):
    """Has another thread than the main one handle a signal."""
    def handle_info(self, message, arg):
        while not os.path.exists("go"):
            time.sleep(0.01)
        signal.pthread_kill(threading.get_ident(), signal.SIGTERM)

class Same(Plain):
    @classmethod
    def start_link(cls, arg):
        return gen_server.start_link(cls, arg, name="orders")

class Wordy(Plain):
    def init(self, arg):
        raise LookupError("no database\\nat db:5432")

class Singleton(Worker):
    """One in the cluster, named by its class."""
    @classmethod
    def start_link(cls, arg):
        return gen_server.start_link(cls, arg, name=Global(cls))

class Voted(Worker):
    """Has a name that needs a quorum."""
    @classmethod
    def start_link(cls, arg):
        return gen_server.start_link(cls, arg, name=Global("voted", quorum=1))

class Chief(Leader, election=Global("chief")):
    def elected(self, state, lease):
        tell("begins chief")

class Flusher(Plain, shutdown=20):
    """Holds up the stop of its tree until a file appears."""
    def init(self, arg):
        process.flag(trap_exit=True)
        return Ok(arg)
    def terminate(self, reason, arg):
        tell("flushes")
        while not os.path.exists("flushed"):
            time.sleep(0.01)

class Unstoppable(Worker):
    def terminate(self, reason, arg):
        tell("stays", arg)
        time.sleep(60)

class Busy(Worker, interrupt="never"):
    """Computes for ever."""
    def init(self, arg):
        process.send(self_pid(), "compute")
        tell("begins", arg)
        return Ok(arg)
    def handle_info(self, message, arg):
        tell("computes")
        while True:
            pass

class Broken(Worker):
    def init(self, arg):
        raise LookupError("no database")

class Crashing(Worker):
    def init(self, arg):
        process.send(self_pid(), "crash")
        return Ok(arg)
    def handle_info(self, message, arg):
        raise LookupError("lost the database")

class Slow(Worker):
    def init(self, arg):
        tell("starts", arg)
        time.sleep(60)

class Tree(Supervisor):
    def init(self, arg):
        return supervisor.init([(Worker, "in a tree")], strategy="one_for_one")

class Configured(Application):
    def start(self, how, arg):
        tell("currency", application.get_env("web_shop", "currency"))
        return supervisor.start_link([])

class App(Application):
    def start(self, type, args):
        return supervisor.start_link([(Worker, "in an application")], strategy="one_for_one")

class Finishing(Worker):
    def init(self, arg):
        process.send(self_pid(), "finish")
        return Ok(arg)
    def handle_info(self, message, arg):
        from otpy import Stop
        return Stop("normal", arg)

class Job(Supervisor):
    """Ends when its child has finished."""
    def init(self, arg):
        child = supervisor.child_spec((Finishing, 1), restart="transient", significant=True)
        return supervisor.init([child], strategy="one_for_one", auto_shutdown="any_significant")

class PatientApp(Application):
    def start(self, type, args):
        return supervisor.start_link([(Patient, "it")], strategy="one_for_one")

class Deep(Supervisor):
    """Its only child cannot start."""
    def init(self, arg):
        return supervisor.init([(Broken, "it")], strategy="one_for_one")

class Orphans(Worker):
    """Leaves a hundred orphaned processes, and runs one program itself."""
    def init(self, arg):
        for _ in range(100):
            subprocess.run(["sh", "-c", "true & exit 0"], check=True)
        code = subprocess.run(["sh", "-c", "exit 7"]).returncode
        deadline = time.monotonic() + 20
        while (left := zombies()) and time.monotonic() < deadline:
            time.sleep(0.01)
        tell("code", code, "zombies", left, "pid", os.getpid())
        return Ok(arg)

def zombies():
    found = 0
    for entry in os.listdir("/proc"):
        if entry.isdecimal():
            try:
                with open(f"/proc/{entry}/stat") as file:
                    found += file.read().rpartition(")")[2].split()[0] == "Z"
            except OSError:
                pass
    return found

children = [supervisor.child_spec((Worker, which), id=which) for which in ("first", "second")]
one = [(Worker, "one")]
singleton = [(Singleton, "it")]
chief = [Chief]
elected = [supervisor.child_spec((Plain, "elected"), election=Global("elected"))]
flushing = [*one, *chief, *elected, Flusher]
unstoppable = [(Unstoppable, "it")]
busy = [(Busy, "it")]
broken = [(Worker, "first"), (Broken, "it")]


class Forgetful(Worker):
    def init(self, arg):
        pass


forgetful = [(Forgetful, "it")]
crashing = [(Crashing, "it")]
slow = [(Worker, "first"), (Slow, "it")]
orphans = [(Orphans, "it")]
voted = [(Voted, "it")]
plain = [(Plain, "it")]
locking = [(Locking, "it")]
blocked = [(Blocked, "it")]
blocked_loop = [(BlockedLoop, "it")]
patient = [(Patient, "it")]
held_up = [(Worker, "before"), (Patient, "it"), (Plain, "after")]
forking = [(Forking, "it")]
striking = [(Striking, "it")]
same = [supervisor.child_spec((Same, which), id=which) for which in ("first", "second")]
wordy = [(Wordy, "it")]
deep = [(Deep, None)]
number = 3

def make():
    return children

def makes_nothing():
    return 7

def needs(arg):
    return children
'''


def home_in(folder, **variables):
    """Return the environment of the nodes and commands that find each other through a folder."""
    usual = {"PYTHONPATH": LIBRARY, "OTPY_COOKIE": COOKIE, "XDG_RUNTIME_DIR": ""}
    return own_home(folder, **usual | variables)


class Running:
    """One run. ``lines`` and ``text`` have its terminal's output as far as the test has read it.

    It is forked, unless it has a ``prefix``, options for ``python``, or is to be ``fresh``.
    """

    def __init__(
        self,
        folder: Path,
        *words: str,
        prefix: tuple[str, ...] = (),
        python: tuple[str, ...] = (),
        fresh: bool = False,
        entry: tuple[str, ...] = ("-m", "otpy.tools.cli", "run"),
        **environment: str,
    ) -> None:
        (folder / "shop.py").write_text(MODULE)
        self.lines: list[str] = []
        self._position = 0  # in the terminal's text
        self._terminal = Terminal(
            [*prefix, PYTHON, *python, *entry, *words],
            preload=None if fresh or prefix or python else PRELOAD,
            cwd=folder,
            env=home_in(folder, **{"PYTHONFAULTHANDLER": "1", **environment}),
            stdin=subprocess.DEVNULL,
            stderr=subprocess.STDOUT,
        )
        self.child = self._terminal.process

    def _read_line(self) -> str:
        unread = self._terminal.satisfies(lambda text: text[self._position :])
        line = unread.partition("\n")[0]
        self._position += len(line) + 1
        self.lines.append(line.rstrip())
        return line

    def until(self, *words: str) -> str:
        """Read until each of these words was in a line, in any order; return the last such line."""
        missing = set(words)
        while missing:
            line = self._read_line()
            missing = {word for word in missing if word not in line}
        return self.lines[-1]

    def tell(self, number: int) -> None:
        self.child.send_signal(number)

    def end(self, number: int | None = None) -> int:
        """Send a signal, if one is given, read what is left, and return the exit code."""
        if number is not None:
            self.tell(number)
        code = self._terminal.wait()
        self.lines += self._terminal.text[self._position :].splitlines()
        self._position = len(self._terminal.text)
        return code

    @property
    def text(self) -> str:
        return "\n".join(self.lines)

    def close(self) -> None:
        self._terminal.close()
