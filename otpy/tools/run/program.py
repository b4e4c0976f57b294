"""The lifecycle of a program that ``otpy run`` runs: start, signals, stop and exit code.

The main thread imports the module, and then only waits for events, so a signal always reaches it.
The tree is started by a process with a thread of its own, which also notices its end.
"""

import logging
import os
import queue
import signal
import sys
import threading
from contextlib import suppress
from functools import partial
from typing import Any

from msgspec.structs import replace

from otpy import application, process
from otpy._behaviours._supervision.stop_limits import await_ends, awaited, is_killable
from otpy._cluster.options import NodeOptions
from otpy._cluster.ready import join_cluster
from otpy._cluster.start import local_node, open_node
from otpy._distribution._listing import NoDatabase
from otpy._distribution._releases import IncompatibleNodeError
from otpy._distribution.directory import NoDirectory
from otpy._distribution.inbox import pause_full_collections
from otpy._host import LEAST_STEP_TIME, Host, PendingStart
from otpy._runtime._default import offer_default_node
from otpy._runtime._ending.old_terms import ORPHAN_RUNNING
from otpy._runtime._mistakes import has_process_report
from otpy._runtime.logger import HOOKS, LOG_THREAD, logger
from otpy._runtime.mailbox import count_messages, dropped_text
from otpy._runtime.node import Node
from otpy._runtime.reports import shown_process, shown_reason
from otpy._system import clocks
from otpy._system.forks import require_fork
from otpy._system.journal import print_to_stderr
from otpy._system.signals import QUIT, USER_1
from otpy._system.terminal import stop_on_hangup
from otpy.terms.errors import (
    BadArgument,
    NodeError,
    OtpyError,
    ProcessExit,
    WeakCookie,
)
from otpy.terms.messages import Exit
from otpy.terms.pid import Pid
from otpy.terms.reasons import KILL, is_shutdown
from otpy.terms.texts import text_of
from otpy.tools.run._log import Log, stderr_handler
from otpy.tools.run.dump import show_stack_at_fatal_signal, write_dump
from otpy.tools.run.exit_report import (
    SHOWN_PROCESSES,
    Causes,
    one_line,
    shown_error,
    user_processes,
)
from otpy.tools.run.health import Health, serve
from otpy.tools.run.log_formats import escaped
from otpy.tools.run.options import (
    Options,
    for_node,
    level_of,
    misspelt,
    node_arguments,
    parse,
    unusual_paths,
)
from otpy.tools.run.pipe import ENDED, LATE, MISUSED, NOT_STARTED, ORPHANED, Pipe
from otpy.tools.run.target import NoTarget, checked, find, find_beam, start

# A child that hangs in its ``init`` is killed this many seconds before the deadline of a stop, so
# that the other children have time to stop.
OTHERS_TIME = 2.0
EXIT_TIME = 0.5  # seconds after --shutdown in which the interpreter must have ended
# Seconds for which the main thread waits at once. A signal that reaches another thread, or comes
# just before the wait, does not end it, and Python calls signal handlers only on the main thread.
POLL_INTERVAL = 0.5  # seconds
LOG_TIMEOUT = 1.0  # seconds for log handlers at the end
LOG = logging.getLogger("otpy.run")


class Program(Host):
    setting = "--shutdown, or shutdown= of otpy.run"

    def __init__(self, options: Options, pipe: Pipe) -> None:
        super().__init__(options.shutdown, logger(LOG.name))
        self.options = options
        self.pipe = pipe
        self.events: queue.SimpleQueue[tuple[str, Any]] = queue.SimpleQueue()
        self.health = Health(pipe, options.min_nodes)
        self.causes = Causes()
        self.handler = stderr_handler()
        self.logging = Log(self.handler)
        self.node: Node | None = None
        self.app: str | None = None  # set instead of ``top`` if the tree is an application
        self.starter: Pid | None = None
        self.up = False  # whether the tree has started
        self.loading = True  # while the main thread imports the module
        self.stopping = False
        self.stopped_by: int | None = None  # the signal that has begun the stop
        # True if the node has not stopped in time. The program then exits after its last log line.
        self.exits_at_once = False
        self.late: dict[Pid, str] = {}  # what still ran when the time for the stop was over
        self.are_late_killable = True  # False if that includes a program of another user
        self.orphan: str | None = None  # the problem for which --exit-on-orphan stops the program

    def run(self, tree: Any) -> int:
        """Run a tree or ``MODULE:NAME`` until it ends or a signal comes; return the exit code."""
        code = self._run(tree)
        self.pipe.report("ends", code)
        return code

    def _run(self, tree: Any) -> int:
        options = self.options
        # The watchdog's SIGABRT does not reach the thread that hangs, which a guardian would name.
        is_watched_alone = self.pipe.watchdog is not None and not self.pipe.has_guardian
        show_stack_at_fatal_signal(all_threads=is_watched_alone)
        self.logging.begin(options.log_format, level_of(options))
        self._listen()
        self.pipe.report("handles", options.drain + options.shutdown)
        for warning in self.warnings():
            LOG.warning(warning)
        try:
            if options.nodes > 1:
                require_fork("--nodes", BadArgument)
            target = self.load(tree)
            beam = None if options.beam is None else find_beam(options.beam)
            name, node_options = node_arguments(options, beam)
        except (NoTarget, BadArgument) as error:
            return self._say(MISUSED, text_of(error))
        except OtpyError as error:
            return self._say(NOT_STARTED, text_of(error))
        except SystemExit:
            if not self.stopping:
                raise  # the module itself ends the program
            return 0
        except Exception as error:  # noqa: BLE001 - the user's module may raise anything
            self._show(error)
            why = shown_error(error)
            return self._say(NOT_STARTED, f"the module of {options.target} raised {why}")
        if self.stopping:  # the module has caught the ``SystemExit``
            return 0
        self.loading = False
        self._listen()  # the module may have changed the handlers of signals
        if stop_on_hangup(lambda: self._signalled(signal.SIGHUP, None)):
            self.pipe.report("hangup", "stops")
        self.logging.keep()
        # The reports of supervisors decide about the exit code, whatever else is logged.
        HOOKS.readers["otpy.supervisor"] = self.causes
        self.pipe.report("nodes", options.nodes)
        if options.ops is not None:
            try:
                serve(options.ops, self.health)
            except OSError as error:
                host, port = options.ops
                return self._say(NOT_STARTED, f"--ops {host}:{port}: {error.strerror}")
        threading.Thread(target=self._keep, args=(target, name, node_options), daemon=True).start()
        return self._wait()

    def warnings(self) -> list[str]:
        return [*misspelt(os.environ), *unusual_paths(self.options)]

    def load(self, tree: Any) -> Any:
        """Return the tree to start, or the function that returns it."""
        return find(tree) if isinstance(tree, str) else checked(tree, "the first argument")

    def _show(self, error: BaseException) -> None:
        """Write the traceback of an exception, whatever the module has done to ``logging``."""
        info = (type(error), error, error.__traceback__)
        text = f"{self.options.target} raised an exception"
        self.handler.handle(LOG.makeRecord(LOG.name, logging.CRITICAL, __file__, 0, text, (), info))

    def _note(self, text: str, *args: object) -> None:
        """Log a step. A log handler that hangs, or is busy, must not keep the program from it."""
        work = threading.Thread(target=self.log.info, args=(text, *args), daemon=True)
        work.start()
        work.join(LOG_TIMEOUT)

    def _say(self, code: int, text: str) -> int:
        LOG_THREAD.settle(LOG_TIMEOUT)
        if self.exits_at_once:
            self.handler.acquire()  # the stop goes on meanwhile, and must not log after this line
        print_to_stderr(f"{self.pipe.command}: {escaped(text)}")
        if self.exits_at_once:
            os._exit(code)
        return code

    # Signals, on the main thread between two of its instructions. The guardian receives them, too,
    # and ends the program at the second one.

    def _listen(self) -> None:
        self.pipe.listen(self._signalled)
        if USER_1 is not None:
            signal.signal(USER_1, self._dump)

    def _signalled(self, number: int, _frame: Any) -> None:
        if self.stopping or number == QUIT:
            return
        self.stopping = True
        self.stopped_by = number
        if self.loading:
            LOG.info("%s: stopping while the module is loaded", signal.Signals(number).name)
            raise SystemExit(0)
        self.events.put(("signal", signal.Signals(number).name))

    def _dump(self, _number: int, _frame: Any) -> None:
        if self.node is None:
            os.write(
                sys.stderr.fileno(), f"{self.pipe.command}: there are no processes yet\n".encode()
            )
        else:
            # Use another thread, because the interrupted code may hold a lock.
            threading.Thread(target=write_dump, args=(self.node,), daemon=True).start()

    # The process that starts the tree.

    def _keep(self, target: Any, name: str, node_options: NodeOptions) -> None:
        """Start the node and the tree, and report each step to the main thread."""
        options = self.options
        try:
            if node_options.cookie is None and node_options.cluster is None:
                node = local_node("it has no cookie; set OTPY_COOKIE", node_options)
            else:
                node = open_node(name, replace(node_options, is_service=True))
            self.causes.node = self.node = node
            offer_default_node(node)
            self.health.begin(node)
            node.after_stop(lambda reason: self.events.put(("ended", reason)))
            if options.exit_on_orphan:
                for event in ("problem_began", "problem_changed"):
                    node.events.attach(f"otpy run {event}", event, self._note_problem)
            with node.attached() as me:
                self.starter = me
                process.flag(trap_exit=True)
                if options.min_nodes > 1:
                    join_cluster(options.min_nodes, options.ready_timeout)
                flags: dict[str, Any] = {
                    flag: value
                    for flag in ("strategy", "max_restarts", "max_seconds")
                    if (value := getattr(options, flag)) is not None
                }
                top = start(target, options.target, flags, options.pyproject)
                if isinstance(top, str):
                    self.app = top
                else:
                    self.top = top
                self.up = True
                node.readiness.enter("ready", "tree started")
                self.events.put(("up", None))
                if self.app is None:
                    end: Exit = process.receive(Exit, where=lambda exit_: exit_.pid == top)
                    self.events.put(("ended", end.reason))
                else:
                    process.sleep(float("inf"))
        except ProcessExit as exit_:
            self.events.put(("ended", exit_.reason))
        except BaseException as error:  # noqa: BLE001 - any exception ends the start
            self.events.put(("failed", error))

    def _note_problem(self, _event: str, problem: dict[str, Any]) -> None:
        if problem["kind"] == ORPHAN_RUNNING and problem["level"] == "error":
            self.events.put(("orphan", problem["text"]))

    # The main thread.

    def _wait(self) -> int:
        while True:
            try:
                event, what = self.events.get(timeout=POLL_INTERVAL)
            except queue.Empty:
                continue
            match event:
                case "up":
                    assert self.node is not None
                    self.health.ready()
                    me = self.node.name
                    self._note("%s runs %s as process %d", me, self.options.target, os.getpid())
                case "signal":
                    self._note("%s: stopping", what)
                    began = clocks.monotonic()
                    code = self._stop(self.options.drain)
                    if code == 0:
                        self._note("stopped after %.1f s", clocks.monotonic() - began)
                    return code
                case "orphan":
                    self.orphan = what
                    self._note("--exit-on-orphan: stopping")
                    return self._stop(self.options.drain)
                case "finished":
                    return self._stop()
                case "failed":
                    self._stop()
                    return self._failed(what)
                case _:
                    code = self._stop()
                    reason = self.node and self.node.stopping.reason
                    if isinstance(reason, NodeError):
                        return self._say(ENDED, f"the node has stopped: {reason}")
                    if is_shutdown(what) and not self.causes.gave_up:
                        return code
                    why = self.causes.text or one_line(shown_reason(what))
                    return self._say(ENDED, f"the tree has ended by itself: {why}")

    def _failed(self, error: BaseException) -> int:
        if isinstance(error, (NoTarget, BadArgument, WeakCookie)):
            return self._say(MISUSED, one_line(text_of(error)))
        if isinstance(error, NoDirectory):
            advice = "set TMPDIR to a writable folder, or give another --discovery"
            return self._say(NOT_STARTED, f"local nodes cannot meet: {error.why}; {advice}")
        if isinstance(error, (NoDatabase, IncompatibleNodeError)):  # the remedy is at the end
            why = " ".join(str(error).split())
            return self._say(NOT_STARTED, f"{self.options.target} did not start: {why}")
        known = isinstance(error, OtpyError) or (self.node is None and isinstance(error, OSError))
        if not known:
            self._show(error)
        why = self.causes.text or (one_line(text_of(error)) if known else shown_error(error))
        return self._say(NOT_STARTED, f"{self.options.target} did not start: {why}")

    def _stop(self, drain: float = 0.0) -> int:
        self.stopping = True
        self.health.leave("it stops")
        self.pipe.report("stops", drain + self.shutdown)
        if (node := self.node) is None:
            return 0
        done = threading.Event()
        threading.Thread(target=self._end_late, args=(done,), daemon=True).start()
        is_in_time = True
        # The tree or the node may end by itself, before the stop or during it.
        with suppress(OtpyError, ProcessExit), node.attached():
            is_in_time = self.stop_tree(node, partial(self._drain, node, drain))
        self.stop_node(node)
        done.set()
        return self._say_late(over=not is_in_time)

    def _drain(self, node: Node, seconds: float) -> None:
        """Answer requests for a while, and then prepare the program for the deadline."""
        if seconds and self.up:
            node.readiness.enter("draining", "signal")
            until = clocks.monotonic() + seconds
            self._note("draining for %g s", seconds)
            with suppress(queue.Empty):
                while (left := until - clocks.monotonic()) > 0:
                    event, _ = self.events.get(timeout=left)
                    if event == "ended":
                        break
        # A full garbage collection would delay the last saves.
        pause_full_collections()
        # Do not report the orphans separately, because the program's last log line names them.
        if self.orphan is not None:
            node.deadline.killed_with_tree.update(list(node.orphans))

    def call_off_start(self) -> PendingStart | None:
        """Kill the process that starts the tree. The tree is linked to it, and therefore stops."""
        starter = self.starter
        if self.up or starter is None or (info := process.info(starter, "links")) is None:
            return None
        monitors = {process.monitor(pid): pid for pid in info["links"]}
        process.exit(starter, KILL)
        left = self.time_left()
        grace = left - min(OTHERS_TIME, left / 2)
        return PendingStart(partial(await_ends, monitors), [grace], spares_begun_work=False)

    def stop_children(self, node: Node, seconds: float) -> bool:
        if self.app is None:
            return super().stop_children(node, max(LEAST_STEP_TIME, seconds))
        # Give the application no timeout, because it would then be killed without a report.
        work = threading.Thread(target=_stop_application, args=(node, self.app), daemon=True)
        work.start()
        work.join(self.time_left())
        return not work.is_alive()

    def kill_late(self, node: Node) -> None:
        self.pipe.report("stops", EXIT_TIME)
        self.late = self._still_running(node)
        self.are_late_killable = all(is_killable(node.procs.get(pid)) for pid in self.late)
        if self.app is not None:  # the node kills what is left of an application
            node.deadline.killed_with_tree.update(self.late)
        if self.top is None:
            return
        # Each process would report that it was killed.
        self.handler.addFilter(lambda record: not has_process_report(record))
        ended = process.monitor(self.top)
        top = node.procs.get(self.top)
        known_as = {self.top, None if top is None else top.name}
        for proc in list(node.procs.values()):
            if not known_as.isdisjoint((proc.pid, *proc.ancestors)):
                node.deadline.killed_with_tree.add(proc.pid)
                process.exit(proc.pid, KILL)
        await_ends({ended: self.top}, EXIT_TIME / 2)

    def name_orphans(self, node: Node, orphans: list[Pid]) -> None:
        unnamed = [pid for pid in orphans if pid not in node.deadline.killed_with_tree]
        procs = filter(None, map(node.orphans.get, unnamed))
        self.late = self.late | {proc.pid: shown_process(proc) for proc in procs}

    def _still_running(self, node: Node) -> dict[Pid, str]:
        """Describe the process that holds up the stop, or else all that run user code."""
        running = user_processes(node)
        held_up = None if self.top is None else awaited(node, self.top)
        if held_up is None:
            return running
        others = len(running.keys() - {held_up.pid})
        waited = f", for which {others} more waited" if others else ""
        dropped = dropped_text(count_messages(held_up))
        return {held_up.pid: shown_process(held_up) + waited + dropped}

    def _say_late(self, over: bool) -> int:
        """Name in the last line what was killed or not saved; return the exit code.

        ``over`` says whether the time for the stop is over.
        """
        self.pipe.report("stops", LOG_TIMEOUT)
        LOG_THREAD.settle(LOG_TIMEOUT)
        assert self.node is not None
        deadline = self.node.deadline
        late = [text for pid, text in self.late.items() if pid not in deadline.killed]
        texts = [one_line(text) for text in deadline.losses]
        if late or (over and not texts):
            target = self.options.target
            unnamed = f"the node of {target}" if self.up else f"{target}, which was still starting"
            what = ", ".join(late[:SHOWN_PROCESSES]) or unnamed
            verb = "killed" if self.are_late_killable else "gave up"
            texts.insert(0, f"{verb} after {self.shutdown:g} s: {what}")
        if not texts and (casts := deadline.lost_casts.text()):  # other losses may include them
            texts.append(casts)
        if self.orphan is not None:
            cause = f"stopped by --exit-on-orphan: {one_line(self.orphan)}"
            return self._say(ORPHANED, "; ".join([cause, *texts]))
        return self._say(LATE, "; ".join(texts)) if texts else 0

    def _end_late(self, done: threading.Event) -> None:
        while (left := self.until + EXIT_TIME - clocks.monotonic()) > 0:
            if done.wait(min(left, EXIT_TIME)):  # ``until`` is infinite during the drain
                return
        if not self.late and self.node is not None:
            self.late = self._still_running(self.node)
        self.exits_at_once = True
        self._say_late(over=True)


def run_command(words: list[str], pipe: Pipe) -> int:
    """Run the tree that the command line names; return the exit code."""
    options = for_node(parse(words, os.environ), pipe.node)
    return Program(options, pipe).run(options.target)


def _stop_application(node: Node, app: str) -> None:
    with suppress(OtpyError), node.attached():  # the application or its node may have stopped
        application.stop(app)
