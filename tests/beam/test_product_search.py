"""The example with a model: an Elixir application asks it, through its web server."""

import json
import threading
import urllib.error
import urllib.parse
import urllib.request
from pathlib import Path

import pytest

from examples.product_search.search import Search
from otpy import supervisor
from tests.beam.nodes import COOKIE, python
from tests.helpers import programs
from tests.helpers.paths import ROOT
from tests.helpers.programs import PYTHON, own_home
from tests.helpers.waiting import until

EXAMPLE = ROOT / "examples" / "product_search"
MODULES = ("search.ex", "search_controller.ex")
STAND_IN = Path(__file__).with_name("shop_web.exs")
PROGRAM = [PYTHON, "-m", "examples.product_search"]


@pytest.fixture(scope="module")
def shop(one_elixir):
    """Return a function that sends a search to the controller."""
    for file in (STAND_IN, *(EXAMPLE / file for file in MODULES)):
        assert not one_elixir.run(f'Code.compile_file("{file}")').startswith("**"), file
    port = int(one_elixir.run("ShopWeb.Endpoint.start()"))

    def get(text):
        query = urllib.parse.urlencode({"q": text})
        page = f"http://127.0.0.1:{port}/shop/Elixir.ShopWeb.Endpoint:search?{query}"
        try:
            with urllib.request.urlopen(page, timeout=60) as answer:
                return answer.status, json.load(answer)
        except urllib.error.HTTPError as error:
            return error.code, json.load(error)

    yield get
    one_elixir.run(f":inets.stop(:httpd, {{{{127, 0, 0, 1}}, {port}}})")


@pytest.fixture
def search_node(epmd):
    """The node that Elixir asks, without a model. The test is one of its processes."""
    with python(epmd, "search") as started, started.attached():
        yield started


def measure(queries):
    """Stand in for the model."""
    if any(query.text == "bad" for query in queries):
        raise ArithmeticError("no such text")
    return [[(len(query.text), 1.0)] for query in queries]


def start(load):
    return supervisor.start_link([(Search, load)], strategy="one_for_one")


def test_a_controller_asks_the_model_and_the_model_comes_back(epmd, elixir, shop, tmp_path):
    # This import skips the test where the model's packages are missing.
    from examples.product_search.test_catalogue import folder_of_the_model

    folder_of_the_model()

    def best():
        status, answer = shop("a present for a toddler")
        return answer["products"][0]["id"] if status == 200 else (status, answer["error"])

    away = (503, "The search is not available now.")
    assert best() == away
    # The model is in the cache of the user's real home.
    env = own_home(tmp_path, HOME=Path.home(), ERL_EPMD_PORT=epmd.port, BEAM_COOKIE=COOKIE)
    with programs.running(PROGRAM, cwd=ROOT, env=env):
        until(lambda: best() == 19)
        assert elixir.run('GenServer.stop({:search, :"search@127.0.0.1"}, :broken)') == ":ok"
        until(lambda: best() == 19)
    assert best() == away


def test_elixir_gets_time_outs_while_the_model_loads_and_the_node_answers(
    elixir, shop, search_node
):
    loaded = threading.Event()
    start(lambda: loaded.wait() and measure)
    try:
        assert elixir.run('Shop.Search.products("tea", 1, 100)') == "{:error, :timeout}"
        assert elixir.run('Node.ping(:"search@127.0.0.1")') == ":pong"
    finally:
        loaded.set()
    assert elixir.run('Shop.Search.products("tea", 1, 60_000)') == "{:ok, [{3, 1.0}]}"


def test_elixir_gets_the_reason_of_a_failed_call(elixir, shop, search_node):
    start(lambda: measure)
    assert elixir.run('Shop.Search.products("tea", 0)') == (
        '{:error, {:badarg, "limit: expected 1 to 100, got 0"}}'
    )
    assert elixir.run("Shop.Search.products(<<255>>)") == (
        '{:error, {:badarg, "text: expected UTF-8"}}'
    )
    failed = elixir.run('Shop.Search.products("bad", 1, 60_000)')
    assert failed.startswith('{:error, {%RuntimeError{message: "(ArithmeticError) no such text"}')
    until(lambda: elixir.run('Shop.Search.products("tea")') == "{:ok, [{3, 1.0}]}")


def test_each_of_many_processes_of_elixir_gets_its_own_answer(elixir, shop, search_node):
    start(lambda: measure)
    code = """
    1..100
    |> Task.async_stream(&Shop.Search.products(String.duplicate("x", &1), 1, 60_000),
      max_concurrency: 100, timeout: :infinity)
    |> Enum.map(fn {:ok, {:ok, [{size, 1.0}]}} -> size end) == Enum.to_list(1..100)
    """
    assert elixir.run(code) == "true"
