"""Which jobs share the limit of a function."""

from functools import lru_cache, partial, wraps

import pytest

from otpy import GenServer, cron, gen_server
from otpy.cron._limits import function_of


def export(tenant=None, kind=None): ...


def clean(): ...


def wrapping(function):
    return wraps(function)(lambda: function())


def hiding(function):
    return lambda: function()


class Report:
    def run(self): ...

    def __call__(self): ...


class Invoice(Report):
    pass


class Tenant(GenServer):
    @gen_server.request
    def digest(self, state, day): ...

    @gen_server.request
    def bill(self, state): ...


def own_partial():
    made = partial(export, 1)
    made.note = "an attribute keeps Python from flattening a partial"
    return made


@pytest.mark.parametrize(
    "jobs",
    [
        [
            export,
            partial(export, 1),
            partial(own_partial(), 2),
            wrapping(export),
            lru_cache(export),
        ],
        [lambda n=n: export(n) for n in range(2)],
        [hiding(lambda n=n: n) for n in range(2)],
        [Report().run, partial(Report().run)],
        [Report(), Report()],
        [[].append, [].append],
        [cron.Call(f"tenant {n}", Tenant.digest(n)) for n in range(2)],
        [cron.Call("a", ("digest", 1)), cron.Call("b", "digest")],
    ],
)
def test_arguments_and_objects_make_no_difference(jobs):
    assert len({*map(function_of, jobs)}) == 1


def test_different_code_has_different_limits():
    jobs = [wrapping(export), wrapping(clean), hiding(export), hiding(clean), lambda: 1, lambda: 2]
    jobs += [Report().run, Invoice().run, Report(), Invoice(), Tenant, print, [].append]
    jobs += [cron.Call("a", request) for request in (Tenant.digest(1), Tenant.bill(), "count", 7)]
    assert len({*map(function_of, jobs)}) == len(jobs)
