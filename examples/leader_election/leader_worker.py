"""A worker that runs once in the whole cluster, whichever nodes are up.

During a network split, each side has a worker, as with Elixir's ``:global``. If two workers would
do damage, let your database elect one, as the example ``invoice_numbers`` does.
"""

from typing import Any

from otpy import (
    GenServer,
    Global,
    InitResult,
    Next,
    NoReply,
    Ok,
    Pid,
    gen_server,
    minutes,
    process,
    self_pid,
)

Opts = dict[str, Any]


class LeaderWorker(GenServer[Opts]):
    @classmethod
    def start_link(cls, opts: Opts) -> Pid:
        return gen_server.start_link(cls, opts, name=Global(cls))

    def init(self, opts: Opts) -> InitResult[Opts]:
        self.schedule_work()
        return Ok(opts)

    def handle_info(self, message: object, state: Opts) -> Next[Opts]:
        match message:
            case "do_work":
                perform_leader_task()
                self.schedule_work()
        return NoReply(state)

    def schedule_work(self) -> None:
        process.send_after(self_pid(), "do_work", minutes(1))


def perform_leader_task() -> None:
    """Do work that is needed only once, but does no harm if it is done twice."""


children: list[tuple[type[LeaderWorker], Opts]] = [
    (LeaderWorker, {})
]  # the same list on every node
