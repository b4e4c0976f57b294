"""The shop of the guide to FastAPI runs on one machine, and on two hosts with one URL."""

import re
import urllib.request
from contextlib import ExitStack

from otpy.testing import eventually
from tests.across.docs.terminal import address_of, run_pytest, uvicorn
from tests.helpers.paths import DOCS
from tests.helpers.programs import own_home
from tests.helpers.waiting import until

PAGE = (DOCS / "from-asyncio.md").read_text()
SHOP = "\n".join(re.findall(r"```python shop\n(.*?)```", PAGE, re.DOTALL))
TEA, MILK = re.findall(r"\$ curl -X POST localhost:8000(\S+)\n(.*)", PAGE)
PEERS = """
from otpy import node

@app.post("/peers")
async def peers():
    return len(node.list_())
"""
TIMEOUT = 120  # seconds, for a busy machine


class Host:
    """A web server with its own home, whose nightly report is due every second."""

    def __init__(self, folder, cleanup, **variables):
        folder.mkdir()
        (folder / "shop.py").write_text(SHOP.replace("0 3 * * *", "* * * * * *") + PEERS)
        env = own_home(folder, **{"DATABASE_URL": None, **variables})
        self.server = cleanup.enter_context(uvicorn("shop:app", env))
        self.address = address_of(self.server)

    def post(self, path):
        with urllib.request.urlopen(self.address + path, b"", TIMEOUT) as answer:
            return answer.read().decode()


def test_the_shop_runs_without_a_database_server(tmp_path):
    with ExitStack() as cleanup:
        laptop = Host(tmp_path / "laptop", cleanup)
        for path, answer in (TEA, MILK):
            assert laptop.post(path) == answer
        laptop.server.prints("report for")


def test_a_cart_outlives_the_host_on_which_it_started(tmp_path, postgres_url):
    variables = dict.fromkeys(("DATABASE_URL", "OTPY_CLUSTER"), postgres_url)
    with ExitStack() as cleanup:
        first = Host(tmp_path / "first", cleanup, OTPY_HOST="127.0.0.1", **variables)
        path, answer = TEA
        assert first.post(path) == answer
        second = Host(tmp_path / "second", cleanup, OTPY_HOST="127.0.0.1", **variables)
        until(lambda: second.post("/peers") == "1", TIMEOUT)
        eventually(lambda: "report for" in first.server.text + second.server.text, TIMEOUT)
        first.server.close()
        until(lambda: second.post("/peers") == "0", TIMEOUT)
        path, answer = MILK
        assert second.post(path) == answer


def test_the_test_of_the_application_passes(tmp_path, own_cluster):
    (tmp_path / "shop.py").write_text(SHOP)
    (tmp_path / "test_carts.py").write_text(re.search(r"(?s)# test_carts.py\n(.*?)```", PAGE)[1])
    env = own_cluster | {"DATABASE_URL": f"sqlite:///{tmp_path}/test.db"}
    run_pytest(env=env)
