"""Each fast path does what the plain signals do, and only the core touches a mailbox."""

import ast
import re
import signal
from contextlib import contextmanager
from functools import cache
from pathlib import Path
from types import SimpleNamespace

import pytest

import otpy
from otpy import (
    CallExit,
    Down,
    GenServer,
    Node,
    NoReply,
    Pid,
    Reply,
    Stop,
    aio,
    gen_server,
    node,
    process,
    self_pid,
    sys,
    task,
    tracing,
)
from otpy._behaviours import _server_loop
from otpy._distribution.routing import Routing
from otpy._runtime import delivery, tasks
from otpy._runtime._current import current
from otpy._runtime._replies import REPLY_TIMED_OUT, await_reply, give_up
from otpy._runtime.process_state import Interrupted
from otpy._runtime.tasks import awaited_result, run_sync
from otpy._simulation.cluster import ClusterSimulation
from otpy.terms.signals import CallSignal, CastSignal, Message, ReplySignal
from tests.helpers.nodes import COOKIE
from tests.helpers.nodes import cluster as cluster
from tests.tracing import traced


class Thread(GenServer):
    def handle_call(self, request, from_, got):
        match request:
            case "got":
                return Reply(list(got))
            case "caller":
                return Reply((from_.pid, from_.server))
            case "defer":
                self.deferred = from_
                return NoReply()
            case "answer both":
                gen_server.reply(self.deferred, "too late")
                gen_server.reply(from_, "in time")
                return NoReply()
            case _:
                return Stop(("shutdown", "asked"))

    def handle_cast(self, request, got):
        got.append(("cast", request))

    def handle_info(self, message, got):
        got.append(("message", message))


class Green(Thread, green=True):
    pass


class Async(Thread):
    async def handle_call(self, *args):
        return Thread.handle_call(self, *args)


def plain_call(pid, request, timeout):
    me = current()
    with Interrupted(me):
        tag = me.ask(pid, "call", request)
        ok, value = await_reply(me, timeout, lambda: give_up(me, pid, tag))
    if not ok:
        raise CallExit("timeout" if value is REPLY_TIMED_OUT else value)
    return value


def plain_state(pid, timeout):
    me = current()
    with Interrupted(me):
        tag = me.call_tag = next(me.node.numbers)
        asked = CallSignal(me.pid, pid, me.pid.request(tag), "get_state", None)
        me.node.delivery.send_signal(me, asked)
        return await_reply(me, timeout, int)


def fast_state(pid, timeout):
    me = current()
    with Interrupted(me):
        me.ask(pid, "get_state", None)
        return await_reply(me, timeout, int)


def plainly(kind):
    return lambda pid, body: current().node.delivery.send_signal(
        current(), kind(self_pid(), pid, body)
    )


def plain_answer(me, from_, ok, value):
    me.node.delivery.send_signal(me, ReplySignal(from_.pid, from_.ref, ok, value))


def fast_call(*args):
    return awaited_result(aio.call(*args)) if current().is_task else gen_server.call(*args)


FAST = SimpleNamespace(send=process.send, cast=gen_server.cast, call=fast_call, state=fast_state)
PLAIN = SimpleNamespace(
    send=plainly(Message), cast=plainly(CastSignal), call=plain_call, state=plain_state
)


def play(way, server, before_each):
    """Send a server everything once; return what the sender sees, without the pids."""
    me, seen = self_pid(), []
    ref = process.monitor(server)

    def named(value):
        if isinstance(value, (list, tuple)):
            return [named(one) for one in value]
        return {me: "me", server: "server"}[value] if isinstance(value, Pid) else value

    def call(request, timeout=30):
        try:
            return named(way.call(server, request, timeout))
        except CallExit as failed:
            return ["failed", named(failed.reason)]

    for body in (1, "text", b"bytes", None, ("tuple", me)):
        for send in (way.send, way.cast, way.cast):
            seen.append(before_each(lambda send=send, body=body: send(server, body) and None))
    seen += [before_each(lambda: call("got")), named(way.state(server, 30)), call("caller")]
    seen += [call("defer", 0.001), call("answer both"), call("stop")]
    seen.append(named(process.receive(Down, where=lambda down: down.ref == ref).reason))
    way.send(server, "lost")
    way.cast(server, "lost")
    assert way.state(server, 30) == (False, "noproc")
    return [*seen, call("got"), process.info(me, "messages")]


def directly(step):
    return step()


def beside_a_busy_peer(step):
    """Do a step while all peers are busy until somebody waits; return also whether it did."""
    here, waited = current().node, []
    routing = here.router.routing

    def when_free(who, callback):
        waited.append(who)
        routing.free(who)
        callback()

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(here.router, "when_free", when_free)
        for peer in here.peers:
            routing.busy(peer)
        result = step()
        for peer in here.peers:
            routing.free(peer)
    return result, len(waited)


def in_a_signal_handler(step):
    """Do a step in a handler that interrupts the main thread, while a call of its own is open."""
    me, results = current(), []
    if not getattr(me, "lent", False):
        return step()  # only the main thread runs handlers
    asked = gen_server.start(Green, ["outer"])
    before = signal.signal(signal.SIGUSR1, lambda *_: results.append(step()))
    me.ask(asked, "call", "got")
    signal.raise_signal(signal.SIGUSR1)
    signal.signal(signal.SIGUSR1, before)
    return results, await_reply(me, 30, int)


def start(cls, mode):
    pid = gen_server.start(cls, [], **({"max_queue": 100} if mode == "limit" else {}))
    if mode == "debug":
        sys.statistics(pid, True)
    return pid


def as_kind(kind, fn):
    async def in_a_task():
        return await run_sync(fn)

    if kind == "thread":
        return fn()
    return task.await_(task.async_(in_a_task if kind == "async" else fn, green=True), 60)


@contextmanager
def runners(mode, cluster):
    """Yield functions that run a function on the sender's node, and on another."""
    if mode == "simulation":
        simulation = ClusterSimulation(1, ("a@sim", "b@sim"))
        yield simulation.run, lambda *job: simulation.run(*job, node="b@sim")
    elif mode == "renamed node":
        other = cluster.start("b").nodes["b"]
        with Node() as late:
            late.run(lambda: node.start("a@127.0.0.1", cookie=COOKIE, directory=cluster.directory))
            assert late.renamed
            yield late.run, other.run
    else:
        nodes = cluster.start("ab").nodes
        if mode == "tracing":
            traced.begin()
        try:
            yield nodes["a"].run, nodes["b"].run
        finally:
            tracing.stop()


MODES = {
    **dict.fromkeys(("usual", "simulation", "renamed node", "limit", "debug"), directly),
    "tracing": traced.TRACER.start_as_current_span("step")(directly),
    "busy peer": beside_a_busy_peer,
    "signal handler": in_a_signal_handler,
}


@pytest.mark.parametrize("mode", MODES)
def test_the_fast_paths_do_what_the_plain_signals_do(cluster, mode):
    def transcripts(way):
        found = {}
        for sender in ("thread", "green", "async"):
            for cls in (Thread, Green, Async):
                for place, on_node in (("here", here), ("there", there)):
                    server = on_node(start, cls, mode)
                    job = lambda server=server: play(way, server, MODES[mode])  # noqa: E731
                    found[sender, cls.__name__, place] = here(as_kind, sender, job)
        return found

    with runners(mode, cluster) as (here, there):
        fast = transcripts(FAST)
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(Routing, "_sent_first", lambda *_: False)
            patch.setattr(tasks, "_resume", tasks.finish_future)
            patch.setattr(_server_loop, "answer", plain_answer)
            patch.setattr(delivery, "answer", plain_answer)
            assert transcripts(PLAIN) == fast
    for transcript in fast.values():
        assert transcript[-7:] == [
            ["me", "server"],
            ["failed", "timeout"],
            "in time",
            ["failed", ["shutdown", "asked"]],
            ["shutdown", "asked"],
            ["failed", "noproc"],
            {"messages": []},
        ]


PACKAGE = Path(otpy.__file__).parent
# The runtime with its simulated twin, the mesh, and ``call`` and ``cast`` with what they share.
MAY_TOUCH = (
    *("_runtime/", "process.py", "_simulation/", "_distribution/"),
    *("gen_server.py", "aio/_functions.py", "_behaviours/"),
)
SUSPECT = re.compile(r"\.(mailbox(?! import)|call_tag|call_to|ready|inbound)\b")
ADDING = ("append", "appendleft", "extend", "extendleft", "insert")


@cache
def trees():
    found = []
    for path in PACKAGE.rglob("*.py"):
        text = path.read_text()
        if SUSPECT.search(text):
            found.append((path.relative_to(PACKAGE).as_posix(), ast.parse(text)))
    return found


def touched(tree):
    """Return the fields of a process record or a scheduler that some code uses."""
    return {
        one.attr
        for one in ast.walk(tree)
        if isinstance(one, ast.Attribute)
        and (
            one.attr in ("mailbox", "call_tag", "call_to")
            or (
                one.attr in ("ready", "inbound")
                and ast.unparse(one.value).endswith(("sched", ".user", ".kernel", ".cluster"))
            )
        )
    }


def adders(tree):
    """Return the functions that add to a mailbox."""
    return {
        function.name
        for function in ast.walk(tree)
        if isinstance(function, (ast.FunctionDef, ast.AsyncFunctionDef))
        for one in ast.walk(function)
        if isinstance(one, ast.Attribute)
        and one.attr in ADDING
        and "mailbox" in ast.unparse(one.value)
    }


def test_no_subject_touches_a_mailbox_a_call_tag_or_the_queue_of_a_scheduler():
    found = {name: touched(tree) for name, tree in trees() if not name.startswith(MAY_TOUCH)}
    assert {name: fields for name, fields in found.items() if fields} == {}
    planted = ast.parse("if not p.mailbox and p.call_tag: node.user.ready.append(p); link.ready")
    assert touched(planted) == {"mailbox", "call_tag", "ready"}


BEGINS_CALL = re.compile(
    r"\b(?:me|proc|current\(\))\.ask\(|\.expect_reply\(|(?<!def )\b(?:start_offload|begin_start)\("
    r"|\.call_tag\b[\w., ]* = (?!0|me\.offload_tag = 0)"
)


def test_only_these_modules_begin_a_call():
    """Any other uses ``exchange`` or ``offload``, which are safe in a signal handler."""
    found = {
        path.relative_to(PACKAGE).as_posix()
        for path in PACKAGE.rglob("*.py")
        if BEGINS_CALL.search(path.read_text("utf-8"))
    }
    assert found == {
        "_runtime/process_state.py",
        # These suspend a pending call.
        "_behaviours/_start.py",
        "gen_server.py",
        "_runtime/_replies.py",
        "_runtime/offload.py",
        "_simulation/sandbox_threads.py",
        # This is not used while a call is pending.
        "ra/_batcher.py",
        # No signal handler runs these as a process that has a pending call.
        "aio/_functions.py",
        "pool/_server.py",
        "_runtime/actor_refs/_sending.py",
    }


def test_only_the_process_record_adds_to_a_mailbox():
    assert {name: found for name, tree in trees() if (found := adders(tree))} == {
        "_runtime/process_state.py": {"append", "extend", "put_first", "put_back", "_fail_calls"},
        # This puts back what it has just taken.
        "_runtime/mailbox.py": {"take_all"},
    }
