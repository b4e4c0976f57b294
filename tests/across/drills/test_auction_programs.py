"""The example of auctions under uvicorn, in programs that share one PostgreSQL."""

import json
import os
import re
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http.client import HTTPConnection

import pytest

from otpy.testing import eventually
from tests.helpers.paths import ROOT
from tests.helpers.servers import postgres

PATIENT = 120.0  # seconds; for a busy machine
UNCONNECTED = """
from fastapi import FastAPI
from examples.auction.app import app as example, children
from otpy import asgi

app = FastAPI(routes=example.routes, lifespan=asgi.lifespan(children))
"""


class Uvicorn:
    """A program with folders of its own, so that it finds no other one."""

    def __init__(self, folder, url, module, workers):
        folder.mkdir()
        (folder / "unconnected.py").write_text(UNCONNECTED)
        own = dict.fromkeys(("HOME", "TMPDIR", "XDG_RUNTIME_DIR"), str(folder))
        env = {name: value for name, value in os.environ.items() if not name.startswith("OTPY_")}
        env |= {**own, "AUCTION_STORE": url, "PYTHONPATH": str(ROOT)}
        line = [
            sys.executable,
            "-m",
            "uvicorn",
            f"{module}:app",
            "--port=0",
            f"--workers={workers}",
        ]
        self.log = (folder / "log").read_text
        with (folder / "log").open("w") as log:
            self.program = subprocess.Popen(
                line, cwd=folder, env=env, stdout=log, stderr=log, start_new_session=True
            )

    def ask(self, method, path):
        """Return the JSON of an answer with the status 200, or else the status."""
        address = eventually(lambda: re.findall(r"on http://(\S+) ", self.log()), PATIENT)[0]
        with closing(HTTPConnection(address, timeout=PATIENT)) as connection:
            connection.request(method, f"/auctions/{path}")
            with connection.getresponse() as answer:
                return json.load(answer) if answer.status == 200 else answer.status


@pytest.fixture
def start(tmp_path):
    if postgres.MISSING:
        pytest.skip(postgres.MISSING)
    started = []

    def start(module="examples.auction.app", workers=1):
        new = Uvicorn(tmp_path / str(len(started)), database.url(), module, workers)
        started.append(new)
        eventually(lambda: new.log().count("startup complete") >= workers, PATIENT)
        return new

    with closing(postgres.Server()) as database:
        yield start
        for one in started:
            os.killpg(one.program.pid, signal.SIGKILL)
            one.program.wait()


def test_two_programs_without_discovery_agree_on_the_price_and_the_winner(start):
    programs = start(), start()
    assert programs[0].ask("PUT", "vase?seconds=3600") == 204
    for price in range(1, 21):
        assert programs[price % 2].ask("POST", f"vase/bids?bidder=ann&price={price}") == 204
        assert [one.ask("GET", "vase")["price"] for one in programs] == [price, price]
    assert all("--discovery" in one.log() for one in programs)

    assert programs[0].ask("PUT", "lamp?seconds=2") == 204
    accepted = 0
    for price, program in enumerate(programs, 1):
        if program.ask("POST", f"lamp/bids?bidder=bob&price={price}") == 204:
            accepted = price
    eventually(lambda: all(x.ask("GET", "lamp")["status"] == "closed" for x in programs), PATIENT)
    sales = re.findall(r"lamp goes to \w+ for (\d+)", "".join(one.log() for one in programs))
    assert set(sales) == {str(accepted)}


@pytest.mark.parametrize("module", ["examples.auction.app", "unconnected"])
def test_four_workers_give_no_stale_answer(start, module):
    program = start(module, workers=4)
    assert program.ask("PUT", "vase?seconds=3600") == 204
    with ThreadPoolExecutor(8) as threads:
        for price in range(1, 61):
            assert program.ask("POST", f"vase/bids?bidder=ann&price={price}") == 204
            lots = threads.map(program.ask, ["GET"] * 8, ["vase"] * 8)
            assert {lot["price"] for lot in lots} == {price}
    assert module != "unconnected" or 'node="web"' in program.log()
