"""An error's text names what exists and fits, so that following it leads to what was wanted."""

import asyncio
import copy
import importlib
import pickle
import re

import pytest

from otpy import (
    ClusterReady,
    Down,
    GenServer,
    GenStatem,
    Global,
    Node,
    NotDistributed,
    Ok,
    StartError,
    Supervisor,
    Via,
    WouldBlockLoop,
    gen_server,
    gen_statem,
    global_,
    process,
    registry,
    start_node,
    supervisor,
)
from otpy import node as nodes
from otpy.terms import errors
from otpy.terms.pid import Pid
from otpy.testing import capture_log


class Closing(GenServer):
    """Notes in a list that it was stopped in order."""

    def init(self, ended):
        process.flag(trap_exit=True)
        return Ok(ended)

    def terminate(self, reason, ended):
        ended.append(reason)

    @classmethod
    def start_link(cls, ended):
        return gen_server.start_link(cls, ended)


@pytest.fixture
def plain():
    """A node in no cluster; the test is one of its processes."""
    with Node("plain@127.0.0.1") as node, node.attached():
        yield node


@pytest.mark.parametrize(
    "hint", ['start_node("NAME@HOST")', "with node.attached():", 'asgi.lifespan(..., node="web")']
)
def test_a_name_of_the_cluster_on_a_plain_node_says_how_to_get_into_one(plain, hint):
    for use in (
        lambda: gen_server.call(Global("x"), 1),
        lambda: gen_server.start(Closing, [], name=Global("x")),
    ):
        with pytest.raises(Exception, match=re.escape(hint)) as refused:
            use()
        assert isinstance(refused.value, NotDistributed) or "NotDistributed" in str(refused.value)


@pytest.mark.parametrize(
    ("use", "hint"),
    [
        (lambda: start_node("x@127.0.0.1"), "await aio.start_node("),
        (lambda: nodes.start("x@127.0.0.1"), "await aio.node.start("),
        (lambda: nodes.stop(), "await aio.node.stop("),
    ],
)
def test_a_coroutine_that_starts_a_node_is_told_how(use, hint):
    async def body():
        with pytest.raises(WouldBlockLoop) as refused:
            use()
        assert hint in str(refused.value)

    asyncio.run(body())


def test_a_module_that_a_coroutine_imports_is_told_to_start_the_node_later(tmp_path, monkeypatch):
    """As an application that a web server imports on its event loop."""
    (tmp_path / "starts_too_early.py").write_text(
        "from otpy import start_node\nnode = start_node('x@127.0.0.1')"
    )
    monkeypatch.syspath_prepend(tmp_path)

    async def body():
        with pytest.raises(WouldBlockLoop, match="cannot await while it is imported"):
            importlib.import_module("starts_too_early")
        with pytest.raises(WouldBlockLoop) as refused:
            start_node("x@127.0.0.1")
        assert "import" not in str(refused.value)

    asyncio.run(body())


def test_leaving_a_node_stops_supervised_children_in_order():
    ended = []
    with Node("left@127.0.0.1") as node, node.attached():
        children = [supervisor.child_spec((Closing, ended), id=number) for number in range(2)]
        supervisor.start_link(children, strategy="one_for_one")
    assert ended == ["shutdown", "shutdown"]


def test_a_star_import_leaves_the_standard_sys_alone():
    names = {}
    exec("import sys\nfrom otpy import *", names)
    assert names["sys"].version_info


def test_a_crash_report_names_a_leader_by_its_name_in_the_cluster(plain):
    global_.start(plain)
    with capture_log() as log:
        leader, ref = gen_server.start_monitor(Closing, [], name=Global("boss"))
        gen_server.cast(leader, "unknown")
        process.receive(Down, where=lambda down: down.ref == ref)
    assert "GenServer Global(name='boss') terminating" in log
    assert repr(Via(registry, ("desks", 1))) == "Via(otpy.registry, ('desks', 1))"


class Broken(Closing):
    def init(self, arg):
        raise ValueError("the database is not there")


class Inner(Supervisor):
    def init(self, arg):
        return supervisor.init([(Broken, arg)], strategy="one_for_one")


def test_a_tree_that_does_not_start_tells_the_real_cause_first(node):
    process.flag(trap_exit=True)
    with pytest.raises(StartError) as failed:
        supervisor.start_link([(Inner, None)], strategy="one_for_one")
    cause = "the process did not start: (ValueError) the database is not there, in the start of "
    assert str(failed.value).startswith(cause + "child <class")
    assert failed.value.reason[1][0] == "failed_to_start_child"


class Forgetful(Closing):
    def init(self, arg):
        pass


class Turnstile(GenStatem, callback_mode="handle_event_function"):
    def init(self, arg):
        pass

    def handle_event(self, kind, content, state, data):
        pass

    @classmethod
    def start_link(cls, arg):
        return gen_statem.start_link(cls, arg)


class Empty(Supervisor):
    def init(self, arg):
        pass


@pytest.mark.parametrize(
    ("child", "says"),
    [
        ((Forgetful, None), "init returned None; expected Ok(state)"),
        ((Turnstile, None), "init returned None; expected Ok(state, data)"),
        ((Empty, None), "Empty.init returned None; expected supervisor.init(...)"),
        (
            (ClusterReady, {"min_nodes": 3, "timeout": 0.01}),
            "only 1 of 3 nodes were there in time: ready@127.0.0.1",
        ),
    ],
    ids=["GenServer", "GenStatem", "Supervisor", "ClusterReady"],
)
def test_a_tree_that_does_not_start_says_what_the_child_did_wrong(child, says, tmp_path):
    here = start_node("ready@127.0.0.1", directory=tmp_path, cookie="a cookie of this test only")
    with here, here.attached(), capture_log() as log:
        process.flag(trap_exit=True)
        with pytest.raises(StartError, match=re.escape(says)):
            supervisor.start_link([child], strategy="one_for_one")
        with pytest.raises(StartError, match=re.escape(says)):
            supervisor.start_link([(Outer, child)], strategy="one_for_one")
    assert f"failed to start\n** (exit) {says}" in log


class Outer(Supervisor):
    def init(self, arg):
        return supervisor.init([arg], strategy="one_for_one")


@pytest.mark.parametrize("how", [copy.copy, lambda error: pickle.loads(pickle.dumps(error))])
@pytest.mark.parametrize(
    "error",
    [
        StartError("boom"),
        errors.Ignored(),
        errors.AlreadyStarted(Pid(1, "a@127.0.0.1", 2, 3)),
        errors.AlreadyRegistered("key", Pid(1, "a@127.0.0.1", 2, 3)),
        errors.BadChildSpec("missing_id", "no id"),
        errors.NotSendable("message[0]", "a lock"),
        errors.ClusterNotReady(2, 1.0, ["a@127.0.0.1"], []),
        errors.CallTimeout("timeout", ("gen_server", "call", (1,))),
        errors.AddressInUse("port 1 is taken"),
    ],
    ids=lambda error: type(error).__name__,
)
def test_an_error_can_be_copied_and_sent_to_another_os_process(error, how):
    made = how(error)
    assert type(made) is type(error)
    assert str(made) == str(error)
    assert vars(made) == vars(error)
