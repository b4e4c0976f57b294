"""What ``test_arguments.py`` has its nodes do."""

from hashlib import sha256
from tempfile import TemporaryDirectory
from unittest import mock

from otpy import At, GenServer, NotHandled, Ok, gen_server, horde, supervisor
from otpy.horde._tasks.ids import DerivedIds
from otpy.testing import eventually

WAIT = 60.0
LAMPS = [f"lamp {number:100}" for number in range(600)]  # more text than a hashed slice holds


def ship(items):
    pass


class Before(GenServer):
    def init(self, arg):
        return Ok([])

    @gen_server.request
    def sell(self, sold, item, note=None):
        sold.append(item)
        return len(sold)


class After(Before):
    @gen_server.request
    def sell(self, sold, item, note=None, dry_run=False):
        return "dry" if dry_run else super().sell(sold, item)

    @gen_server.request
    def begin(self, sold):
        horde.start_task(After.continue_())

    @gen_server.request
    def continue_(self, sold):
        horde.start_task(After.sell(LAMPS, "soon", False), after=3600)
        horde.tell("arguments", (After, 2), After.sell(LAMPS, "now", False))
        horde.start_task(ship, LAMPS, after=3600)


def start():
    gen_server.start(Before, None, name="before")
    gen_server.start(After, None, name="after")


def sell(name, node, arguments):
    try:
        return gen_server.call(At(name, node), After.sell("lamp", **arguments), WAIT)
    except NotHandled as error:
        return error.reason[1]


def sources_of_derived_ids():
    """Return hashes of the bytes behind the ids of a timer, a saved request and a task."""
    with (
        TemporaryDirectory() as folder,
        mock.patch.object(DerivedIds, "next", autospec=True, side_effect=DerivedIds.next) as spy,
    ):
        store = f"sqlite:///{folder}/keys.db"
        tree = supervisor.start_link([horde.child_spec(name="arguments", store=store)])
        horde.call("arguments", (After, 1), After.begin(), WAIT)
        eventually(lambda: spy.call_count == 3, WAIT)
        supervisor.stop(tree)
    return [sha256(one.args[2]).hexdigest() for one in spy.call_args_list]
