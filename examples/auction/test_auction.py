"""The application under a real uvicorn, which is killed while an auction is open."""

import json
import os
import re
import subprocess
import sys
import time
from collections.abc import Generator
from contextlib import closing, contextmanager
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

from otpy.testing import eventually

ROOT = Path(__file__).parents[2]
SERVER = [sys.executable, "-m", "uvicorn", "examples.auction.app:app", "--port", "0"]


@contextmanager
def server(folder: Path) -> Generator[str]:
    """Yield the address of a server with its database and a new log in a folder; then kill it."""
    own = dict.fromkeys(("HOME", "TMPDIR", "XDG_RUNTIME_DIR"), str(folder))  # no other node joins
    env = {**os.environ, **own, "AUCTION_STORE": f"sqlite:///{folder}/auctions.db"}
    log = folder / "log"
    with (
        log.open("w") as output,
        subprocess.Popen(SERVER, cwd=ROOT, env=env, stdout=output, stderr=output) as program,
    ):
        try:
            yield eventually(lambda: re.findall(r"on http://(\S+) ", log.read_text()), 60)[0]
        finally:
            program.kill()


def ask(address: str, method: str, path: str) -> Any:
    """Return the JSON of an answer with the status 200, or else the status."""
    with closing(HTTPConnection(address, timeout=60)) as connection:
        connection.request(method, f"/auctions/{path}")
        with connection.getresponse() as answer:
            return json.load(answer) if answer.status == 200 else answer.status


def interrupted_auction(folder: Path, seconds: int) -> str:
    """Return an item whose server was killed after a bid and before the auction's end."""
    item = f"vase{seconds}"
    with server(folder) as address:
        assert ask(address, "GET", item) == 404
        began = time.time()
        assert ask(address, "PUT", f"{item}?seconds={seconds}") == 204
        bid = ask(address, "POST", f"{item}/bids?bidder=ann&price=10")
    if time.time() - began >= seconds:  # the machine was too slow
        return interrupted_auction(folder, 3 * seconds)
    assert bid == 204
    return item


def test_an_auction_closes_after_a_restart_without_a_request(tmp_path: Path) -> None:
    item = interrupted_auction(tmp_path, 2)
    with server(tmp_path) as address:
        eventually(lambda: f"{item} goes to ann for 10" in (tmp_path / "log").read_text(), 60)
        assert ask(address, "POST", f"{item}/bids?bidder=bob&price=20") == 409
        lot = ask(address, "GET", item)
        assert (lot["status"], lot["bidder"], lot["price"]) == ("closed", "ann", 10)
