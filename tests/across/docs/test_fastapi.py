"""The shop of the guide to FastAPI runs on one machine, and on two hosts with one URL."""

import os
import re
import subprocess
import sys
import urllib.request
from contextlib import ExitStack

from otpy.testing import eventually
from tests.helpers.paths import DOCS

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
        env = {name: value for name, value in os.environ.items() if name != "DATABASE_URL"}
        env |= dict.fromkeys(("HOME", "TMPDIR", "XDG_RUNTIME_DIR"), str(folder)) | variables
        command = [sys.executable, "-m", "uvicorn", "shop:app", "--port", "0"]
        self.log = folder / "log"
        with self.log.open("wb") as log:
            self.process = subprocess.Popen(command, cwd=folder, env=env, stdout=log, stderr=log)
        cleanup.callback(self.kill)
        (self.address,) = eventually(lambda: self.printed(r"running on (http://\S+)"), TIMEOUT)

    def printed(self, pattern):
        return re.findall(pattern, self.log.read_text())

    def post(self, path):
        with urllib.request.urlopen(self.address + path, b"", TIMEOUT) as answer:
            return answer.read().decode()

    def kill(self):
        self.process.kill()
        self.process.wait()


def test_the_shop_runs_without_a_database_server(tmp_path):
    with ExitStack() as cleanup:
        laptop = Host(tmp_path / "laptop", cleanup)
        for path, answer in (TEA, MILK):
            assert laptop.post(path) == answer
        eventually(lambda: laptop.printed("report for"), TIMEOUT)


def test_a_cart_outlives_the_host_on_which_it_started(tmp_path, postgres_url):
    variables = dict.fromkeys(("DATABASE_URL", "OTPY_CLUSTER"), postgres_url)
    with ExitStack() as cleanup:
        first = Host(tmp_path / "first", cleanup, OTPY_HOST="127.0.0.1", **variables)
        path, answer = TEA
        assert first.post(path) == answer
        second = Host(tmp_path / "second", cleanup, OTPY_HOST="127.0.0.1", **variables)
        eventually(lambda: second.post("/peers") == "1", TIMEOUT)
        eventually(lambda: first.printed("report for") or second.printed("report for"), TIMEOUT)
        first.kill()
        eventually(lambda: second.post("/peers") == "0", TIMEOUT)
        path, answer = MILK
        assert second.post(path) == answer


def test_the_test_of_the_application_passes(tmp_path, own_cluster):
    (tmp_path / "shop.py").write_text(SHOP)
    (tmp_path / "test_carts.py").write_text(re.search(r"(?s)# test_carts.py\n(.*?)```", PAGE)[1])
    env = own_cluster | {"DATABASE_URL": f"sqlite:///{tmp_path}/test.db"}
    subprocess.run(
        [sys.executable, "-m", "pytest"], cwd=tmp_path, env=env, check=True, timeout=TIMEOUT
    )
