"""A node that starts again and again, and publishes itself when the test says so."""

import itertools
import os
import sys
import time
from types import SimpleNamespace

from otpy import asgi, start_node, supervisor
from otpy._joining import listing, meeting
from otpy._joining.listing import TableListing
from tests.joining.hosts.programs.service import Job

STEPS = itertools.count()


def wait_for_the_others():
    input(f"at step {next(STEPS)}.\n")


def publish_with_the_others():
    meet = TableListing.meet

    def meet_at_once(self, seconds):
        wait_for_the_others()
        meet(self, seconds)

    TableListing.meet = meet_at_once


def read_before_the_commit():
    """Plant the mistake, with the worst order of events: all nodes read, and then all write."""

    def renew(self):
        self._read()
        wait_for_the_others()
        self.table.write(self._me)

    TableListing._renew = renew
    TableListing._refresh = lambda *_: None  # on a slow machine a read might precede the job


def stall_while_dialing():
    """Make each look at the clock find it later by more than a script gets to accept TCP."""
    stalls = itertools.count(step=2 * meeting.ACCEPT_TIME)
    clock = SimpleNamespace(monotonic=lambda: time.monotonic() + next(stalls))
    listing.clocks = meeting.clocks = clock


def start(kind):
    if kind != "service":
        return start_node("app", cluster=os.environ["OTPY_CLUSTER"])
    return asgi.worker_node("app")()


def main(kind):
    if kind == "mutant":
        read_before_the_commit()
    else:
        publish_with_the_others()
    if kind == "stalled script":
        stall_while_dialing()
    while True:
        with start(kind) as node, node.attached():
            supervisor.start_link([Job])
            wait_for_the_others()


if __name__ == "__main__":
    main(sys.argv[1])
