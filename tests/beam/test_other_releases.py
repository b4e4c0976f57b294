"""Calls, links, functions, groups, names and TLS with other releases of Erlang.

``OTPY_ERL`` names their programs ``erl``, with a colon between two of them. The test that takes
longest runs with the first one only.
"""

import itertools
import os
from contextlib import ExitStack
from pathlib import Path

import pytest

from otpy import (
    At,
    CallExit,
    Down,
    Exit,
    GenServer,
    NodeUp,
    NoReply,
    NotSendable,
    Ok,
    RemoteError,
    Reply,
    Stop,
    erpc,
    gen_server,
    process,
    sys,
)
from otpy import node as nodes_
from otpy.beam import Atom, charlist, global_, pg
from otpy.beam._machines.etf import MAX_BITS, MapPairs, NativeRecord
from otpy.testing import eventually
from tests.beam.certificates import Authority, erlang_options
from tests.beam.nodes import COOKIE, STEP_TIMEOUT, python
from tests.helpers import needs, programs
from tests.helpers.programs import own_home
from tests.helpers.waiting import until

# Without the variable, each test has one case, which reports that its program is missing.
PROGRAMS = os.environ.get("OTPY_ERL", "").split(os.pathsep)
REMOTE = Path(__file__).with_name("remote.erl")
USERS = Atom("users")
pytestmark = pytest.mark.full_run


def running_node(program, name, epmd, home, *options):
    """Run a node of a release, with ``pg``, during a block."""
    needs.server(None if Path(program).is_file() else f"OTPY_ERL names no program: {program!r}")
    root = str(Path(program).resolve().parents[1])  # a package may have been moved
    env = own_home(home, ERL_EPMD_PORT=epmd.port, ERL_ROOTDIR=root)
    kernel = ["-kernel", "inet_dist_use_interface", "{127,0,0,1}", "start_pg", "true"]
    command = [program, "-name", name, "-setcookie", COOKIE, *kernel, *options, "-noinput"]
    return programs.running(command, env=env, log=home / f"{name}.log")


@pytest.fixture(scope="module", params=PROGRAMS)
def erlang(request, epmd, tmp_path_factory):
    """The name of a node that runs one of the releases, with the module ``remote``."""
    name = "release@127.0.0.1"
    load = (
        f'{{ok, Module, Code}} = compile:file("{REMOTE}", [binary]),'
        "{module, _} = code:load_binary(Module, [], Code)."
    )
    with running_node(request.param, name, epmd, tmp_path_factory.mktemp("erlang"), "-eval", load):
        yield name


@pytest.fixture(params=PROGRAMS[:1])
def three(request, epmd, tmp_path):
    """The names of three nodes of the first release, which form one cluster."""
    names = [f"{name}@127.0.0.1" for name in "cde"]
    with ExitStack() as stack:
        for name in names:
            stack.enter_context(running_node(request.param, name, epmd, tmp_path))
        yield names


@pytest.fixture
def two(epmd, tmp_path):
    """The names of nodes of the first two releases, which may be unable to connect."""
    needs.server(None if len(PROGRAMS) > 1 else "OTPY_ERL names fewer than two programs")
    one, other = "one@127.0.0.1", "other@127.0.0.1"
    with (
        running_node(PROGRAMS[0], one, epmd, tmp_path),
        running_node(PROGRAMS[1], other, epmd, tmp_path),
    ):
        yield [one, other]


def answers(name):
    try:
        return erpc.call(name, ":erlang.node", timeout=5) == name
    except RemoteError:
        return False


class Server(GenServer, green=True):
    """Counts, and ends as it is told."""

    def init(self, arg):
        return Ok(arg)

    def handle_call(self, request, from_, state):
        match request:
            case "next":
                return Reply(state, state + 1)
            case ("stop", reason):
                return Stop(reason, state)
            case ("echo", value):
                return Reply(value, state)

    def handle_cast(self, request, state):
        return NoReply(state + 1)

    def handle_info(self, message, state):
        return NoReply(state + 1)


class Partner:
    """A process of Erlang that does what it is asked for, and reports what it gets."""

    def __init__(self, name):
        self.pid = erpc.call(name, ":remote.partner", process.self_pid())

    def do(self, function, *args):
        """Call a function of the module ``erlang`` there."""
        process.send(self.pid, (Atom("do"), Atom(function), [*args]))
        return self.heard("did")

    def call(self, module, function, *args):
        process.send(self.pid, (Atom("do"), Atom(module), Atom(function), [*args]))
        return self.heard("did")

    def end(self, reason):
        process.send(self.pid, (Atom("do"), Atom("exit"), [reason]))

    def heard(self, word="got"):
        """Return the next report; it must be of this kind."""
        kind, what = process.receive(tuple, timeout=STEP_TIMEOUT)
        assert kind == word
        return what


@pytest.fixture
def remote(node, erlang):
    """The name of the same node, which now has a new server ``counter``."""
    until(lambda: answers(erlang))
    until(lambda: erpc.call(erlang, ":code.is_loaded", Atom("remote")))
    erpc.call(erlang, ":remote.start")
    return erlang


def test_bgs_01_to_06_calls_and_sys_work_in_both_directions(node, remote):
    partner = Partner(remote)
    server = gen_server.start(Server, 0, name="counter")
    there, here = At("counter", remote), (Atom("counter"), Atom(node.name))
    by_pid = erpc.call(remote, ":erlang.whereis", Atom("counter"))
    assert [gen_server.call(dest, Atom("next")) for dest in (there, by_pid)] == [0, 1]
    gen_server.cast(there, Atom("more"))
    assert sys.get_state(there) == 3
    for dest in (here, server):
        partner.call("gen_server", "cast", dest, Atom("more"))
        partner.do("send", dest, "hello")
    assert partner.call("gen_server", "call", here, Atom("next")) == 4
    assert partner.call("gen_server", "call", server, Atom("next")) == 5
    assert partner.call("sys", "get_state", here) == 6
    text = "x" * 3_000_000  # travels in fragments
    assert gen_server.call(there, (Atom("echo"), text), STEP_TIMEOUT) == text
    assert partner.call("gen_server", "call", here, (Atom("echo"), text)) == text
    command = Atom("os"), Atom("cmd"), [[]]
    assert partner.call("rpc", "call", Atom(node.name), *command)[0] == "badrpc"
    for dest in (here, gen_server.start(Server, 0)):
        for request, reason in ((Atom("stop"), Atom("boom")), "boom"), (Atom("next"), "noproc"):
            assert partner.call("gen_server", "call", dest, request)[1][0] == reason
    with pytest.raises(TimeoutError):
        gen_server.call(there, Atom("slow"), timeout=0.05)
    gen_server.call(there, Atom("slow"))  # its answer comes after that of the first call
    assert process.info(process.self_pid(), "messages") == {"messages": []}
    with pytest.raises(CallExit) as error:
        gen_server.call(there, (Atom("stop"), Atom("boom")))
    assert error.value.reason == "boom"


@pytest.mark.parametrize("before", [0, 3 << 28])
def test_dist_10_and_11_links_and_monitors_work_in_both_directions(node, remote, before):
    """Also after so many processes that their numbers are too large for a pid of OTP 23."""
    node.pid_numbers = itertools.count(before + 1000)
    process.spawn(links_and_monitors, node, remote, monitor=True)
    assert process.receive(Down, timeout=STEP_TIMEOUT).reason == "normal"


def links_and_monitors(node, remote):
    partner = Partner(remote)
    process.flag(trap_exit=True)
    server = gen_server.start(Server, 0)
    ref = partner.do("monitor", Atom("process"), server)
    partner.do("link", server)
    process.exit(server, Atom("boom"))
    assert {partner.heard() for _ in range(2)} == {
        ("DOWN", ref, "process", server, "boom"),
        ("EXIT", server, "boom"),
    }
    partner.do("link", server)
    assert partner.heard() == ("EXIT", server, "noproc")
    ref = partner.do("monitor", Atom("process"), (Atom("nobody"), Atom(node.name)))
    assert partner.heard() == ("DOWN", ref, "process", ("nobody", node.name), "noproc")

    here, other = process.self_pid(), Partner(remote)
    partner.do("exit", here, (Atom("shutdown"), "enough"))
    assert process.receive(Exit, timeout=STEP_TIMEOUT) == Exit(partner.pid, ("shutdown", "enough"))
    other.do("link", here)
    process.link(partner.pid)
    ref, forgotten = process.monitor(partner.pid), process.monitor(partner.pid)
    process.demonitor(forgotten)
    partner.end(Atom("boom"))
    assert process.receive(Down, timeout=STEP_TIMEOUT) == Down(ref, partner.pid, "boom")
    assert process.receive(Exit, timeout=STEP_TIMEOUT) == Exit(partner.pid, "boom")
    process.exit(other.pid, "kill")
    assert process.receive(Exit, timeout=STEP_TIMEOUT) == Exit(other.pid, "killed")
    assert process.info(here, "messages") == {"messages": []}


def test_dist_11_an_unlink_loses_and_doubles_no_exit_signal(node, remote):
    process.flag(trap_exit=True)
    here, rounds = process.self_pid(), 30
    for turn in range(rounds):
        partner = Partner(remote)
        process.link(partner.pid)
        process.unlink(partner.pid)
        if turn % 3:
            process.link(partner.pid)
            if turn % 3 == 2:
                assert partner.do("unlink", here) is True
        ref = process.monitor(partner.pid)
        partner.end(turn)
        assert process.receive(Down, timeout=STEP_TIMEOUT) == Down(ref, partner.pid, turn)
        expected = [Exit(partner.pid, turn)] if turn % 3 == 1 else []
        eventually(
            lambda expected=expected: process.info(here, "messages") == {"messages": expected},
            STEP_TIMEOUT,
        )
        if expected:
            process.receive(Exit)


def test_bmap_08_pids_and_references_are_the_same_on_nodes_of_two_releases(node, remote, elixir):
    """Elixir runs on another release, of which some connect with this one."""
    known = process.self_pid(), process.make_ref()
    assert gen_server.call(At("counter", elixir.name), (Atom("echo"), known)) == known
    partner, there = Partner(remote), (Atom("counter"), Atom(elixir.name))
    if partner.call("net_kernel", "connect_node", there[1]):
        assert partner.call("gen_server", "call", there, (Atom("echo"), known)) == known


def test_bgs_10_and_11_functions_work_with_this_release(epmd, erlang):
    functions = {":shop.add": lambda one, two: one + two}
    with python(epmd, beam={"functions": functions}) as node, node.attached():
        until(lambda: answers(erlang))
        here = Atom(node.name)
        call = erlang, ":erpc.call", here, Atom("shop")
        assert erpc.call(*call, Atom("add"), [1, 2]) == 3
        with pytest.raises(RemoteError, match="notsup"):
            erpc.call(*call, Atom("other"), [])


def test_etf_04_and_07_the_longest_integer_works_with_this_release(node, erlang):
    until(lambda: answers(erlang))
    assert erpc.call(erlang, ":erlang.abs", 1 - (1 << MAX_BITS)) == (1 << MAX_BITS) - 1


def test_bpg_01_and_02_groups_work_with_this_release(node, erlang):
    until(lambda: answers(erlang))
    pg.start_link()
    pg.join(USERS, process.self_pid())
    until(lambda: erpc.call(erlang, ":pg.get_members", USERS) == [process.self_pid()])
    theirs = erpc.call(erlang, ":erlang.whereis", Atom("user"))
    erpc.call(erlang, ":pg.join", USERS, theirs)
    eventually(lambda: theirs in pg.get_members(USERS), STEP_TIMEOUT)
    erpc.call(erlang, ":pg.leave", USERS, theirs)
    eventually(lambda: pg.get_members(USERS) == [process.self_pid()], STEP_TIMEOUT)
    pg.leave(USERS, process.self_pid())
    until(lambda: erpc.call(erlang, ":pg.get_members", USERS) == [])


def test_bpg_02_and_bglob_02_releases_that_do_not_connect_share_groups_and_names(node, two):
    for name in two:
        until(lambda name=name: answers(name))
    pg.start_link()
    me, shop = process.self_pid(), Atom("shop")
    pg.join(USERS, me)
    assert global_.register_name(shop, gen_server.start(Server, 0))
    for count, name in enumerate(two):
        until(lambda name=name: me in erpc.call(name, ":pg.get_members", USERS))
        assert run(name, "gen_server:call({global, shop}, next).") == count


# Ends the connection with Python, and tries to get the name while the other nodes still keep it.
BREAK = """
Rival = spawn(fun() -> receive stop -> ok end end),
erlang:disconnect_node('py@127.0.0.1'),
Try = fun Try(0) -> no;
          Try(N) -> case global:register_name(shop, Rival) of
                        yes -> Rival;
                        no -> timer:sleep(1), Try(N - 1)
                    end
      end,
Try(20)."""


def run(name, code):
    """Return what a piece of Erlang gives on a node."""
    _, tokens, _ = erpc.call(name, ":erl_scan.string", charlist(code))
    _, forms = erpc.call(name, ":erl_parse.parse_exprs", tokens)
    return erpc.call(name, ":erl_eval.exprs", forms, [])[1]


def test_bglob_05_one_holder_remains_with_this_release(epmd, three):
    shop = Atom("shop")
    with python(epmd, "watcher") as watcher, python(epmd) as node:

        def holders():
            return {erpc.call(name, ":global.whereis_name", shop) for name in three}

        with watcher.attached():
            for name in three:
                until(lambda name=name: answers(name))
            for name in three[1:]:
                assert erpc.call(three[0], ":net_kernel.connect_node", Atom(name)) is True
            for name in three:
                until(lambda name=name: len(erpc.call(name, ":erlang.nodes")) == 2)
                erpc.call(name, ":global.sync")
        won = 0
        for turn in range(10):
            with node.attached():
                assert nodes_.connect(three[0])
                holder, ended = process.spawn(process.receive, green=True, monitor=True)
                assert global_.register_name(shop, holder)
                with watcher.attached():
                    last = three[2 - turn % 2]
                    rival = run(last, BREAK)
                    won += rival != "no"
                if rival != "no":
                    assert process.receive(Down, timeout=60) == Down(ended, holder, "killed")
                    with watcher.attached():
                        eventually(lambda rival=rival: holders() == {rival}, STEP_TIMEOUT)
                        process.exit(rival, "kill")
                else:
                    eventually(
                        lambda holder=holder: global_.whereis_name(shop) == holder, STEP_TIMEOUT
                    )
                    process.exit(holder, "kill")
                    process.receive(Down, timeout=60)
            with watcher.attached():
                eventually(lambda: holders() == {"undefined"}, STEP_TIMEOUT)
        assert won


PINGS = """
Ping = fun Again() ->
    case net_adm:ping('py@127.0.0.1') of
        pong -> ok;
        pang -> timer:sleep(100), Again()
    end
end,
spawn(Ping).
"""


@pytest.mark.parametrize("program", PROGRAMS)
def test_bsec_02_and_dist_14_tls_works_with_this_release(program, epmd, tmp_path):
    name = "secret@127.0.0.1"
    authority = Authority(tmp_path)
    options = [*erlang_options(authority.certificate("secret"), tmp_path), "-eval", PINGS]
    with (
        python(epmd, beam={"tls": authority.certificate("py")}) as node,
        node.attached(),
    ):
        nodes_.monitor_nodes(True, node_type="hidden")
        with running_node(program, name, epmd, tmp_path, *options):
            assert process.receive(NodeUp, timeout=STEP_TIMEOUT).node == name  # it has dialed
            nodes_.disconnect(name)
            text = "x" * 1_000_000
            assert erpc.call(name, ":erlang.byte_size", text, timeout=STEP_TIMEOUT) == len(text)


def release_of(name):
    return int(bytes(erpc.call(name, ":erlang.system_info", Atom("otp_release"))))


def evaluated(name, source):
    """Return the value of an expression of Erlang."""
    _, tokens, _ = erpc.call(name, ":erl_scan.string", charlist(source))
    _, expressions = erpc.call(name, ":erl_parse.parse_exprs", tokens)
    return erpc.call(name, ":erl_eval.exprs", expressions, [])[1]


def test_a_native_record_travels_both_ways_and_never_to_an_older_node(node, remote):
    point = NativeRecord(Atom("m"), Atom("point"), (Atom("x"),), ([1],), False)
    if release_of(remote) < 29:
        with pytest.raises(NotSendable, match="OTP 29"):
            gen_server.call(At("counter", remote), (Atom("echo"), point))
        return
    made = "records:create(m, point, [{x, [1]}], #{is_exported => false})"
    assert evaluated(remote, f"{made}.") == point
    assert erpc.call(remote, ":records.get", Atom("x"), point) == [1]
    assert erpc.call(remote, ":maps.values", evaluated(remote, f"#{{{made} => 7}}.")) == [7]
    partner = Partner(remote)
    process.monitor(partner.pid)
    partner.end(point)
    assert process.receive(Down, timeout=STEP_TIMEOUT).reason == point


def test_a_map_with_both_zeros_goes_back_to_a_node_that_tells_them_apart(node, remote):
    zeros = MapPairs(((0.0, 1), (-0.0, 2)))
    if release_of(remote) < 27:
        with pytest.raises(NotSendable, match="this key twice"):
            gen_server.call(At("counter", remote), (Atom("echo"), zeros))
    else:
        assert erpc.call(remote, ":maps.size", zeros) == 2


@pytest.mark.parametrize(
    "reason",
    ["lists:foldl(fun(_, In) -> {In} end, 1, lists:seq(1, 300))", "binary:copy(<<1>>, 2000000)"],
    ids=["deep", "large"],
)
def test_an_exit_whose_reason_cannot_be_read_arrives_and_ends_no_connection(epmd, remote, reason):
    with python(epmd, "small", beam={"max_message": 1 << 20}) as small, small.attached():
        process.flag(trap_exit=True)
        pid = evaluated(remote, f"spawn(fun() -> receive _ -> exit({reason}) end end).")
        process.link(pid)
        process.monitor(pid)
        process.send(pid, "end")
        for kind in (Exit, Down):
            assert process.receive(kind, timeout=STEP_TIMEOUT).reason[0] == "unreadable"


@pytest.mark.parametrize("program", PROGRAMS)
def test_a_node_without_a_name_gets_one_when_it_dials(node, epmd, tmp_path, program):
    process.register(process.self_pid(), "here")
    greets = f"true = net_kernel:connect_node('{node.name}'), {{here, '{node.name}'}} ! node()."
    with running_node(program, "undefined@127.0.0.1", epmd, tmp_path, "-eval", greets):
        name = process.receive(str, timeout=STEP_TIMEOUT)
        assert erpc.call(str(name), ":erlang.node") == name
