"""Release 2 of the bank: its classes have new fields and another order, and it can withdraw.

``WITHDRAW`` says whether clients send the new command, and whether as a "class" or as a "tuple".
"""

import os
import re
from dataclasses import dataclass

from otpy import node, process, ra

ACCOUNTS = 5
TIMEOUT = 20.0  # seconds; for a busy machine


@dataclass(frozen=True)
class Deposit:
    cents: int
    number: int
    account: int
    memo: str = ""


@dataclass(frozen=True)
class Withdraw:
    number: int
    account: int
    cents: int


@dataclass
class Account:
    bookings: int
    balance: int
    currency: str = "EUR"


class Bank(ra.Machine):
    def init(self, config):
        return {"accounts": [Account(0, 0) for _ in range(ACCOUNTS)], "journal": []}

    def apply(self, meta, command, state):
        match command:
            case Deposit(number=number, account=account, cents=cents):
                return book(state, number, account, cents)
            case Withdraw(number, account, cents) | ("withdraw", number, account, cents):
                return book(state, number, account, -cents)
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
    account, cents, form = number % ACCOUNTS, 100 + number % 97, os.environ.get("WITHDRAW")
    if form and number % 3 == 0:
        fields = (number, account, cents)
        command = Withdraw(*fields) if form == "class" else ("withdraw", *fields)
    else:
        command = Deposit(number=number, account=account, cents=cents)
    return ra.process_command("bank", command, timeout=TIMEOUT).reply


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


def operate():
    """Fail an overdraft, which both releases refuse, if this node's member asks for that."""
    stopped = ra.key_metrics("bank").get("stopped") or ""
    if asked := re.search(r"overdrawn.*fail_command\('bank', (\d+)\)", stopped):
        ra.fail_command("bank", int(asked[1]))


def voters():
    return sum(one["status"] == "voter" for one in ra.members_info("bank").values())


def crash_store():
    """Kill the process that owns the Raft members of this node and their disk."""
    if (pid := process.whereis("ra")) is not None:
        process.exit(pid, "kill")
