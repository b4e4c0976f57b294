"""A class whose ``start_link`` is misspelt would start without its name, so otpy warns."""

import pytest

from otpy import GenServer


def define(*names):
    type("Job", (GenServer,), {name: classmethod(lambda cls, arg: None) for name in names})


@pytest.mark.parametrize("name", ["startlink", "startLink", "start_lnk", "strat_link"])
def test_a_misspelt_start_link_is_logged(name, caplog):
    define(name)
    assert caplog.messages == [
        f"class Job has {name}, but a supervisor calls start_link; is the name misspelt?"
    ]


@pytest.mark.parametrize(
    "names",
    [("start",), ("start_child",), ("start_monitor",), ("stop",), ("start_link", "start_linked")],
)
def test_other_methods_are_not(names, caplog):
    define(*names)
    assert caplog.messages == []
