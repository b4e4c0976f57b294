"""Children that stop slowly, or never."""

from typing import Any

from otpy import (
    ChildSpec,
    Exit,
    Pid,
    process,
    self_pid,
    supervisor,
)
from otpy.testing import eventually
from tests.across.conformance.children import Child
from tests.across.conformance.runner import Runner


def slow(run: Runner, names: str, **options: Any) -> list[ChildSpec]:
    """Children whose ``terminate`` says ("stopping", name, pid) and waits for "go"."""

    class Slow(Child, green=run.green):
        def terminate(self, reason: Any, state: Any) -> None:
            process.send(state[0], ("stopping", state[1], self_pid()))
            process.receive(where=lambda message: message == "go")
            process.send(state[0], ("stopped", state[1], reason))

    me = self_pid()
    return [supervisor.child_spec((Slow, (me, name)), id=name, **options) for name in names]


def mortal(run: Runner, reason: Any) -> Any:
    """A start function of a process that ends with ``reason`` when told to shut down."""

    def child(boss: Pid) -> None:
        process.flag(trap_exit=True)
        process.send(boss, "up")
        process.receive(Exit, where=lambda item: item.reason == "shutdown")
        process.exit(reason)

    def begin() -> Pid:
        pid = process.spawn_link(child, self_pid(), green=run.green)
        process.receive(str, where=lambda message: message == "up")
        return pid

    return begin


def waits(pid: Pid, count: int) -> None:
    """Return when so many messages wait for a process."""

    def look() -> bool:
        info = process.info(pid, "message_queue_len")
        assert info is not None
        return bool(info["message_queue_len"] >= count)

    eventually(look)
