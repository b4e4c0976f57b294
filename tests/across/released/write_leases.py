"""Write the leases and the cookie file in ``tests/formats`` with the ``otpy`` that Python finds.

``python write_leases.py FOLDER``. It is run once for each format, with the version that introduced
it, and describes that version's way to write: it need not run with the current one.

``FOLDER/otpy-lease-1`` has the ``state_dir`` of three nodes, as a power cut would leave it: copied
while they run. ``values.json`` beside them says what they stand for.
"""

import json
import shutil
import sys
import tempfile
from pathlib import Path
from typing import Any

from otpy import Pid, global_, self_pid, start_node
from otpy.cluster._lease_folder import Directory
from otpy.cluster._lease_store import LeaseStore
from otpy.distribution.cookie import default_cookie
from otpy.machines.lease_granter import Record
from otpy.machines.lease_messages import Pending, Quorum
from otpy.testing import eventually

COOKIE = "the cookie of the stored formats"
A, B, C = NODES = ["a@127.0.0.1", "b@127.0.0.1", "c@127.0.0.1"]
D = "d@127.0.0.1"
LEASE = 1.0  # seconds
LONG = 2.5  # seconds, of a lease that was granted before the nodes got a shorter lease_time
GONE = Pid(1_700_000_000_000, B, 1, 1)  # a process of a node that has ended
# Each kind of name, and of quorum.
HELD: list[tuple[Any, Any]] = [
    ("held", NODES),
    (("a tuple", 7), NODES),
    ("of any two", 3),
]
GREAT, FLOOR = 1_000_000, 2_000_000  # tokens far above those of a new cluster


def main(folder: Path) -> None:
    """Write the lease folders and the cookie file."""
    leases = folder / "otpy-lease-1"
    with tempfile.TemporaryDirectory() as temporary:
        values = hold_names(Path(temporary), leases)
    for node in NODES:
        add_rare_records(leases / node, node)
    values.append(
        {
            "name": "changing",
            "quorum": NODES,
            "token": GREAT,
            "members": [A, B, C, D],
            "lease": LONG,
        }
    )
    rows = ",\n".join(json.dumps(value) for value in values)
    text = f'{{"lease_time": {LEASE}, "floor": {FLOOR}, "names": [\n{rows}\n]}}\n'
    (leases / "values.json").write_text(text)
    (folder / "cookie").unlink(missing_ok=True)
    default_cookie(folder / "cookie")


def hold_names(temporary: Path, leases: Path) -> list[dict[str, Any]]:
    """Have names held by leases, and copy what the nodes have written meanwhile."""
    running = [
        start_node(
            name,
            cookie=COOKIE,
            directory=temporary / "nodes",
            lease_time=LEASE,
            state_dir=temporary / name,
        )
        for name in NODES
    ]
    values: list[dict[str, Any]] = []
    with running[1].attached():
        for name, quorum in [*HELD, ("given back", NODES), ("smaller", NODES)]:
            assert eventually(lambda n=name, q=quorum: register(n, q), 30.0)  # type: ignore[misc]
            given = global_.lease(name).token
            token = given if isinstance(given, int) else None  # without a list of members
            members = None if token is None else quorum
            values.append(
                {"name": name, "quorum": quorum, "token": token, "members": members, "lease": LEASE}
            )
        global_.unregister_name("given back")
        global_.remove_member("smaller", C)
        values[-1]["members"] = [A, B]
        # The node that started last grants nothing until the next renewal.
        eventually(lambda: all(len(files(temporary / node)) >= len(HELD) for node in NODES), 30.0)
        for name in NODES:
            shutil.copytree(temporary / name, leases / name, dirs_exist_ok=True)
    for node in running:
        node.stop()
    return values


def files(folder: Path) -> list[Path]:
    """The records of a node."""
    return list(folder.glob("*.lease"))


def register(name: Any, quorum: Any) -> bool:
    """Hold the name."""
    return global_.register_name(name, self_pid(), quorum=quorum)


def add_rare_records(folder: Path, node: str) -> None:
    """Add what a folder holds for moments only, or after many names.

    That is a change of members that a majority has accepted and the holder has not finished, and
    the greatest token of the names that were dropped.
    """
    store = LeaseStore(Directory(folder), node)
    life = store.load().life
    quorum = Quorum.of(tuple(NODES))
    pending = Pending(GREAT, (A, B, C, D))
    store.write(life, Record("changing", quorum, GREAT, GONE, pending, LONG))
    store.drop(life, ["dropped"], FLOOR)
    store.close()


if __name__ == "__main__":
    main(Path(sys.argv[1]))
