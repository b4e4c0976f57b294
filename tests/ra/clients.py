"""Clients that read and write a register while its cluster is harmed, and note what they see."""

import random
import threading
import time

from otpy import At, Down, process, ra
from tests.ra.machines import value

CLUSTER = "register"
CLIENTS = 8  # so many that batchers take some of their commands
FINISHED = threading.Event()


def play(nodes, seed):
    """Return the history of some clients on this node, as ``linearizable`` wants it."""
    history = []

    def run(client):
        dice, number = random.Random(seed * 100 + client), 0
        while not FINISHED.is_set():
            number += 1
            members = [At(CLUSTER, name) for name in dice.sample(nodes, len(nodes))]
            call = one_call(members, dice, client, client * 1_000_000 + number)
            if call is not None:
                history.append(call)
            process.sleep(dice.random() * 0.03)

    for client in range(CLIENTS):
        process.spawn_monitor(run, client, green=client % 2 == 0)
    assert [process.receive(Down).reason for _ in range(CLIENTS)] == ["normal"] * CLIENTS
    return history


def finish():
    """Let ``play`` return."""
    FINISHED.set()


def leader(members):
    """Return the leader's node, or None."""
    try:
        return ra.members(members, timeout=1.0)[1]
    except ra.NotDone:
        return None


def one_call(members, dice, client, number):
    """Make a call; None if it has surely had no effect and no answer."""
    began = time.monotonic()
    writes = dice.random() < 0.5
    try:
        if writes:
            ra.process_command(members, number, timeout=3.0)
            return (client, began, time.monotonic(), ("write", number), None)
        found = ra.consistent_query(members, value, timeout=3.0).value
        return (client, began, time.monotonic(), ("read",), found)
    except ra.MaybeDone:
        return (client, began, None, ("write", number), None)
    except ra.NotDone:
        return None
