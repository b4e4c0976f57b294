"""The command line of ``otpy lead``, which adds four options to those of ``otpy run``."""

import argparse
import signal
from collections.abc import Mapping, Sequence
from contextlib import suppress

from otpy.election.store import TTL
from otpy.tools.run._early_options import signals_to_forward, stop_signal_of
from otpy.tools.run.options import (
    OPTIONS,
    Option,
    Options,
    Parser,
    parse_with,
    seconds_of,
    truth_of,
)

ELECTION_VARIABLE = "OTPY_ELECTION"
EXAMPLE = "otpy lead beat -- celery -A shop beat"
URLS = "the URL of a PostgreSQL, MySQL, SQLite or Redis database that all copies share"
URL_FLAGS = ("--election", "--database", "--url")  # flags that a user may expect
MIN_TTL = 1  # seconds
MAX_TTL = 86_400  # seconds; the stores derive timeouts from the ttl, which must not overflow
HELP = f"""\
usage: otpy lead NAME [OPTIONS] -- PROGRAM ...

Run a program on exactly one of the hosts that run this command, and restart it
when it exits. NAME is the name of the election. Set OTPY_ELECTION to the URL of
a PostgreSQL, MySQL, SQLite or Redis database that all copies share.

options:
  --stop-signal SIGNAL  the signal that asks the program to stop (TERM)
  --shutdown S          how long a stop may take until the program is killed (8)
  --forward SIGNAL      pass this signal on to the program; may be repeated
  --ttl S               the length of the lease; a longer one outlasts longer
                        outages of the database, but delays a takeover ({TTL:g})
  --once                run the program once, and exit with its code
  --ops HOST:PORT       serve /livez, /readyz, /startupz, /problemz and /metrics
  --name NAME           this copy's name in the log and in `otpy ls`
  --log-level LEVEL     debug, info (the default), warning or error
  --log-format FORMAT   text (the default), json or raw
  -h, --help            show this help message and exit

example: {EXAMPLE}

Each option has a variable, such as OTPY_STOP_SIGNAL. The program finds its
fencing token in OTPY_TOKEN. For more options, see `otpy run --help`.
"""
EPILOG = f"""\
example: {EXAMPLE}

Everything after -- is the program and its arguments. No shell is involved.

Set OTPY_ELECTION to {URLS}.
It has no option, because ps would show its password to other users. The copies need no cluster.
They compete with election.in_database(NAME, url), or with Redis(NAME, url). The program runs as a
Command. See the reference of these three for their limits. SQLite elects only within one host.

The program finds the fencing token in OTPY_TOKEN. If it exits, even with code 0, it is started
again after a pause, and another copy may take over meanwhile. In a stop it gets its stop signal
once, and is killed when --shutdown is over. If the lease is lost, it has half a second at most.

If the program keeps failing, otpy ls and /problemz report a problem.

Write a signal as INT, SIGINT or 2. OTPY_FORWARD takes several, with blanks or commas between them.
You cannot forward SIGTERM, or a signal that the system or otpy needs. A forwarded signal no longer
stops otpy, and is dropped while no program runs, so you can send a reload to every host.

Give all hosts the same --ttl: after a restart of Redis, a host waits only for its own, and could
start beside a leader with a longer one. Behind a pooler, a follower does not hear that the leader
has released its lease, so with a long --ttl, use the URL of the database itself.

With --once, the exit code is the program's, or 128+N if signal N has killed it. If the program
has not finished, the code is never 0: it is 128+N if signal N has stopped otpy, 4 if that stop
had to kill the program, 3 if the program cannot be started, and 1 if the lease is lost.

--once waits for its turn without a limit, also while the database is down, and does not start an
interrupted program again. Unlike election.once, it takes no lock in the database, so a statement
of a killed program may run on beside the next host's program.

The other signals, exit codes and variables are those of otpy run.
"""


def ttl_of(text: str) -> float:
    with suppress(ValueError):
        if MIN_TTL <= (seconds := seconds_of(text)) <= MAX_TTL:
            return seconds
    raise ValueError(f"expected seconds from {MIN_TTL} to {MAX_TTL}, as in 30")


LEAD_OPTIONS = (
    Option(
        "--stop-signal",
        "SIGNAL",
        "the signal that asks the program to stop (TERM)",
        stop_signal_of,
        signal.SIGTERM.value,
    ),
    Option(
        "--forward",
        "SIGNAL",
        "pass this signal on to the program, in place of otpy's own reaction; may be repeated",
        signals_to_forward,
        frozenset(),
        more={"action": "append"},
    ),
    Option("--ttl", "S", f"the length of the election's lease ({TTL:g})", ttl_of, TTL),
    Option(
        "--once",
        "true|false",
        "wait for the election, run the program once, and exit with its code (false)",
        truth_of,
        False,
    ),
)


class LeadParser(Parser):
    """A parser whose help fits on a screen. The reference has all its options, and its epilog."""

    options = (*LEAD_OPTIONS, *OPTIONS)

    def format_help(self) -> str:
        return HELP


def parse(words: Sequence[str], environment: Mapping[str, str]) -> tuple[Options, list[str]]:
    """Return the options and the program of a command line. Raises ``SystemExit`` if wrong."""
    parser = LeadParser(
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
    if options.once and options.nodes > 1:
        if "--nodes" in parser.given:
            parser.error("--once runs the program a single time, so leave out --nodes")
        options.nodes = 1  # the variable is meant for a service that shares the environment
    options.has_lease_time_flag = "--lease-time" in parser.given
    return options, args
