"""The command ``otpy lead``: ``otpy run`` of one ``Command`` with an election."""

import argparse
import os
import re
from collections.abc import Mapping, Sequence

from otpy import election, supervisor
from otpy._command import Command, line_of, words_of
from otpy._stores.address import shown_unknown, unquoted
from otpy._stores.databases import database_at
from otpy._stores.redis import is_redis_url
from otpy._system.executables import why_not_executable
from otpy._system.forks import require_fork
from otpy.behaviours import isolation
from otpy.behaviours._singleton.claims import Claims
from otpy.behaviours.child_spec import ChildSpec
from otpy.election import StoreElection
from otpy.runtime._current import current
from otpy.runtime.node import Node
from otpy.terms.backoff import Backoff
from otpy.terms.errors import BadArgument, StartError
from otpy.tools.run.options import Options, Parser, for_node, parse_with
from otpy.tools.run.pipe import Pipe
from otpy.tools.run.program import Program

ELECTION_VARIABLE = "OTPY_ELECTION"
MAX_NODE_NAME = 60  # characters of the election's name that the node's name begins with
EXAMPLE = "otpy lead beat -- celery -A shop beat"
URLS = "the URL of a PostgreSQL, MySQL, SQLite or Redis database that all copies share"
URL_FLAGS = ("--election", "--database", "--url")  # flags that a user may expect
# While the copies take turns to fail, each also spends time as a follower. So it takes more than
# the usual ten seconds without a failure to count as a recovery.
PAUSES = Backoff(reset_after=60)
EPILOG = f"""\
example: {EXAMPLE}

Everything after -- is the program and its arguments. No shell is involved.

Set OTPY_ELECTION to {URLS}.
It has no option, because ps would show its password to other users. The copies need no cluster.
They compete with election.in_database(NAME, url), or with Redis(NAME, url).

The program finds the fencing token in OTPY_TOKEN. If it exits, even with code 0, it is started
again after a pause, and another copy may take over meanwhile. In a stop it gets SIGTERM once, and
is killed when --shutdown is over. If the lease is lost, it has half a second at most.

The signals, exit codes and other variables are those of otpy run.
"""


class Service(Command):
    """A program that is meant to run for ever, so that any exit is reported as a failure."""

    _otpy_may_finish = False
    _otpy_keeps_oom_score = True


class LeadProgram(Program):
    """A run of one elected command."""

    def __init__(self, options: Options, pipe: Pipe, name: str, args: list[str]) -> None:
        super().__init__(options, pipe)
        self.name = name
        self.args = args

    def load(self, tree: object) -> object:
        """Check now what a follower would find out only when it is elected."""
        require_fork("it", BadArgument)
        chosen = _election(self.name, os.environ)
        if why := why_not_executable(self.args[0]):
            raise StartError("not_executable", _shell_mistake(self.args) or why)
        return lambda: _children(chosen, self.args)

    def leave(self, node: Node) -> None:
        """Also prevent a restart of the program, which may have got the same signal as otpy."""
        super().leave(node)
        node.own(Claims).leaders.clear()  # a tree that leaves may still restart a known leader


def lead_command(words: list[str], pipe: Pipe) -> int:
    """Run the program of the command line on one of several copies; return the exit code."""
    options, args = parse(words, os.environ)
    name = options.target
    options.target = re.sub(r"[^\w-]", "_", name)[:MAX_NODE_NAME]  # the node is named after it
    return LeadProgram(for_node(options, pipe.node), pipe, name, args).run(None)


def parse(words: Sequence[str], environment: Mapping[str, str]) -> tuple[Options, list[str]]:
    """Return the options and the program of a command line. Raises ``SystemExit`` if wrong."""
    parser = Parser(
        prog="otpy lead",
        usage="otpy lead NAME [OPTIONS] -- PROGRAM ...",
        description="Run a program on exactly one of the hosts that run this command.",
        epilog=EPILOG,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("target", metavar="NAME", nargs="?", help="the name of the election")
    end = words.index("--") if "--" in words else len(words)
    own, args = words[:end], list(words[end + 1 :])
    if any(word.partition("=")[0] in URL_FLAGS for word in own):
        parser.error(f"the URL has no option, as ps would show it; set {ELECTION_VARIABLE}")
    if not args and {"-h", "--help"}.isdisjoint(own):
        parser.error(f"expected -- and then a program, as in `{EXAMPLE}`")
    options = parse_with(parser, own, environment, "NAME", f"`{EXAMPLE}`")
    if "://" in options.target:
        parser.error(f"NAME is the name of the election; put the URL into {ELECTION_VARIABLE}")
    return options, args


def _election(name: str, environment: Mapping[str, str]) -> StoreElection:
    """Return the election. Raises ``BadArgument``, and ``StoreRefused`` if it lacks its driver."""
    url = unquoted(environment.get(ELECTION_VARIABLE, ""))
    if not url:  # a default would give each host a leader of its own
        state = "empty" if ELECTION_VARIABLE in environment else "not set"
        raise BadArgument(f"{ELECTION_VARIABLE} is {state}; set it to {URLS}")
    if is_redis_url(url):
        return election.Redis(name, url)
    try:
        database_at(url, "", ELECTION_VARIABLE)
    except BadArgument:
        raise BadArgument(f"{ELECTION_VARIABLE}={shown_unknown(url)}; expected {URLS}") from None
    return election.in_database(name, url)


def _shell_mistake(args: list[str]) -> str | None:
    """Return advice if a whole command line was quoted, or begins with a variable."""
    first, *rest = args
    if " " in first and not os.path.exists(first):
        meant = [*words_of(first), *rest]
    elif re.match(r"\w+=", first):
        meant = ["env", *args]
    else:
        return None
    return f"the first word is no program, and no shell reads it; did you mean: -- {line_of(meant)}"


def _children(chosen: StoreElection, args: list[str]) -> list[ChildSpec]:
    # Start the fork server on followers too, because it would delay a takeover by about a second.
    isolation.commands().prepare(current().node)
    child = supervisor.child_spec(
        (Service, args),
        id=chosen.name,  # the probes show it to anybody, so it must not contain the arguments
        election=chosen,
        shutdown="infinity",  # the deadline of the stop is the only limit
        backoff=PAUSES,
    )
    return [child]
