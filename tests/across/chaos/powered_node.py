"""A node that stores something on a disk, prints a result, and waits for the power cut.

``python powered_node.py WHAT DISK``. Each run continues with what the last one has left.
"""

import sys
from pathlib import Path

from otpy import (
    GenServer,
    Global,
    Ok,
    gen_server,
    global_,
    horde,
    ra,
    start_node,
    supervisor,
)
from otpy.testing import eventually

NODE = "a@127.0.0.1"
TIMEOUT = 100


class Counter(ra.Machine):
    def init(self, config):
        return 0

    def apply(self, meta, command, state):
        return state + command, state + command


class Wallet(GenServer):
    def init(self, user):
        return Ok({"paid": 0})

    @gen_server.request
    def pay(self, wallet):
        wallet["paid"] += 1
        return wallet["paid"]


class Holder(GenServer, name=Global("job", quorum=[NODE])):
    def init(self, tokens):
        tokens.append(global_.lease("job").token)
        return Ok(None)


def cookie(disk):
    return (disk / ".otpy" / "cookie").read_text()


def raft(disk):
    ra.start_link(disk / "data" / "raft", clusters=[ra.ClusterSpec("hits", Counter, [NODE])])
    return ra.process_command("hits", 1, timeout=TIMEOUT).reply


def lease(disk):
    tokens = []
    supervisor.start_link([(Holder, tokens)])
    return eventually(lambda: tokens, TIMEOUT)[0]


def sqlite(disk):
    supervisor.start_link([horde.child_spec(name="shop", store=f"sqlite:///{disk}/shop.db")])
    return horde.call("shop", (Wallet, "ann"), Wallet.pay(), timeout=TIMEOUT)


def main(what, disk):
    store = {"cookie": cookie, "raft": raft, "lease": lease, "sqlite": sqlite}[what]
    options = {"state_dir": disk / "data" / "state", "lease_time": 2} if what == "lease" else {}
    with start_node(NODE, discovery=[], **options) as node, node.attached():
        print(f"result {store(disk)}.", flush=True)
        sys.stdin.read()


if __name__ == "__main__":
    main(sys.argv[1], Path(sys.argv[2]))
