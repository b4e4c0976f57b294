"""A counter and its watchers, on a node of ``mixed_node``."""

from otpy import GenServer, Ok, gen_server, horde, process
from otpy.testing import eventually

PATIENT = 90.0  # seconds
KEYS = range(24)
SEEN = {key: [] for key in KEYS}


class Tally(GenServer, green=True):
    def init(self, key):
        horde.set_alarm(3600)  # so a start after a deletion would leave a row
        return Ok([0])

    def handle_alarm(self, tally):
        pass

    @gen_server.request
    def put(self, tally, count):
        tally[0] = count

    @gen_server.request(read_only=True)
    def get(self, tally):
        return tally[0]


def _watch(key):
    try:
        for count in horde.watch("lists", (Tally, key), Tally.get()):
            SEEN[key].append(count)
    except horde.KeyDeleted:
        SEEN[key].append("deleted")


def watch():
    for key in KEYS:
        process.spawn(_watch, key, green=True)
    have_seen([0])


def put(count):
    for key in KEYS:
        horde.call("lists", (Tally, key), Tally.put(count), PATIENT, request_id=count)


def delete():
    for key in KEYS:
        horde.delete("lists", (Tally, key), PATIENT)


def count_rows():
    return len(horde.stored_keys("lists", Tally, timeout=PATIENT))


def have_seen(values):
    eventually(lambda: all(len(seen) >= len(values) for seen in SEEN.values()), PATIENT)
    assert all(seen == values for seen in SEEN.values()), SEEN
