"""A bank on Raft, in its first release. Every node runs the same children."""

import os
from contextlib import suppress
from dataclasses import dataclass

from otpy import node, process, ra

ACCOUNTS = 5
TIMEOUT = 20.0  # seconds; for a busy machine


@dataclass(frozen=True)
class Deposit:
    number: int
    account: int
    cents: int


@dataclass
class Account:
    balance: int
    bookings: int


class Bank(ra.Machine):
    def init(self, config):
        return {"accounts": [Account(0, 0) for _ in range(ACCOUNTS)], "journal": []}

    def apply(self, meta, command, state):
        match command:
            case Deposit(number=number, account=account, cents=cents):
                return book(state, number, account, cents)
            case "overdraw":
                book(state, 0, 0, -1)  # the failure must undo this
                raise ValueError("overdrawn")
            case _:
                raise ValueError(f"unknown command {command!r}")


def book(state, number, account, cents):
    found = state["accounts"][account]
    found.balance += cents
    found.bookings += 1
    state["journal"].append((number, cents))
    return state, (cents, found.balance)


def children():
    nodes = os.environ["NODES"]
    bank = ra.ClusterSpec("bank", Bank, int(nodes) if nodes.isdecimal() else nodes.split())
    timings = ra.Timings(snapshot_entries=int(os.environ["SNAPSHOT"]), kept_entries=20)
    return [ra.child_spec(os.environ["DATA"], timings=timings, clusters=[bank])]


def request(number):
    """Book an amount; return it with the new balance."""
    if os.environ.get("FAILING") and number % 3 == 1:
        return ra.process_command("bank", "overdraw", timeout=TIMEOUT).reply
    deposit = Deposit(number=number, account=number % ACCOUNTS, cents=100 + number % 97)
    return ra.process_command("bank", deposit, timeout=TIMEOUT).reply


def summary(state):
    return state["journal"], [(one.balance, one.bookings) for one in state["accounts"]]


def books():
    """Return the journal and the accounts of this node's member."""
    return ra.local_query("bank", summary).value


def leader():
    return ra.consistent_query("bank", len).leader


def lead():
    """Ask for this node's member to lead; return whether it does."""
    if leader() != node.self_():
        ra.transfer_leadership("bank", node.self_())
    return leader() == node.self_()


def hang_before_a_failure():
    """Block this node's machine, and put a command into the log on which it would raise."""
    with suppress(ra.RaftError):
        ra.local_query("bank", lambda state: process.sleep(3600), timeout=0.1)
    with suppress(ra.RaftError):
        ra.process_command("bank", "overdraw", timeout=0.5)


def voters():
    return sum(one["status"] == "voter" for one in ra.members_info("bank").values())


def crash_store():
    """Kill the process that owns the Raft members of this node and their disk."""
    if (pid := process.whereis("ra")) is not None:
        process.exit(pid, "kill")
