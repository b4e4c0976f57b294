"""The worker of the demo: a child of every node's supervisor that runs on one node only."""

from typing import Any

from otpy import gen_server, process
from otpy._behaviours.results import NoReply, Ok
from otpy._runtime.arguments import minutes
from otpy.gen_server import GenServer
from otpy.terms.names import Global
from otpy.terms.pid import Pid

Opts = dict[str, Any]


class LeaderWorker(GenServer[Opts]):
    """A worker that does its task once a minute, on one node of the cluster."""

    @classmethod
    def start_link(cls, opts: Opts) -> Pid:
        return gen_server.start_link(cls, opts, name=Global(cls))

    def init(self, opts: Opts) -> Ok[Opts]:
        self.schedule_work()
        return Ok(opts)

    def handle_info(self, message: object, state: Opts) -> NoReply[Opts]:
        match message:
            case "do_work":
                self.schedule_work()
        return NoReply(state)

    def schedule_work(self) -> None:
        """Schedule the next task, a minute from now."""
        process.send_after(process.self_pid(), "do_work", minutes(1))
