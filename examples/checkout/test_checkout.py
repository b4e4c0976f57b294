"""The application under a real uvicorn, which is killed during a payment."""

import json
import os
import re
import subprocess
import sys
from collections.abc import Generator
from contextlib import closing, contextmanager
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

from otpy.testing import eventually

ROOT = Path(__file__).parents[2]
SERVER = [sys.executable, "-m", "uvicorn", "examples.checkout.app:app", "--port", "0"]


@contextmanager
def server(folder: Path) -> Generator[str, None, None]:
    """Yield the address of a server with its database and a new log in a folder; then kill it."""
    own = dict.fromkeys(("HOME", "TMPDIR", "XDG_RUNTIME_DIR"), str(folder))  # no other node joins
    env = {**os.environ, **own, "CHECKOUT_STORE": f"sqlite:///{folder}/checkout.db"}
    log = folder / "log"
    with (
        log.open("w") as output,
        subprocess.Popen(SERVER, cwd=ROOT, env=env, stdout=output, stderr=output) as program,
    ):
        try:
            yield eventually(lambda: re.findall(r"on http://(\S+) ", log.read_text()), 60)[0]
        finally:
            program.kill()


def ask(address: str, path: str, key: str | None = None) -> Any:
    """Send a GET, or a POST with a key. Return the JSON of a success, or else the status."""
    with closing(HTTPConnection(address, timeout=60)) as connection:
        if key is None:
            connection.request("GET", path)
        else:
            connection.request("POST", path, headers={"Idempotency-Key": key})
        with connection.getresponse() as answer:
            return json.load(answer) if answer.status < 300 else answer.status


def charges(folder: Path) -> set[str]:
    return {*re.findall(r"charging visa with the key (\S+)\n", (folder / "log").read_text())}


def test_an_order_is_paid_once_in_spite_of_a_kill_and_repeated_requests(tmp_path: Path) -> None:
    def restock_and_order(address: str) -> None:
        assert ask(address, "/stock/tea?count=5", key="a") == 5
        assert ask(address, "/orders?item=tea&card=visa", key="b") == "/orders/b"

    with server(tmp_path) as address:
        assert ask(address, "/orders/b") == 404
        restock_and_order(address)
        first = eventually(lambda: charges(tmp_path), 60)

    with server(tmp_path) as address:
        restock_and_order(address)
        assert ask(address, "/orders?item=milk&card=visa", key="b") == 422
        eventually(lambda: ask(address, "/orders/b") == "paid", 60)
        assert charges(tmp_path) <= first
        assert ask(address, "/stock/tea") == 4
        assert [ask(address, "/orders/b/refund", key) for key in "ccd"] == [None, None, 409]
