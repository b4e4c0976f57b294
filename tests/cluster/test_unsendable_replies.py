"""A reply that cannot be sent or read fails its call with the cause, and the server lives on."""

import pytest

from otpy import (
    At,
    CallExit,
    GenServer,
    GenStage,
    GenStatem,
    NoReply,
    OtpyError,
    Reply,
    Stop,
    agent,
    aio,
    erpc,
    gen_server,
    gen_stage,
    gen_statem,
    node,
    pool,
    process,
    ra,
    register_type,
    start_node,
    task,
    task_supervisor,
)

A, B = "a@127.0.0.1", "b@127.0.0.1"
pytestmark = pytest.mark.parametrize("cause", ["not_sendable", "unreadable"])


class Unreadable:
    pass


register_type(Unreadable, lambda _: 0, lambda number: 1 / number)


def value_for(cause):
    return {"not_sendable": object(), "unreadable": Unreadable()}.get(cause, cause)


class Server(GenServer):
    def handle_call(self, request, from_, state):
        how, value = request[0], value_for(request[1])
        match how:
            case "reply":
                return Reply(value)
            case "with a timeout":
                return Reply(value, timeout=500.0)
            case "stop":
                return Stop("normal", reply=value)
            case "by hand":
                gen_server.reply(from_, value)
            case "by another":
                process.spawn_link(gen_server.reply, from_, value)
        return NoReply()


class GreenServer(Server, green=True):
    pass


class AsyncServer(Server):
    async def handle_call(self, request, from_, state):
        return super().handle_call(request, from_, state)


class Machine(GenStatem, callback_mode="handle_event_function"):
    def init(self, arg):
        return gen_statem.Ok("open", None)

    def handle_event(self, event_type, content, state, data):
        reply = gen_statem.Reply(event_type.from_, value_for(content[1]))
        if content[0] == "stop":
            return gen_statem.StopAndReply("normal", reply)
        return gen_statem.NextState("closed", None, reply)


class Stage(GenStage):
    def init(self, arg):
        return gen_stage.Producer(None)

    def handle_call(self, request, from_, state):
        return Reply(value_for(request[1]))


@pytest.fixture
def start(tmp_path):
    """Attach the test to one node, and return a function that calls another on a second node."""
    options = {"cookie": "cookie of the tests", "directory": tmp_path}
    with start_node(A, **options) as a, start_node(B, **options), a.attached():
        assert node.connect(B)
        yield lambda function, *args: erpc.call(B, unlinked, function, args, timeout=30)


def unlinked(function, args):
    pid = function(*args)
    process.unlink(pid)
    return pid


def start_pool():
    return pool.start_link(Server, None, size=1)


def fails(cause, function, *args):
    with pytest.raises(CallExit) as failed:
        function(*args, timeout=30)
    assert failed.value.reason[0] == cause


@pytest.mark.parametrize("kind", [Server, GreenServer, AsyncServer, Machine])
def test_a_server_lives_on_unless_it_wanted_to_stop(start, kind, cause):
    server = start((gen_statem if kind is Machine else gen_server).start, kind, None)
    watch = process.monitor(server)
    for how in ("reply", "with a timeout", "by hand", "by another", "stop"):
        fails(cause, gen_server.call, server, (how, cause))
    down = process.receive(timeout=30)
    assert (down.ref, down.reason) == (watch, "normal")


@pytest.mark.parametrize("how", [(gen_stage.start, Stage, None), (start_pool,)])
def test_a_stage_and_a_pool_live_on(start, how, cause):
    server = start(*how)
    fails(cause, gen_server.call, server, ("reply", cause))
    assert gen_server.call(server, ("reply", KeyError(1)), 30).args == (1,)


def test_an_agent_lives_on(start, cause):
    server = start(agent.start, str, cause)
    fails(cause, agent.get, server, value_for)
    assert agent.get(server, str, timeout=30) == cause


def test_a_request_that_is_collected_later_has_the_cause(start, cause):
    asked = gen_server.send_request(start(gen_server.start, Server, None), ("reply", cause))
    assert cause in str(gen_server.wait_response(asked, 30))


def test_a_coroutine_gets_the_cause(start, cause):
    async def call(server):
        with pytest.raises(CallExit) as failed:
            await aio.gen_server.call(server, ("reply", cause), 30)
        return failed.value.reason[0]

    assert task.await_(task.async_(call, start(gen_server.start, Server, None)), 60) == cause


def test_the_owner_of_a_linked_task_lives_on(start, cause):
    tasks = start(task_supervisor.start_link)
    fails(cause, task.await_, task_supervisor.async_(tasks, value_for, cause))
    assert task.await_(task_supervisor.async_(tasks, value_for, 1), 30) == 1


def test_a_remote_function_fails_with_the_cause(start, cause):
    with pytest.raises(OtpyError) as failed:
        erpc.call(B, value_for, cause, timeout=30)
    assert cause in str(failed.value.reason)


def start_named():
    return gen_server.start(Server, None, name="server")


def test_multi_call_lists_the_node_as_one_without_a_reply(start, cause):
    start(start_named)
    assert gen_server.multi_call("server", ("reply", cause), [B], None) == ([], [B])
    assert gen_server.multi_call("server", ("reply", 1), [B], 30) == ([(B, 1)], [])


class Latest(ra.Machine):
    def init(self, config):
        return None

    def apply(self, meta, command, state):
        return command[0], value_for(command[1])


def run_raft(folder, starter):
    ra.start_link(folder, clusters=[ra.ClusterSpec("latest", Latest, [B])])
    process.send(starter, ra.process_command("latest", (0, 0), timeout=30))
    process.receive()


def test_a_raft_member_lives_on(start, cause, tmp_path):
    start(process.spawn, run_raft, tmp_path / "raft", process.self_pid())
    process.receive(timeout=60)
    member, why = At("latest", B), "register_type|ZeroDivisionError"
    with pytest.raises(ra.MaybeDone if cause == "unreadable" else ra.CommandFailed, match=why):
        ra.process_command(member, (cause, cause), timeout=30)
    assert ra.process_command(member, (cause, KeyError(1)), timeout=30).reply.args == (1,)
    with pytest.raises(OtpyError, match=why):
        ra.consistent_query(member, value_for, timeout=30)
    assert ra.consistent_query(member, str, timeout=30).value == cause
