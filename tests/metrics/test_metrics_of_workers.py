"""The worker that gets a scrape answers for all workers of its server, and for no other node."""

import re
from contextlib import ExitStack

import pytest
from prometheus_client.parser import text_string_to_metric_families

from otpy.testing import eventually
from tests.helpers.logs import without_watchdog
from tests.helpers.waiting import until
from tests.helpers.web_servers import GUNICORN, PATIENT_UVICORN, serving
from tests.metrics.scraping import get

APP = """
from prometheus_client import REGISTRY, Gauge, make_asgi_app
from otpy import GenServer, Global, Ok, asgi, gen_server, metrics

class Job(GenServer):
    @classmethod
    def start_link(cls, arg):
        return gen_server.start_link(cls, arg, name=Global("job"))
    def init(self, arg):
        return Ok(arg)

Gauge("shop_open", "Its label has the name of otpy's", ["worker"]).labels("ann").set(1)
REGISTRY.register(metrics.collector())
PAGES = {"/app": metrics.app(), "/own": metrics.app(workers=False), "/client": make_asgi_app()}

async def pages(scope, receive, send):
    await PAGES[scope["path"]](scope, receive, send)

app = asgi.Lifespan(pages, [(Job, None)], strategy="one_for_one", node="web")
"""


def series(address, name):
    families = list(text_string_to_metric_families(get(address)[0]))
    assert len({one.name for one in families}) == len(families)
    return [sample for one in families for sample in one.samples if sample.name == name]


@pytest.mark.parametrize(
    "command",
    [
        (*PATIENT_UVICORN, "--workers", "3"),
        pytest.param((*GUNICORN, "-w", "3"), marks=pytest.mark.always),
    ],
    ids=lambda words: words[0],
)
def test_each_scrape_has_all_workers_of_the_server(command, tmp_path):
    (tmp_path / "served.py").write_text(APP)

    def start(name, *words):
        stack.enter_context(serving(words, tmp_path, log=name))
        return (tmp_path / name).read_text

    with ExitStack() as stack:
        log = start("log", *command)
        eventually(lambda: log().count("startup complete") == 3, 60.0)
        (tmp_path / "beside.py").write_text("children = []")
        other_log = start("other log", "otpy", "run", "beside:children")
        eventually(lambda: " runs beside:children" in other_log(), 60.0)
        address = re.search(r"http://127.0.0.1:\d+", log())[0]

        def leaders(page):
            return sorted(one.value for one in series(address + page, "otpy_leader"))

        until(lambda: leaders("/app") == [0, 0, 1])
        assert [leaders(page) for page in ("/app", "/client") * 3] == [[0, 0, 1]] * 6
        shops = series(f"{address}/app", "shop_open")
        assert len({one.labels["worker"] for one in shops}) == 3
        assert {one.labels["exported_worker"] for one in shops} == {"ann"}
        assert [one.labels for one in series(f"{address}/own", "otpy_ready")] == [{}]
        assert not re.search("WARNING|ERROR", without_watchdog(other_log()))
