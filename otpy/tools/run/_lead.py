"""The command ``otpy lead``: ``otpy run`` of one ``Command`` with an election."""

import logging
import os
import re
from collections.abc import Mapping
from typing import Any

from otpy import election, supervisor
from otpy._behaviours import isolation
from otpy._behaviours._singleton.claims import Claims
from otpy._behaviours.child_spec import ChildSpec
from otpy._command import Command, Invocation, ending_text, line_of, words_of
from otpy._distribution.directory import FOR_WEB_WORKERS
from otpy._runtime._current import current
from otpy._runtime._role import Role
from otpy._runtime.node import Node
from otpy._stores.address import shown_unknown, unquoted
from otpy._stores.databases import database_at
from otpy._stores.redis import is_redis_url
from otpy._system.executables import why_not_executable
from otpy._system.forks import require_fork
from otpy.election import StoreElection
from otpy.terms.backoff import Backoff
from otpy.terms.errors import BadArgument, NodeNameTaken, StartError
from otpy.terms.texts import text_of
from otpy.tools.run._lead_options import ELECTION_VARIABLE, LEAD_OPTIONS, URLS, LeadParser, parse
from otpy.tools.run._relay import start_relay
from otpy.tools.run.options import Options, for_node, misspelt, unusual_paths
from otpy.tools.run.pipe import ENDED, NOT_STARTED, Pipe
from otpy.tools.run.program import Program

MAX_NODE_NAME = 60  # characters of the election's name that the node's name begins with
# While the copies take turns to fail, each also spends time as a follower. So it takes more than
# the usual ten seconds without a failure to count as a recovery.
PAUSES = Backoff(reset_after=60)


class Lead:
    """The part of a node through which the elected child finds its ``LeadProgram``."""

    program: "LeadProgram"


class Service(Command):
    """A program that is meant to run for ever, so that any exit is reported as a failure."""

    _otpy_advice_at_finish = "if it is meant to end, put --once before the --"

    @classmethod
    def _otpy_stop(cls) -> isolation.StopSignal:
        options = current().node.own(Lead).program.options
        return super()._otpy_stop()._replace(number=options.stop_signal)


class Job(Service, restart="transient"):
    """The program of ``--once``. Its task returns whatever the code is, which ends the term."""

    @classmethod
    def run(cls, arg: Any, /) -> None:
        program = current().node.own(Lead).program
        assert isinstance(program, OnceProgram)
        program.run_once(cls._otpy_stop())


class LeadProgram(Program):
    child: type[Service] = Service

    def __init__(self, options: Options, pipe: Pipe, name: str, args: list[str]) -> None:
        super().__init__(options, pipe)
        self.name = name
        self.args = args

    def warnings(self) -> list[str]:
        found = [*misspelt(os.environ, LeadParser.options), *unusual_paths(self.options)]
        if self.options.has_lease_time_flag:
            found.append("--lease-time has no effect on this election; set its lease with --ttl")
        return found

    def load(self, tree: object) -> object:
        """Check now what a follower would find out only when it is elected."""
        require_fork("it", BadArgument)
        chosen = _election(self.name, os.environ, self.options.ttl)
        if why := why_not_executable(self.args[0]):
            raise StartError("not_executable", _shell_mistake(self.args) or why)
        if self.options.forward:
            start_relay(self.options.forward, self.pipe, self._forward)
        return lambda: self._children(chosen)

    def _children(self, chosen: StoreElection) -> list[ChildSpec]:
        node = current().node
        node.own(Lead).program = self
        node.own(Role).has_user_code = False
        # Start the fork server on followers too, because it would delay a takeover by a second.
        isolation.commands().prepare(node)
        child = supervisor.child_spec(
            (self.child, self.args),
            id=chosen.name,
            election=chosen,
            shutdown="infinity",  # the deadline of the stop is the only limit
            backoff=PAUSES,
        )
        return [child]

    def _forward(self, number: int) -> None:
        if self.node is not None:
            isolation.commands().forward(self.node, number)

    def _failed(self, error: BaseException) -> int:
        if isinstance(error, NodeNameTaken):
            error = NodeNameTaken(str(error).removesuffix(FOR_WEB_WORKERS))
        return super()._failed(error)

    def leave(self, node: Node) -> None:
        """Also prevent a restart of the program, which may have got the same signal as otpy."""
        super().leave(node)
        node.own(Claims).leaders.clear()  # a tree that leaves may still restart a known leader


class OnceProgram(LeadProgram):
    """A run with ``--once``, which stops after the first attempt to run the command."""

    child = Job

    def __init__(self, options: Options, pipe: Pipe, name: str, args: list[str]) -> None:
        super().__init__(options, pipe, name, args)
        self.command = Invocation.of(args)
        self.has_begun = False
        self.start_error: OSError | None = None
        self.result: int | None = None  # the command's code, if it has finished before any stop

    def run(self, tree: Any) -> int:
        code = super().run(tree)
        return code if self.result is None else self.result

    def _run(self, tree: Any) -> int:
        """Turn an orderly stop into a failure, unless the command has finished."""
        code = super()._run(tree)
        if code != 0 or self.result is not None:
            return code
        title = f"`{self.command.title}`"
        if self.start_error is not None:
            return self._say(NOT_STARTED, f"{title} cannot be started: {text_of(self.start_error)}")
        step = "finished" if self.has_begun else "started"
        if self.stopped_by is not None:
            return self._say(128 + self.stopped_by, f"stopped before {title} had {step}")
        return self._say(ENDED, f"the term ended before {title} had {step}")

    def run_once(self, stop: isolation.StopSignal) -> None:
        if self.has_begun or self.stopping:  # the node may be elected again before it has stopped
            return
        self.has_begun = True
        try:
            code, has_left_programs = self.command.run(stop, self._record_exit)
            level = logging.INFO if code == 0 else logging.ERROR
            self.log.log(level, "`%s` %s", self.command.title, ending_text(code, has_left_programs))
        except OSError as error:
            self.start_error = error
        finally:
            self.events.put(("finished", None))

    def _record_exit(self, code: int) -> None:
        # The signal that stops otpy may have reached the program too, and cut its work short.
        if not self.stopping:
            self.result = code if code >= 0 else 128 - code
            self.pipe.report("result", self.result)


def lead_command(words: list[str], pipe: Pipe) -> int:
    """Run the program of the command line on one of several copies; return the exit code."""
    options, args = parse(words, os.environ)
    for option in LEAD_OPTIONS:  # the program may run an ``otpy lead`` of its own
        os.environ.pop(option.variable, None)
    name = options.target
    options.target = re.sub(r"[^\w-]", "_", name)[:MAX_NODE_NAME]  # the node is named after it
    kind = OnceProgram if options.once else LeadProgram
    return kind(for_node(options, pipe.node), pipe, name, args).run(None)


def _election(name: str, environment: Mapping[str, str], ttl: float) -> StoreElection:
    """Return the election. Raises ``BadArgument``, and ``StoreRefused`` if it lacks its driver."""
    url = unquoted(environment.get(ELECTION_VARIABLE, ""))
    if not url:  # a default would give each host a leader of its own
        state = "empty" if ELECTION_VARIABLE in environment else "not set"
        raise BadArgument(f"{ELECTION_VARIABLE} is {state}; set it to {URLS}")
    if is_redis_url(url):
        return election.Redis(name, url, ttl)
    try:
        database_at(url, "", ELECTION_VARIABLE)
    except BadArgument:
        raise BadArgument(f"{ELECTION_VARIABLE}={shown_unknown(url)}; expected {URLS}") from None
    return election.in_database(name, url, ttl)


def _shell_mistake(args: list[str]) -> str | None:
    """Return advice if a whole command line was quoted, or begins with a variable or an option."""
    first, *rest = args
    if first.startswith("-"):
        return "the first word after -- must be the program; put otpy's options before --"
    if " " in first and not os.path.exists(first):
        meant = [*words_of(first), *rest]
    elif re.match(r"\w+=", first):
        meant = ["env", *args]
    else:
        return None
    return f"the first word is no program, and no shell reads it; did you mean: -- {line_of(meant)}"
