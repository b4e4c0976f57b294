"""The commands that look at a cluster: ``otpy ls``, ``tree``, ``top``, ``inspect`` and others.

Each command has a file with ``add_arguments`` and ``run``. Only ``connecting.py`` imports the mesh,
after the command line has been read.
"""

from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:  # the mesh takes long to import, and ``otpy --help`` needs none
    from otpy._inspection import cluster

type Cluster = cluster.Cluster
Item = dict[str, Any]  # an answer of a node, or a row in it

LOOKS = {
    "ls": "the nodes of a cluster, who leads what, and their problems",
    "tree": "the supervision trees, with their restarts",
    "top": "the busiest processes, live",
    "inspect": "the details of one process, alive or dead",
    "keys": "the durable servers of hordes, to list, export or delete",
    "tasks": "the saved tasks of durable servers, to list, retry or discard",
    "names": "the holder of each name, lease or election",
    "events": "recent events, such as crashes and elections",
    "trace": "the messages of one process, live",
    "eval": "the value of an expression on a node",
}
