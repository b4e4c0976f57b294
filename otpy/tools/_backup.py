"""``otpy backup`` and ``otpy restore``: a Raft cluster in a file."""

import argparse
import os
from typing import Any

from otpy.tools.look.errors import INTERRUPTED, MISUSED, PROBLEM, SUCCESS, CommandError
from otpy.tools.look.finding import the_node
from otpy.tools.look.output import complain
from otpy.tools.parser import seconds

CONNECT_TIMEOUT = 5.0  # seconds
EXIT_CODES = "exit codes: 0 done, 1 refused or failed, 2 usage error, 3 no node was reached."


def add_commands(commands: Any) -> None:
    about = "copy a running Raft cluster into a new file"
    add = commands.add_parser("backup", help=about, epilog=EXIT_CODES).add_argument
    add("cluster", metavar="CLUSTER", help="the name of the Raft cluster")
    add("file", metavar="FILE", help="the file, which must not exist")
    add("--local", metavar="NODE", help="copy what this node has, even without a majority")
    add("--timeout", metavar="S", type=seconds, default=60.0, help="for each answer (60)")
    add("--node", metavar="NAME", help="a node of another cluster, app@HOST:PORT [OTPY_NODE]")
    about = "prepare the data folder of one stopped node from a backup"
    add = commands.add_parser("restore", help=about, epilog=EXIT_CODES).add_argument
    add("file", metavar="FILE", help="a file from otpy backup")
    add("folder", metavar="FOLDER", help="the node's data folder, without data of this cluster")
    add("--name", metavar="NODE", required=True, help="the node's name, such as app@10.0.0.2")
    add("--cluster", metavar="NAME", help="another name, for a copy that runs beside the original")


def run_command(options: argparse.Namespace) -> int:
    from otpy import BadArgument, NotAName, ra

    try:
        print(_backup(options) if options.command == "backup" else _restore(options))
    except CommandError as error:
        complain(options.command, str(error))
        return error.code
    except (BadArgument, NotAName, ra.RaftError, ra.RaftStoreError, OSError) as error:
        hint = "; --local NODE needs no majority" if "no_quorum" in str(error) else ""
        text = f"{error}{hint}"
        if "otpy.ra." in text and "is not loaded on this node" in text:
            text = f"{options.cluster!r} is no Raft cluster; for a horde, back up its database"
        complain(options.command, text)
        return MISUSED if isinstance(error, (BadArgument, NotAName)) else PROBLEM
    except KeyboardInterrupt:
        return INTERRUPTED
    return SUCCESS


def _backup(options: argparse.Namespace) -> str:
    from otpy import At, ra
    from otpy.tools.look.connecting import connected

    local = options.local is not None
    with connected(options.node, min(options.timeout, CONNECT_TIMEOUT), os.environ) as cluster:
        if local:
            nodes = [the_node(cluster, options.local)]
        else:
            answers = sorted(cluster.ask("node"), key=lambda one: bool(one["error"]))
            nodes = [one["node"] for one in answers]
        members = [At(options.cluster, node) for node in nodes]
        with cluster.node.attached():
            node = ra.backup(members, options.file, local=local, timeout=options.timeout)
    return f"Copied {options.cluster!r} from {node} to {options.file}."


def _restore(options: argparse.Namespace) -> str:
    from otpy import ra

    cluster = ra.restore(options.file, options.folder, options.name, cluster=options.cluster)
    return (
        f"Restored {cluster!r} for {options.name} in {options.folder}.\n"
        "Do not repeat this on the other nodes: start them without data of this cluster."
    )
