"""The locator of a node that runs hordes: the address at which any other node asks about keys.

It takes a router's question from server to server until one has an answer (``_key_finder.py``). If
this node does not run the horde, it answers ``("elsewhere", None)``.
"""

from contextlib import suppress
from operator import methodcaller
from typing import Any, NamedTuple

from otpy import gen_server, process
from otpy.behaviours._departure import Departures
from otpy.behaviours._internal_server import InternalServer, as_request
from otpy.behaviours._server_loop import Loop
from otpy.behaviours.results import NoReply, Ok, Reply
from otpy.gen_server import reply
from otpy.horde._horde import Horde, find
from otpy.horde._key_finder import STARTING
from otpy.horde._key_listing import keys_here
from otpy.horde._key_loop import KeyLoop
from otpy.horde._key_queue import Job
from otpy.horde._upgrade import NO_HORDE
from otpy.runtime._current import current
from otpy.runtime.logger import logger
from otpy.runtime.node import Node
from otpy.runtime.ports import NodeType
from otpy.runtime.process_state import From
from otpy.terms.errors import NameTaken, NotRegistered, StoreError
from otpy.terms.handover import PROVES
from otpy.terms.messages import Response
from otpy.terms.pid import Pid, Ref

LOG = logger("otpy.horde")
MAX_HOPS = 4  # servers that are asked in a row; two may point at each other while a key moves


def start_on_demand(node: Node, name: str, server: type[InternalServer[Any]]) -> Pid:
    """Return a server that lives as long as its node, and start it if it is missing."""
    pid = node.names.table.get(name)
    if pid is None:
        node.on_demand[name] = node.clock.now()
        loop = Loop(server(), None, None, None, None)
        proc = node.unlisted("kernel", None, (), loop)  # no caller waits, and none is its ancestor
        loop.attach(proc)
        with suppress(NameTaken):  # another process was faster
            node.names.enter(name, proc, node.procs)
            proc.start()
        pid = node.names.table[name]
    return pid


def hosted(node: Node, name: str) -> Horde | None:
    """Return the supervisor of a horde on this node, unless it is missing or about to stop."""
    with suppress(NotRegistered):
        found = find(node, name)
        return None if found.pid in found.children.leaving else found
    return None


def possible_hosts(node: Node, which: NodeType = "visible") -> list[str]:
    """Return the connected nodes that can have a locator: no older ones, and none of Erlang."""
    router = node.router
    return (
        [] if router is None else [x for x in router.nodes(which) if router.understands(x, PROVES)]
    )


class Question(NamedTuple):
    """A request to a server, whose answer goes to ``from_``."""

    from_: From
    request: tuple[Any, ...]
    no_answer: Any  # for the asker if no server gives one
    servers: list[Pid] | None = None  # the owners of shards, if the asker wants to learn them
    hops: int = 1


Questions = dict[Ref, Question]


class Locator(InternalServer[Questions]):
    """The locator."""

    log = LOG
    title = "Horde.Locator"

    def init(self, arg: None) -> Any:
        node = current().node
        node.own(Departures).hook(node)  # so that all routers learn of the ends of its processes
        return Ok(Questions())

    def handle_call(self, request: Any, from_: From, state: Questions) -> Any:
        node = current().node
        match as_request(request):
            case (str("locate"), str() as name, bytes() as identity, dead, start, *learns):
                if (found := hosted(node, name)) is None:
                    return Reply(("elsewhere", None))
                servers = [*found.directory.servers] if any(learns[:1]) else None
                asked, no_answer = ("locate", identity, dead, start), ("failed", STARTING, None)
                _pass_on(state, found.pid, Question(from_, asked, no_answer, servers))
            case (str("claim"), str() as name, bytes() as identity, *_):
                try:
                    server = find(node, name).pid
                except NotRegistered:
                    return Reply(NO_HORDE)
                _pass_on(state, server, Question(from_, ("vote", identity, from_.pid.node), None))
            case (str("keys"), str() as name, bool() as with_pids, *_):
                return Reply(keys_here(node, name, with_pids))
            case (str("table"), str() as name, str("keys" | "remove") as method, *arguments):
                found = hosted(node, name)
                if found is None or found.store.table is None:
                    return Reply(("elsewhere" if found is None else "no_store", None))
                process.spawn(
                    _ask_table, found, methodcaller(method, *arguments), from_, green=True
                )
            case _:
                return super().handle_call(request, from_, state)
        return NoReply()

    def handle_cast(self, request: Any, state: Questions) -> Any:
        match as_request(request):
            case (str("overflow"), Pid() as pid, *_):
                proc = current().node.procs.get(pid)
                if proc is not None and isinstance(proc.server, KeyLoop):
                    proc.server.overflow()
                return None
            case _:
                return super().handle_cast(request, state)

    def handle_info(self, message: Any, state: Questions) -> Any:
        if not (isinstance(message, Response) and message.ref in state):
            return super().handle_info(message, state)
        question = state.pop(message.ref)
        match message.value if message.ok else question.no_answer:
            case (str("ask"), Pid() as server, _) if question.hops < MAX_HOPS:
                _pass_on(state, server, question._replace(hops=question.hops + 1))
            case (str("ask"), _, _):
                reply(question.from_, question.no_answer)
            case (str("found"), pid) if question.servers is not None:
                reply(question.from_, ("found", pid, question.servers))
            case answer:
                reply(question.from_, answer)
        return None


def _pass_on(questions: Questions, server: Pid, question: Question) -> None:
    questions[gen_server.send_request(server, question.request).ref] = question


def _ask_table(found: Horde, query: Any, from_: From) -> None:
    """Run a query for ``horde.stored_keys`` or ``horde.delete``, whose node may lack the store."""
    try:
        reply(from_, ("done", found.store.ask(Job("query", query))))
    except StoreError as error:
        reply(from_, ("failed", str(error)))
