"""Write samples of the formats of the ``otpy`` that Python finds.

``python write_formats.py FOLDER`` writes each folder or file that does not exist yet. Nodes of the
release do the writing, with the programs ``mixed_shop`` and ``stored_shop``.
"""

import json
import shutil
import sqlite3
import subprocess
import sys
import tempfile
from contextlib import closing
from pathlib import Path

from otpy.testing import eventually
from tests.election.servers import consul, etcd, kubernetes, postgres
from tests.released.members import CURRENT, Member

NAME = "warmer"  # of the elections


def start(temporary: Path) -> Member:
    member = Member("a", CURRENT, temporary, {})
    member.started()
    return member


def raft_member(target: Path, temporary: Path) -> None:
    """A folder of ``ra`` with three members, each with a snapshot, a checkpoint and a log.

    The node is killed in the end, because a stop would write a later checkpoint.
    """
    data = temporary / "data"
    # A low limit makes snapshots, and a stop makes checkpoints.
    for place, snapshot_entries in (("snapshot", 2), ("checkpoint", 20_000), ("log", 20_000)):
        member = start(temporary)
        member.ask("stored_shop:start_raft", str(data), place == "snapshot", snapshot_entries)
        member.ask("stored_shop:write_bank", place)
        member.ask("stored_shop:start_cron", "raft")
        member.ask("stored_shop:write_cron", place)
        member.ask("stored_shop:stop_cron")
        member.ask("mixed_shop:stand", "raft", place, "")
        member.ask("mixed_shop:elected", place)
        if place != "log":
            member.ask("stored_shop:stop_raft")
        member.kill()
    with closing(sqlite3.connect(data / "raft.db")) as database:
        database.execute("VACUUM")
    shutil.copytree(data, target, ignore=shutil.ignore_patterns("*reserve*", "*lock*"))


def default_ledger(target: Path, temporary: Path) -> None:
    """The folder ``~/.otpy/cron``, with the ledger of the jobs in ``/srv/shop``."""
    member = start(temporary)
    member.ask("stored_shop:start_cron", None, str(temporary))
    member.ask("stored_shop:write_cron", "log")
    member.ask("stored_shop:stop_cron")
    member.stop()
    shutil.copytree(temporary / ".otpy" / "cron", target)


def postgres_tables(target: Path, temporary: Path) -> None:
    """A dump of a database with cron's ledger and an election."""
    with closing(postgres.Server()) as server:
        member = start(temporary)
        member.ask("stored_shop:start_cron", server.url())
        member.ask("stored_shop:write_cron", "log")
        member.ask("mixed_shop:stand", "postgres", NAME, server.url())
        member.ask("mixed_shop:elected", NAME)
        member.kill()
        dump = [Path(postgres.INITDB).with_name("pg_dump"), "--inserts", "--no-owner", server.url()]
        lines = subprocess.run(dump, capture_output=True, text=True, check=True).stdout.splitlines()
    kept = [line for line in lines if line and not line.startswith(("--", "\\", "SET "))]
    target.write_text("\n".join(kept) + "\n")


def election_records(target: Path, temporary: Path) -> None:
    """What a leader has in etcd, Consul and Kubernetes, as their APIs return it."""
    readers = {
        "etcd": (etcd, lambda server: server.keys(NAME)[0]),
        "consul": (consul, lambda server: server.ask("GET", f"kv/{NAME}")[1][0]),
        "kubernetes": (kubernetes, lambda server: server.ask("GET", f"/{NAME}")[1]),
    }
    records = {}
    for kind, (module, read) in readers.items():
        (temporary / kind).mkdir()
        with closing(module.Server(temporary / kind)) as server:
            member = start(temporary)
            member.ask("mixed_shop:stand", kind, NAME, server.url)
            member.ask("mixed_shop:elected", NAME)
            if kind == "kubernetes":  # the first renewal notes the token
                eventually(lambda s=server, r=read: "annotations" in r(s)["metadata"], 30.0)
            records[kind] = read(server)
            member.kill()
    target.write_text(json.dumps(records, indent=2) + "\n")


def directory_of_nodes(target: Path, temporary: Path) -> None:
    """The directory in which one node has entered itself."""
    member = start(temporary)
    shutil.copytree(temporary / "nodes", target)
    member.stop()


WRITERS = {
    "otpy-raft-2-members": raft_member,
    "otpy-cron-1-default": default_ledger,
    "otpy-postgres-1.sql": postgres_tables,
    "otpy-elections.json": election_records,
    "otpy-nodes": directory_of_nodes,
}

if __name__ == "__main__":
    for name, write in WRITERS.items():
        if not Path(sys.argv[1], name).exists():
            with tempfile.TemporaryDirectory() as folder:
                write(Path(sys.argv[1], name), Path(folder))
