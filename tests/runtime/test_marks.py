"""Each place where otpy calls code of users lets an exit come up, wherever its functions stand.

Rules about stacks know otpy's functions by marks. A function that loses its mark, or a new one
without it, makes the code that it calls impossible to interrupt, which these tests see.
"""

import sys
from collections.abc import Callable
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

import pytest

import otpy
from otpy import (
    Down,
    GenServer,
    GenStatem,
    Node,
    NoReply,
    Ok,
    Reply,
    agent,
    application,
    cron,
    erpc,
    gen_server,
    gen_statem,
    process,
    rpc,
    self_pid,
    task,
    task_supervisor,
)
from otpy import sys as otpy_sys
from otpy.beam import _functions as beam_functions
from otpy.gen_statem._loop import StatemLoop
from otpy.runtime import marks
from otpy.runtime.interrupt import may_end, outwards
from otpy.testing import Simulation

SEEN: set[int] = set()  # the ids of all code that stood on a stack below


def ends(*_: Any) -> bool:
    """Look whether an exit may come up here."""
    stack = list(outwards(sys._getframe()))
    SEEN.update(id(frame.f_code) for frame in stack)
    return may_end(stack)


class Server(GenServer[Any], green=True):
    """Tells of each callback whether an exit may come up in it."""

    def init(self, arg: Any) -> Any:
        return Ok([ends()])

    def handle_call(self, request: Any, from_: Any, state: Any) -> Any:
        if request == "wait":
            self.from_ = from_
            return NoReply(state, timeout=0)
        return Reply([*state, ends()], state)

    def handle_cast(self, request: Any, state: Any) -> Any:
        request.append(ends())
        return NoReply(state)

    def handle_info(self, message: Any, state: Any) -> Any:
        gen_server.reply(self.from_, [*state, ends()])
        return NoReply(state)


class OnThread(Server, green=False):
    """The same on a thread of its own."""


class Machine(GenStatem[Any, Any], green=True):
    callback_mode = "handle_event_function"

    def init(self, arg: Any) -> Any:
        return gen_statem.Ok("only", None)

    def handle_event(self, event: Any, content: Any, state: Any, data: Any) -> Any:
        return gen_statem.KeepState(data, [gen_statem.Reply(event.from_, ends())])


def of_calls(kind: type[Server]) -> list[bool]:
    server = gen_server.start(kind, None)
    return [*gen_server.call(server, "which"), *gen_server.call(server, "wait")]


def of_entered(green: bool) -> list[bool]:
    def body() -> None:
        gen_server.enter_loop(Server if green else OnThread, [], timeout=None)

    server = process.spawn(body, green=green)
    return [*gen_server.call(server, "which"), *gen_server.call(server, "wait")]


def of_receive() -> bool:
    found = []
    process.send(self_pid(), 1)
    process.receive(where=lambda _: found.append(ends()) or True)
    return found[0]


def of_task_supervisor() -> bool:
    supervisor = task_supervisor.start_link()
    return task.await_(task_supervisor.async_(supervisor, ends, green=True))


def of_state_function() -> bool:
    seen = []
    server = gen_server.start(Server, None)
    otpy_sys.replace_state(server, lambda state: seen.append(ends()) or state)
    return seen[0]


def of_function_of_a_beam() -> bool:
    seen: list[bool] = []
    process.spawn_monitor(beam_functions.run, None, lambda: seen.append(ends()), [])
    process.receive(Down)
    return seen[0]


def of_cron_job(**options: Any) -> bool:
    me = self_pid()
    crontab = [("@yearly", lambda: process.send(me, ends()), {"name": "job"})]
    scheduler = cron.Cron.start_link({"crontab": crontab, "ledger": cron.MemoryLedger(), **options})
    cron.run_now("job")
    try:
        return process.receive(bool)
    finally:
        gen_server.stop(scheduler)


def here() -> str:
    return self_pid().node


PLACES: dict[str, Callable[[], Any]] = {
    "a green server": lambda: of_calls(Server),
    "a server on a thread": lambda: of_calls(OnThread),
    "a green process that became a server": lambda: of_entered(True),
    "a thread that became a server": lambda: of_entered(False),
    "a state machine": lambda: gen_statem.call(gen_statem.start(Machine, None), "which"),
    "an agent": lambda: agent.get(agent.start(dict), ends),
    "a green task": lambda: task.await_(task.async_(ends, green=True)),
    "a task on a thread": lambda: task.await_(task.async_(ends)),
    "a supervised task": of_task_supervisor,
    "a stream of tasks": lambda: [done.value for done in task.async_stream([1], ends, green=True)],
    "a function that picks a message": lambda: task.await_(task.async_(of_receive, green=True)),
    "a function that replaces a state": of_state_function,
    "a remote call": lambda: erpc.call(here(), ends, green=True),
    "a remote call of the old kind": lambda: rpc.call(here(), ends),
    "a remote call that waits for its turn": lambda: rpc.block_call(here(), ends),
    "a cron job": of_cron_job,
    "a cron job in an async hook": lambda: of_cron_job(around=AsyncExitStack),
    "a published function": of_function_of_a_beam,
}


@pytest.mark.otpy_leaves_processes
@pytest.mark.parametrize("place", PLACES)
def test_an_exit_may_come_up_in(node: Node, place: str) -> None:
    with node.attached():
        found = PLACES[place]()
    assert found in (True, [True] * (len(found) if isinstance(found, list) else 0))
    assert found != []


@pytest.mark.otpy_leaves_processes
def test_each_marked_function_stands_on_such_a_stack(node: Node) -> None:
    SEEN.clear()
    for place in PLACES.values():
        place()
    marked = {**marks.expects_exit.functions, **marks.begins_process.functions}
    assert [code.co_qualname for key, code in marked.items() if key not in SEEN] == []


def test_a_marked_function_may_be_renamed_and_moved() -> None:
    text = "def {}(): return sys._getframe()"
    mark = marks.Mark()
    stacks = []
    for name, module in (("old", "otpy.here"), ("new", "otpy.there")):
        names: dict[str, Any] = {"__name__": module, "sys": sys}
        exec(text.format(name), names)
        assert not mark.is_on(names[name]())
        assert mark(names[name]) is names[name]
        stacks.append(names[name]())
    assert all(map(mark.is_on, stacks))


def traced_to_a_file(path: Path) -> str:
    server = gen_server.start(Server, None)
    otpy_sys.log_to_file(server, str(path))
    gen_server.call(server, "which")
    otpy_sys.log_to_file(server, False)
    return "written"


def application_from_a_file(path: Path) -> str:
    application.load("shop", path=str(path))
    return "read"


@pytest.mark.parametrize("use", [traced_to_a_file, application_from_a_file])
def test_a_simulation_lets_otpy_use_the_files_that_were_asked_for(
    use: Callable[[Path], str], tmp_path: Path
) -> None:
    file = tmp_path / "pyproject.toml"
    file.write_text('[tool.otpy.applications.shop]\ndescription = "sells"\n')
    assert Simulation(1).run(use, file) in ("written", "read")
    assert ("which" in file.read_text()) == (use is traced_to_a_file)


def test_each_loop_of_a_behaviour_marks_where_it_handles_a_message():
    """``otpy top`` finds the message of a running callback in that frame."""
    loops = {
        GenServer._otpy_loop,
        otpy.Leader._otpy_loop,
        otpy.GenStage._otpy_loop,
        otpy.Presence._otpy_loop,
        StatemLoop,
    }
    assert {id(loop.handle.__code__) for loop in loops} == marks.handles_message.functions.keys()
