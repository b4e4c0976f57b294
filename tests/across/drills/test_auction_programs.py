"""The example of auctions under uvicorn, in programs that share one PostgreSQL."""

import json
import re
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import cached_property
from http.client import HTTPConnection

import pytest

from otpy.testing import eventually
from tests.across.drills.programs import alone
from tests.helpers import programs
from tests.helpers.programs import PYTHON
from tests.helpers.waiting import until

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
        line = [PYTHON, "-m", "uvicorn", f"{module}:app", "--port=0", f"--workers={workers}"]
        # By default uvicorn kills a worker that is silent for five seconds, as on a busy machine.
        line.append(f"--timeout-worker-healthcheck={PATIENT:.0f}")
        env, log = alone(folder, AUCTION_STORE=url), folder / "log"
        self.log = log.read_text
        self.program = programs.start(line, cwd=folder, env=env, log=log, start_new_session=True)

    @cached_property
    def address(self):
        return eventually(lambda: re.findall(r"on http://(\S+) ", self.log()), PATIENT)[0]

    def ask(self, method, path):
        """Return the JSON of an answer with the status 200, or else the status."""
        with closing(HTTPConnection(self.address, timeout=PATIENT)) as connection:
            connection.request(method, f"/auctions/{path}")
            with connection.getresponse() as answer:
                return json.load(answer) if answer.status == 200 else answer.status


@pytest.fixture
def start(tmp_path, own_server):
    database = own_server("postgres")
    started = []

    def start(module="examples.auction.app", workers=1):
        new = Uvicorn(tmp_path / str(len(started)), database.url(), module, workers)
        started.append(new)
        eventually(lambda: new.log().count("startup complete") >= workers, PATIENT)
        return new

    yield start
    for one in started:
        programs.end(one.program)


def test_two_programs_without_discovery_agree_on_the_price_and_the_winner(start):
    both = start(), start()
    assert both[0].ask("PUT", "vase?seconds=3600") == 204
    for price in range(1, 21):
        assert both[price % 2].ask("POST", f"vase/bids?bidder=ann&price={price}") == 204
        assert [one.ask("GET", "vase")["price"] for one in both] == [price, price]
    assert all("--discovery" in one.log() for one in both)

    assert both[0].ask("PUT", "lamp?seconds=2") == 204
    accepted = 0
    for price, program in enumerate(both, 1):
        if program.ask("POST", f"lamp/bids?bidder=bob&price={price}") == 204:
            accepted = price
    until(lambda: all(x.ask("GET", "lamp")["status"] == "closed" for x in both), PATIENT)
    sales = re.findall(r"lamp goes to \w+ for (\d+)", "".join(one.log() for one in both))
    assert set(sales) == {str(accepted)}


@pytest.mark.parametrize("module", ["examples.auction.app", "unconnected"])
@pytest.mark.parametrize("bids", [20, pytest.param(60, marks=pytest.mark.full_run)])
def test_four_workers_give_no_stale_answer(start, module, bids):
    program = start(module, workers=4)
    assert program.ask("PUT", "vase?seconds=3600") == 204
    with ThreadPoolExecutor(8) as threads:
        for price in range(1, bids + 1):
            assert program.ask("POST", f"vase/bids?bidder=ann&price={price}") == 204
            lots = threads.map(program.ask, ["GET"] * 8, ["vase"] * 8)
            assert {lot["price"] for lot in lots} == {price}
    assert module != "unconnected" or 'node="web"' in program.log()
