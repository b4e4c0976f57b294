"""``otpy eval``: the value of an expression on a node."""

import argparse
import getpass
import socket
import sys

from otpy.tools.look import Cluster
from otpy.tools.look.errors import PROBLEM, SUCCESS, NoAnswer, unanswered
from otpy.tools.look.finding import the_node
from otpy.tools.look.output import Output
from otpy.tools.look.text import clean

LAYOUT = "\n\t"  # characters that a value or traceback of several lines may have


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("on", metavar="NODE", help="the node, such as b")
    parser.add_argument(
        "expression",
        metavar="EXPRESSION",
        help="one expression, not a statement; it can use the modules loaded there by their full "
        "names, and the Node as node; print writes to the node's output",
    )


def run(cluster: Cluster, options: argparse.Namespace, output: Output) -> int:
    node = the_node(cluster, options.on)
    (answer,) = cluster.ask("eval", of=[node], expression=options.expression, asker=_asker())
    if output.json:
        keys = ("node", "value", "raised", "traceback")
        output.document([answer], [{key: answer.get(key) for key in keys}])
    elif answer["error"]:
        raise NoAnswer(f"{clean(node)} {unanswered(answer['error'])}")
    elif answer["raised"] is None:
        output.line(clean(answer["value"], LAYOUT), whole=True)
    else:
        print(clean(answer["traceback"], LAYOUT).rstrip(), file=sys.stderr)
    return PROBLEM if answer["error"] or answer["raised"] is not None else SUCCESS


def _asker() -> str:
    """Return who asks, for the log of the node."""
    try:
        return f"{getpass.getuser()} on {socket.gethostname()}"
    except OSError, KeyError:  # a user without a name, as in some containers
        return f"a user on {socket.gethostname()}"
