"""A request that kills the node of its receiver. The host "a" only sends, so it survives."""

import os
import signal
from pathlib import Path

from otpy import GenServer, MaybeHandled, Ok, gen_server, horde
from otpy.testing import record

PATIENT = 120.0  # seconds; for a busy machine


class Image(GenServer):
    def init(self, key):
        return Ok([])

    @gen_server.request
    def resize(self, sizes, size, kills):
        """Kill the node in each of the first attempts, as a lack of memory would."""
        record("attempt", size)
        for number in range(kills):
            mark = Path(os.environ["SHARED"], f"kill {number}")
            if not mark.exists():
                mark.touch()
                os.kill(os.getpid(), signal.SIGKILL)
        sizes.append(size)
        return sizes


class Album(GenServer):
    def init(self, key):
        return Ok(None)

    @gen_server.request
    def upload(self, state):
        horde.tell("images", (Image, 1), Image.resize("large", kills=1))
        horde.tell("images", (Image, 1), Image.resize("small", kills=0), then=Album.resized)

    @gen_server.request
    def resized(self, state, sizes):
        record("resized", sizes=sizes)


def children():
    name = "albums" if os.environ["HOST"] == "a" else "images"
    return [horde.child_spec(name=name, store=os.environ["STORE"], takeover_after=0.5)]


def upload():
    horde.call("albums", (Album, 1), Album.upload(), PATIENT)


def resize(size, kills):
    try:
        return horde.call("images", (Image, 1), Image.resize(size, kills), PATIENT, request_id=size)
    except MaybeHandled:
        return "maybe handled"
