"""``otpy trace``: the messages and replies of one process, as they come and go."""

import argparse
import sys
from contextlib import closing, suppress

from otpy.tools.look import Cluster, Item
from otpy.tools.look.errors import ERRORS, PROBLEM, SUCCESS, CommandError
from otpy.tools.look.finding import Short, the_process
from otpy.tools.look.output import Output, complain
from otpy.tools.look.text import clean, clock, duration, pad, plural
from otpy.tools.parser import whole

MAX_EVENTS = 100  # events
MAX_EVENTS_PER_SECOND = 20  # events in a second
MESSAGE_WIDTH = 40  # columns


def add_arguments(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add("process", metavar="PROCESS", help="b.40, or a name or class")
    add("--match", metavar="TEXT", default="", help="only messages that contain this string")
    add("-n", metavar="N", type=whole, default=MAX_EVENTS, help=f"events to show ({MAX_EVENTS})")
    add(
        "--rate",
        metavar="N",
        type=whole,
        default=MAX_EVENTS_PER_SECOND,
        help=f"stop if more events arrive in one second ({MAX_EVENTS_PER_SECOND})",
    )


def run(cluster: Cluster, options: argparse.Namespace, output: Output) -> int:
    found = the_process(cluster, options.process)
    if found.row is None:
        raise CommandError(
            f"{clean(options.process)} has ended; see: otpy inspect {options.process}"
        )
    short = Short(cluster.known)
    if output.terminal:
        print(f"traces {short.pid(found.pid)} until Ctrl-C", file=sys.stderr)
    limits: Item = {"most": options.n, "rate": options.rate, "match": options.match}
    shown = 0
    end: Item = {"ended": "Ctrl-C"}
    events = cluster.trace(found.node, found.pid, **limits)
    with closing(events), suppress(KeyboardInterrupt):
        for item in events:
            if "ended" in item:
                end = item
                break
            shown += 1
            _print(item, short, output)
    complain("trace", f"{plural(shown, 'event')}; {_why(end, options)}")
    return PROBLEM if end.get("error") else SUCCESS


def _print(item: Item, short: Short, output: Output) -> None:
    if output.json:
        output.object(item)
        return
    peer = ""
    if item["peer"] is not None:
        peer = f"  {'to' if item['kind'] == 'reply' else 'from'} {short.pid(item['peer'])}"
    took = "" if item["seconds"] is None else f", {duration(item['seconds'])}"
    message = pad(clean(item["message"]), MESSAGE_WIDTH)
    output.line(
        f"{clock(item['at'])}  {item['kind']:5}  {message}{peer}{took}".rstrip(), whole=True
    )


def _why(end: Item, options: argparse.Namespace) -> str:
    if end.get("error"):
        why = str(end["error"])
        return f"the node {ERRORS[why]}" if why in ERRORS else clean(why)
    return {
        "count": "-n shows more",
        "rate": f"more than {options.rate} came in a second, --rate allows more",
        "ended": f"the process has ended: {clean(str(end.get('reason')))}",
        "Ctrl-C": "the process is no longer traced",
    }.get(str(end["ended"]), "the process has ended")
