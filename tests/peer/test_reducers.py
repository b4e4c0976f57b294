"""Isolated code works whichever reducers the program's libraries register with ``copyreg``."""

import copyreg
import types

import pytest

from otpy import gen_server
from tests.peer import reduced
from tests.peer.reduced import Account
from tests.peer.servers import Server


@pytest.fixture
def server(start_supervised):
    return start_supervised((Server, None))


@pytest.mark.parametrize("sides", ["parent", "child", "parent and child"])
def test_methods_travel_although_a_library_has_a_faulty_reducer(server, monkeypatch, sides):
    if "parent" in sides:
        for kind in reduced.KINDS:
            monkeypatch.setitem(copyreg.dispatch_table, kind, reduced.faulty)
    if "child" in sides:
        gen_server.call(server, (reduced.register_faulty,))
    methods = [Account().bound, Account.of_class, Account.static, "a".upper, "b".__str__]
    results = [method() for method in gen_server.call(server, methods)]
    assert results == ["bound", "class", "static", "A", "b"]
    unbound = [str.upper, int.__add__, Account.bound]
    assert gen_server.call(server, unbound) == unbound


def test_a_reducer_still_gets_the_methods_that_pickle_cannot_send(server, monkeypatch):
    monkeypatch.setitem(copyreg.dispatch_table, types.MethodType, reduced.by_mangled_name)
    assert gen_server.call(server, (Account()._Account__private,)) == "private"


def test_the_reducer_of_a_class_applies_to_the_object_of_a_method(server, monkeypatch):
    monkeypatch.setitem(copyreg.dispatch_table, Account, lambda _: (Account, ("reduced",)))
    assert gen_server.call(server, (Account().bound,)) == "reduced"
