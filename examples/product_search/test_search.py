"""The search in virtual time, with a model that only measures texts."""

from collections.abc import Callable, Sequence

import pytest

from examples.product_search.search import BATCH, MAX_WAITING_CALLS, Found, Query, Search
from otpy import CallExit, Crash, gen_server, process, supervisor, task
from otpy.testing import Simulation


class Model:
    """Takes a second for each run."""

    def __init__(self) -> None:
        self.runs: list[int] = []
        self.loaded = 0

    def load(self) -> "Model":
        process.sleep(3)
        self.loaded += 1
        return self

    def __call__(self, queries: Sequence[Query]) -> list[Found]:
        process.sleep(1)
        self.runs.append(len(queries))
        if any(query.text == "bad" for query in queries):
            raise ArithmeticError("no such text")
        return [[(len(query.text), 1.0)] for query in queries]


def beside(body: Callable[[Model], None]) -> None:
    """Run ``body`` beside a search, under a few seeds: each draws another order of events."""

    def run() -> None:
        model = Model()
        sup = supervisor.start_link([(Search, model.load)], strategy="one_for_one")
        body(model)
        supervisor.stop(sup)

    for seed in range(10):
        Simulation(seed=seed).run(run)


def search(text: str) -> object:
    return gen_server.call("search", Query(text, 1), timeout=60)


def search_at_once(texts: Sequence[str]) -> list[object]:
    return task.await_many([task.async_(search, text) for text in texts], timeout=60)


def test_calls_that_come_together_are_answered_together() -> None:
    def body(model: Model) -> None:
        answers = search_at_once(["x" * size for size in range(40)])
        assert answers == [("ok", [(size, 1.0)]) for size in range(40)]
        assert sum(model.runs) == 40
        assert max(model.runs) <= BATCH
        assert len(model.runs) <= 3

    beside(body)


def test_too_many_calls_are_refused_at_once() -> None:
    def body(model: Model) -> None:
        answers = search_at_once(["x"] * (MAX_WAITING_CALLS + 2 * BATCH))
        refused = answers.count(("error", "busy"))
        assert 0 < refused <= 2 * BATCH
        assert answers.count(("ok", [(1, 1.0)])) == len(answers) - refused

    beside(body)


def test_casts_of_others_do_no_harm() -> None:
    def body(model: Model) -> None:
        gen_server.cast("search", "answer")
        assert search("tea") == ("ok", [(3, 1.0)])
        assert (model.runs, model.loaded) == ([1], 1)

    beside(body)


def test_a_model_that_fails_is_loaded_again() -> None:
    def body(model: Model) -> None:
        with pytest.raises(CallExit) as error:
            search("bad")
        assert isinstance(error.value.reason, Crash)
        assert error.value.reason.message == "no such text"
        process.sleep(0.1)
        assert search("good") == ("ok", [(4, 1.0)])
        assert model.loaded == 2

    beside(body)
