"""A class whose ``start_link`` is misspelt would start without its name, so it is refused."""

import pytest

from otpy import Agent, GenServer, GenStatem, StartError, Supervisor, Task, gen_server


def define(*names, base=GenServer):
    start = classmethod(lambda cls, arg: gen_server.start_link(cls, arg))
    return type("Job", (base,), dict.fromkeys(names, start))


@pytest.mark.parametrize("name", ["startlink", "startLink", "start_lnk", "strat_link"])
def test_a_misspelt_start_link_fails_the_start(start_supervised, name):
    with pytest.raises(
        StartError, match=f"class Job has {name}, but a supervisor calls start_link"
    ):
        start_supervised(define(name))


@pytest.mark.parametrize("base", [GenServer, GenStatem, Supervisor, Task, Agent])
def test_that_goes_for_every_kind_of_child_and_its_subclasses(start_supervised, base):
    with pytest.raises(StartError, match="has startlink"):
        start_supervised((define(base=define("startlink", base=base)), int))


def test_other_methods_are_accepted(start_supervised):
    start_supervised(define("start", "start_sink", "start_line", "start_linked", "_start_link"))


def test_so_is_a_subclass_with_a_start_link_of_the_user(start_supervised):
    start_supervised(define("start_link", base=define("startlink")))
