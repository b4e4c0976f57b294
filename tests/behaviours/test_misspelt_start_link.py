"""A class whose ``start_link`` is misspelt would start without its name, so otpy warns."""

import pytest

from otpy import GenServer


def define(*names, base=GenServer):
    return type("Job", (base,), {name: classmethod(lambda cls, arg: None) for name in names})


@pytest.mark.parametrize("name", ["startlink", "startLink", "start_lnk", "strat_link"])
def test_a_misspelt_start_link_is_logged(name, caplog):
    define(name)
    assert caplog.messages == [
        f"class Job has {name}, but a supervisor calls start_link; is the name misspelt?"
    ]


def test_other_methods_are_not(caplog):
    define("start", "start_child", "start_sink", "start_line", "start_linked", "start_link_for")
    assert caplog.messages == []


def test_a_class_with_a_start_link_of_the_user_is_not(caplog):
    define("startlink", base=define("start_link", "startlink"))
    assert caplog.messages == []
