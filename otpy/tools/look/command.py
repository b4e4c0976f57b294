"""Run a command that looks at a cluster, from its command line to its exit code."""

import argparse
import os
import sys
from collections.abc import Sequence
from typing import Any, NoReturn

from otpy.tools.look import LOOKS, _keys, _tasks, eval, events, inspect, ls, names, top, trace, tree
from otpy.tools.look.errors import CLOSED, INTERRUPTED, MISUSED, CommandError
from otpy.tools.look.output import Output, complain
from otpy.tools.parser import BaseParser, seconds

COMMANDS: dict[str, Any] = {
    "ls": ls,
    "tree": tree,
    "top": top,
    "inspect": inspect,
    "keys": _keys,
    "tasks": _tasks,
    "names": names,
    "events": events,
    "trace": trace,
    "eval": eval,
}
EPILOG = """\
Without --node, the command uses the nodes of this user on this machine. The cookie comes
from OTPY_COOKIE, from the file OTPY_COOKIE_FILE, or from ~/.otpy/cookie.

If all of those nodes run with --discovery, you see their whole cluster. If only some of them do,
name one of these, as in --node app@10.0.0.5. In a Kubernetes pod without a writable /tmp, set
OTPY_NODE to app@$(POD_IP):9100 in the manifest.

With OTPY_CLUSTER, the command uses the nodes that are listed in that database, under
OTPY_CLUSTER_NAME. They connect back to the command: at OTPY_HOST, and at the first free port
above OTPY_PORT, if these are set.

Nodes that share only an election's store do not see each other. On such a follower, otpy ls
lists no leader, and otpy names says that the holder is elsewhere.

--json prints {"version": 1, "at": ..., "nodes": [...], "items": [...]}, where "nodes" has the
error of each node that did not answer. Unknown values are null, and later versions only add
keys. Live commands print one object per line instead. On a terminal, lists are cut to fit; a
pipe gets all rows, or the first 1,000 from otpy top.

exit codes: 0 no problems, 1 there is a problem, 2 usage error, 3 no node was reached.
"""


class Parser(BaseParser):
    def fail(self, message: str) -> NoReturn:
        name = self.prog.removeprefix("otpy ")
        complain(name, f"{message.removeprefix('argument ')}; see otpy {name} --help")
        sys.exit(MISUSED)


def look(name: str, words: Sequence[str]) -> int:
    parser = Parser(
        prog=f"otpy {name}",
        description=f"Show {LOOKS[name]}.",
        epilog=EPILOG,
        formatter_class=argparse.RawDescriptionHelpFormatter,
        allow_abbrev=False,
    )
    COMMANDS[name].add_arguments(parser)
    add = parser.add_argument
    add("--json", action="store_true", help="print JSON, for scripts")
    add("--timeout", metavar="S", type=seconds, default=5.0, help="how long to wait for a node (5)")
    add("--node", metavar="NAME", help="a node of another cluster, app@HOST:PORT [OTPY_NODE]")
    options = parser.parse_args(words)
    stream: Any = sys.stdout or open(os.devnull, "w")  # noqa: SIM115 - until the program ends
    if hasattr(stream, "reconfigure"):  # for characters that its encoding does not have
        stream.reconfigure(errors="backslashreplace")
    output = Output(stream, os.environ, options.json)
    try:
        from otpy.tools.look.connecting import connected  # --help does not need the mesh

        with connected(options.node, options.timeout, os.environ) as cluster:
            code: int = COMMANDS[name].run(cluster, options, output)
            return code
    except CommandError as error:
        if output.json:
            output.document([], [])
        complain(name, str(error))
        return error.code
    except KeyboardInterrupt:
        return INTERRUPTED
    except BrokenPipeError:  # as in: otpy ls | head -1
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        return CLOSED
