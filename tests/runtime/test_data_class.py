"""The public data classes are Structs, and programs use them as the dataclasses that they were."""

import copy
import dataclasses
import pickle

import pytest

from otpy import BadArgument, ChildSpec, Crash, Global, NodeDown, NodeUp, phash2
from otpy._runtime.connections import SessionUp


def test_the_functions_of_dataclasses_take_them():
    spec = ChildSpec("a", (print, ()))
    other = dataclasses.replace(spec, restart="temporary")
    assert other == ChildSpec("a", (print, ()), restart="temporary")
    assert dataclasses.is_dataclass(ChildSpec)
    fields = {field.name: field.default for field in dataclasses.fields(ChildSpec)}
    assert list(fields) == [
        "id",
        "start",
        "restart",
        "shutdown",
        "type",
        "modules",
        "significant",
        "backoff",
    ]
    assert fields["start"] is dataclasses.MISSING
    assert fields["restart"] == "permanent"
    assert [field.name for field in dataclasses.fields(SessionUp)][-1] == "session"
    assert ChildSpec.__dataclass_fields__ is ChildSpec.__dataclass_fields__, "made only once"
    down = NodeDown("b@h", "bye")
    assert dataclasses.asdict(down) == {
        "node": "b@h",
        "reason": "bye",
        "node_type": "visible",
    }


def test_they_are_frozen_and_match_by_position():
    with pytest.raises(AttributeError):
        NodeUp("b@h").node = "c@h"
    match SessionUp("b@h", session=3):
        case NodeUp(node, "visible"):
            assert node == "b@h"


def test_a_global_name_is_the_same_with_and_without_its_quorum():
    name = Global("x", quorum=["b@h", "a@h"])
    assert name.quorum == ("a@h", "b@h")
    assert (name, hash(name)) == (Global("x"), hash(Global("x")))
    assert phash2(name) == phash2(Global("x"))
    assert dataclasses.replace(name, name="y") == Global("y") != name
    assert pickle.loads(pickle.dumps(name)).quorum == copy.copy(name).quorum == name.quorum
    with pytest.raises(BadArgument, match="quorum="):
        dataclasses.replace(name, quorum=0)


def test_a_crash_can_be_pickled_before_its_traceback_was_read():
    try:
        raise ValueError("no")
    except ValueError as error:
        crash = Crash.of(error)
    found = pickle.loads(pickle.dumps(crash))
    assert found == crash == Crash("ValueError", "no")
    assert found.traceback_text == crash.traceback_text != ""
    assert dataclasses.asdict(Crash.of(KeyError("k")))["traceback_text"] == "KeyError: 'k'\n"
