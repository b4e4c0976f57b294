"""Write samples of the formats of the ``otpy`` that Python finds.

``python write_formats.py FOLDER`` writes each folder or file that does not exist yet. Nodes of the
release do the writing, with the programs whose names begin with ``stored_``.
"""

import json
import os
import re
import shutil
import sqlite3
import subprocess
import sys
import tempfile
from contextlib import closing
from functools import partial
from pathlib import Path
from unittest.mock import patch

from otpy import start_node
from otpy._distribution.cookie import stored_cookie
from otpy.discovery import Static
from otpy.testing import eventually
from tests.across.released import leaders
from tests.across.released.members import COOKIE, HERE, Member, ask_all, leading_with
from tests.helpers.programs import PYTHON, own_home
from tests.helpers.releases import CURRENT
from tests.helpers.servers import consul, etcd, kubernetes, mariadb, postgres, redis

NAME = "warmer"  # of the elections


def start(temporary: Path, short: str = "a", **options) -> Member:
    member = Member(short, CURRENT, temporary, {"imports": "stored_shop", **options})
    member.started()
    return member


def pack(folder: Path, target: Path) -> None:
    """Write folders of ``ra`` as a ZIP file, because they have megabytes of empty space."""
    for reserve in folder.rglob("*reserve*"):
        reserve.unlink()
    shutil.make_archive(str(target.with_suffix("")), "zip", folder)


def fill_ledger(member: Member, ledger: str, place: str = "log") -> None:
    member.ask("stored_shop:start_cron", ledger, None, "other")
    member.ask("stored_shop:write_cron", place)
    member.ask("stored_shop:write_entries", place, ledger)
    member.ask("stored_shop:write_replaced", place, ledger)


def fill_keys(member: Member, store: str) -> None:
    """Leave keys with alarms, tasks, receipts and rows, and the keys of a script."""
    member.ask("stored_parcels:hide_folders")
    member.ask("stored_auctions:write_keys", store)
    member.ask("stored_orders:write_keys", store)
    member.ask("stored_parcels:write_keys", store)
    subprocess.run([sys.executable, "stored_script.py", store], cwd=HERE, check=True)


def elect(member: Member, kind: str, where: str) -> int:
    member.ask("mixed_shop:stand", kind, NAME, where)
    return member.ask("mixed_shop:elected", NAME)


def fill_store(temporary: Path, kind: str, url: str) -> None:
    """Leave cron's ledger, an election and, in SQL, keys and a node's row, as after a kill."""
    member = start(temporary)
    if kind == "redis":
        member.ask("stored_shop:write_history", url)  # so that each index has rows
    else:
        fill_keys(member, url)
        start(temporary, "listed", cluster=url, cluster_name="shop").kill()
    fill_ledger(member, url)
    elect(member, kind, url)
    member.kill()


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
        fill_ledger(member, "raft", place)
        member.ask("stored_shop:stop_cron")
        member.ask("mixed_shop:stand", "raft", place, "")
        member.ask("mixed_shop:elected", place)
        if place != "log":
            member.ask("stored_shop:stop_raft")
        member.kill()
    pack(data, target)


def raft_cluster(target: Path, temporary: Path) -> None:
    """The folders of three nodes: b has stopped because its state differs, and c was replaced."""
    data = temporary / "data"
    a, b, c = members = [start(temporary, short) for short in "abc"]
    names = [member.name for member in members]
    ask_all(members, "sees", names)
    c.ask("stored_shop:start_faulty", str(data / "c"))
    b.ask("stored_shop:start_faulty", str(data / "b"))
    a.ask("stored_shop:start_faulty", str(data / "a"), names)
    a.ask("otpy.ra:replace_member", "faulty", c.name)
    eventually(lambda: a.ask("otpy.ra:members_info", "faulty")[c.name]["status"] == "voter", 30.0)
    a.ask("stored_shop:command_faulty", "tricky")
    eventually(lambda: "its state differs" in b.complaints(), 60.0)
    for member in (b, a, c):  # b first, before it takes the leader's state
        member.ask("stored_shop:stop_raft")
        member.stop()
    pack(data, target)


def raft_backup(target: Path, temporary: Path) -> None:
    """A backup of elections, with a holder from before a restore and one from after it."""
    member, first = start(temporary), str(temporary / "first")
    member.ask("stored_shop:write_backup", first, str(target))
    member.stop()


def raft_epoch(target: Path, temporary: Path) -> None:
    """The folder of a member that was restored from a backup, and its last index."""
    member = start(temporary)
    sample = temporary / "sample"
    index = member.ask("stored_auctions:write_epoch", str(sample / "data"))
    member.kill()
    (sample / "index").write_text(f"{index}\n")
    pack(sample, target)


def default_ledger(target: Path, temporary: Path) -> None:
    """The folder ``~/.otpy/cron``, with the ledger of the jobs in ``/srv/shop``."""
    member = start(temporary)
    member.ask("stored_shop:start_cron", None, str(temporary), None)  # this file allows no "jobs"
    member.ask("stored_shop:write_cron", "log")
    (file,) = (temporary / ".otpy" / "cron").glob("*.db")
    member.ask("stored_shop:write_entries", "log", f"sqlite:///{file}")
    member.ask("stored_shop:write_replaced", "log", f"sqlite:///{file}")
    member.ask("stored_shop:stop_cron")
    member.stop()
    shutil.copytree(temporary / ".otpy" / "cron", target)


def postgres_tables(target: Path, temporary: Path) -> None:
    """A dump of a database with cron's ledger, an election, keys and the table of nodes."""
    with closing(postgres.Server()) as server:
        fill_store(temporary, "postgres", server.url())
        dump = [Path(postgres.INITDB).with_name("pg_dump"), "--inserts", "--no-owner", server.url()]
        lines = subprocess.run(dump, capture_output=True, text=True, check=True).stdout.splitlines()
    kept = [line for line in lines if line and not line.startswith(("--", "\\", "SET "))]
    target.write_text("\n".join(kept) + "\n")


def mysql_tables(target: Path, temporary: Path) -> None:
    """The same for MariaDB."""
    with closing(mariadb.Server(temporary)) as server:
        fill_store(temporary, "mariadb", server.url)
        options = ["--no-defaults", "--compact", "--hex-blob", f"--socket={server.socket}"]
        dump = ["mariadb-dump", *options, "jobs"]
        lines = subprocess.check_output(dump, text=True).splitlines()
    target.write_text("".join(f"{line}\n" for line in lines if not line.startswith("/*")))


def redis_keys(target: Path, temporary: Path) -> None:
    """The ledger and the election in Redis: its hashes and its sorted sets."""
    keys = {"hash": {}, "zset": {}}
    with closing(redis.Server(temporary)) as server:
        fill_store(temporary, "redis", server.url)
        for key in sorted(server.ask("KEYS", "*")):
            if server.ask("TYPE", key) == "hash":
                keys["hash"][key] = server.ask("HGETALL", key)
            else:
                members = server.ask("ZRANGE", key, 0, -1)
                keys["zset"][key] = {one: server.ask("ZSCORE", key, one) for one in members}
    target.write_text(json.dumps(keys, indent=2) + "\n")


def django_election(target: Path, temporary: Path) -> None:
    """The SQLite database of a Django project whose leader was killed."""
    member = start(temporary)
    elect(member, "django", str(temporary / "django.db"))
    member.kill()
    with closing(sqlite3.connect(temporary / "django.db")) as database:
        database.execute("VACUUM INTO ?", [str(target)])


def sqlite_elections(target: Path, temporary: Path) -> None:
    """The SQLite database of ``election.in_database``, with and without a schema, after a kill."""
    for short, kind in (("a", "sqlite"), ("tenant", "sqlite with schema")):
        member = start(temporary, short)
        elect(member, kind, str(temporary / "shop.db"))
        member.kill()
    with closing(sqlite3.connect(temporary / "shop.db")) as database:
        database.execute("VACUUM INTO ?", [str(target)])


def sqlite_renewal(target: Path, temporary: Path) -> None:
    """An SQLite database, and the file in which its leader has renewed while it was locked."""
    member = start(temporary)
    token = elect(member, "sqlite", str(temporary / "shop.db"))
    with closing(sqlite3.connect(temporary / "shop.db", isolation_level=None)) as database:
        database.execute("BEGIN IMMEDIATE")
        (renewal,) = eventually(lambda: [*temporary.glob(f"shop.db-*-{token}")], 30.0)
        member.kill()
        database.execute("ROLLBACK")
        target.mkdir()
        database.execute("VACUUM INTO ?", [str(target / "shop.db")])
    shutil.copy(renewal, target)


def election_of_lead(target: Path, temporary: Path) -> None:
    """The SQLite database of ``otpy lead``, while its program runs."""
    with leading_with(CURRENT, "a", temporary / "shop.db") as lead:
        lead.prints("token=")
        with closing(sqlite3.connect(temporary / "shop.db")) as database:
            database.execute("VACUUM INTO ?", [str(target)])


def lock_of_fence(target: Path, temporary: Path) -> None:
    """The lock that PostgreSQL has granted to a fenced transaction."""
    member = start(temporary)
    with closing(postgres.Server()) as server:
        lock = member.ask("stored_elections:lock_of_fence", server.url())
        member.kill()
    target.write_text(json.dumps(lock, indent=2) + "\n")


def result_in_postgres(function, target: Path, temporary: Path) -> None:
    """The result of a function of ``leaders.py``."""
    with closing(postgres.Server()) as server:
        result = function(partial(start, temporary), server.url())
    target.write_text(json.dumps(result, indent=2) + "\n")


def session_of_command(target: Path, temporary: Path) -> None:
    """The name that PostgreSQL shows for a session of the program of ``otpy lead``."""
    program = (
        "import psycopg, sys; "
        "print(*psycopg.connect(sys.argv[1]).execute('SHOW application_name').fetchone(), 'is it')"
    )
    with closing(postgres.Server()) as server:
        words = ["lead", NAME, "--once", "--", PYTHON, "-c", program, server.url()]
        env = own_home(temporary, OTPY_ELECTION=server.url())
        output = subprocess.check_output([PYTHON, "-m", "otpy", *words], cwd=temporary, env=env)
        ((table_oid,),) = server.sql("SELECT 'otpy_elections'::regclass::oid")
    (name,) = re.findall("(.*) is it", output.decode())
    session = {"election": NAME, "table_oid": table_oid, "application_name": name}
    target.write_text(json.dumps(session, indent=2) + "\n")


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
            elect(member, kind, server.url)
            if kind == "kubernetes":  # the first renewal notes the token
                eventually(lambda s=server, r=read: "annotations" in r(s)["metadata"], 30.0)
            records[kind] = read(server)
            member.kill()
    target.write_text(json.dumps(records, indent=2) + "\n")


def locks_of_once(target: Path, temporary: Path) -> None:
    """The locks that PostgreSQL and MariaDB have granted to ``election.once``."""
    member = start(temporary)
    with closing(postgres.Server()) as server:
        member.ask("stored_orders:begin_migration", "postgres", server.url())
        query = "SELECT classid::bigint << 32 | objid::bigint FROM pg_locks WHERE objsubid = 1"
        ((number,),) = server.sql(query)
        member.ask("stored_orders:finish_migration")
    log = temporary / "statements.log"  # MariaDB cannot list its locks without a plugin
    with closing(mariadb.Server(temporary, "--general-log", f"--general-log-file={log}")) as server:
        member.ask("stored_orders:begin_migration", "mariadb", server.url)
        (name,) = {*re.findall(r"GET_LOCK\('(otpy once .*?)'", log.read_text())}
        member.ask("stored_orders:finish_migration")
    member.stop()
    target.write_text(json.dumps({"postgres": number, "mariadb": name}, indent=2) + "\n")


def directory_of_nodes(target: Path, temporary: Path) -> None:
    """The directory in which one node has entered itself."""
    member = start(temporary)
    shutil.copytree(temporary / "nodes", target)
    member.stop()


def other_directories(target: Path, temporary: Path) -> None:
    """The directories of a named cluster, also below ``directory=``, and of unlisted nodes."""
    named = {"cookie": COOKIE, "cluster": "sqlite:///shop.db", "cluster_name": "shop"}
    with (
        patch.dict(os.environ, XDG_RUNTIME_DIR=str(temporary)),
        start_node("named@127.0.0.1", **named),
        start_node("below@127.0.0.1", directory=temporary / "given", **named),
        start_node("unlisted@127.0.0.1", cookie=COOKIE, discovery=[Static({})]),
    ):
        for folder in temporary.iterdir():
            name = folder.name.replace(f"otpy-nodes-{os.getuid()}", "otpy-nodes-UID")
            shutil.copytree(folder, target / name)


def leases(target: Path, temporary: Path) -> None:
    """The ``state_dir`` of a node that has granted a name three times, and the last token."""
    member = start(temporary, durable=True, lease_time=1.0)
    tokens = [member.ask("hold_lease", NAME, [member.name]) for _ in range(3)]
    member.kill()
    shutil.copytree(temporary / "state-a", target / "state")
    (target / "token").write_text(f"{tokens[-1]}\n")


def cookie(target: Path, temporary: Path) -> None:
    stored_cookie(temporary / "cookie")
    shutil.copyfile(temporary / "cookie", target)


def saved_keys(target: Path, temporary: Path) -> None:
    """A user's table with the states and versions that ``save_state`` got."""
    member = start(temporary)
    member.ask("mixed_keys:open_horde", str(temporary))
    for item in ("tea", "milk"):
        member.ask("mixed_keys:append", "Saved", "ann", item)
    member.stop()
    shutil.copy(temporary / "keys.db", target)


def stored_keys(target: Path, temporary: Path) -> None:
    """The table ``otpy_keys`` in SQLite."""
    member = start(temporary)
    fill_keys(member, f"sqlite:///{temporary}/store.db")
    member.stop()
    with closing(sqlite3.connect(temporary / "store.db")) as database:
        database.execute("VACUUM INTO ?", [str(target)])


def values(module: str, target: Path, temporary: Path) -> None:
    """The values of a module, as Raft or a durable server would store them."""
    member = start(temporary)
    member.ask(f"{module}:write_values", str(target))
    member.stop()


WRITERS = {
    "bid.json": partial(result_in_postgres, leaders.rows_of_a_bid),
    "cookie": cookie,
    "cron": default_ledger,
    "directories": other_directories,
    "django.db": django_election,
    "elections.db": sqlite_elections,
    "elections.json": election_records,
    "fence.json": lock_of_fence,
    "job-lock.json": partial(result_in_postgres, leaders.lock_of_job),
    "keys.db": saved_keys,
    "lead.db": election_of_lead,
    "leases": leases,
    "mysql.sql": mysql_tables,
    "nodes": directory_of_nodes,
    "once.json": locks_of_once,
    "postgres.sql": postgres_tables,
    "raft.backup": raft_backup,
    "raft-cluster.zip": raft_cluster,
    "raft-epoch.zip": raft_epoch,
    "raft.zip": raft_member,
    "redis.json": redis_keys,
    "renewal": sqlite_renewal,
    "session.json": session_of_command,
    "store.db": stored_keys,
    "ticks.json": partial(result_in_postgres, leaders.rows_of_ticks),
    "values": partial(values, "stored_shop"),
    "values-attributes": partial(values, "stored_auctions"),
    "values-commands": partial(values, "stored_commands"),
    "values-elections": partial(values, "stored_elections"),
    "values-fields": partial(values, "stored_fields"),
    "values-spread": partial(values, "stored_leaders"),
}

if __name__ == "__main__":
    Path(sys.argv[1]).mkdir(exist_ok=True)
    for name, write in WRITERS.items():
        if not Path(sys.argv[1], name).exists():
            with tempfile.TemporaryDirectory() as folder:
                write(Path(sys.argv[1], name), Path(folder))
