"""The application under a real uvicorn: killed during a payment, and in two copies."""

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
from urllib.parse import quote

from otpy.testing import eventually

ROOT = Path(__file__).parents[2]
SERVER = [sys.executable, "-m", "uvicorn", "examples.checkout.app:app", "--port", "0"]


@contextmanager
def server(folder: Path, log: str = "log") -> Generator[Path]:
    """Start a server with its database in a folder, and yield its new log; then kill it."""
    own = dict.fromkeys(("HOME", "TMPDIR", "XDG_RUNTIME_DIR"), str(folder))  # no other node joins
    env = {**os.environ, **own, "CHECKOUT_STORE": f"sqlite:///{folder}/checkout.db"}
    with (
        (folder / log).open("w") as output,
        subprocess.Popen(SERVER, cwd=ROOT, env=env, stdout=output, stderr=output) as program,
    ):
        try:
            yield folder / log
        finally:
            program.kill()


def address_in(log: Path) -> str:
    return str(eventually(lambda: re.findall(r"on http://(\S+) ", log.read_text()), 60)[0])


def ask(address: str, path: str, key: str | None = None) -> Any:
    """Send a GET, or a POST with a key. Return the JSON of a 200, or else the status."""
    with closing(HTTPConnection(address, timeout=60)) as connection:
        if key is None:
            connection.request("GET", path)
        else:
            connection.request("POST", path, headers={"Idempotency-Key": key})
        with connection.getresponse() as answer:
            return json.load(answer) if answer.status == 200 else answer.status


def charges(folder: Path) -> set[str]:
    return {*re.findall(r"charging visa with the key (\S+)\n", (folder / "log").read_text())}


def test_an_order_is_paid_once_in_spite_of_a_kill_and_repeated_requests(tmp_path: Path) -> None:
    def restock_and_order(address: str) -> None:
        assert ask(address, "/stock/tea?count=5", key="a") == 5
        assert ask(address, "/orders?item=tea&card=visa&wait=0", key="b") == 202

    with server(tmp_path) as log:
        address = address_in(log)
        assert ask(address, "/orders/b") == 404
        restock_and_order(address)
        first = eventually(lambda: charges(tmp_path), 60)

    with server(tmp_path) as log:
        address = address_in(log)
        restock_and_order(address)
        assert ask(address, "/orders?item=milk&card=visa", key="b") == 422
        eventually(lambda: ask(address, "/orders/b") == "paid", 60)
        assert charges(tmp_path) <= first
        assert ask(address, "/stock/tea") == 4
        assert [ask(address, "/orders/b/refund", key) for key in "ccd"] == [202, 202, 409]


def test_two_copies_answer_with_the_outcome_and_list_the_same_orders(tmp_path: Path) -> None:
    with server(tmp_path, "first") as first_log, server(tmp_path, "second") as second_log:
        first, second = address_in(first_log), address_in(second_log)
        assert ask(first, "/stock/tea?count=2", key="a") == 2
        for name, item, card, status in [
            ("ann", "tea", "visa", "paid"),
            ("bob", "tea", "expired", "declined"),
            ("eve", "milk", "visa", "sold out"),
        ]:
            for address in (first, second):
                assert ask(address, f"/orders?item={item}&card={card}&wait=25", name) == status
            listed = ask(second, f"/orders?status={quote(status)}")
            assert listed == [{"name": name, "item": item, "status": status}]

        assert ask(first, "/orders/nobody/refund", key="b") == 409
        assert ask(first, "/orders?status=unknown") == []
        assert ask(first, "/orders?status=misspelt") == 422
