"""Lets lambdas and local classes travel to isolated servers, for the conformance tests only.

These tests tell a server what to do by sending it functions. otpy refuses those that have no name,
so here they are pickled. The fork server of these tests imports this module, too.
"""

import types

import cloudpickle

from otpy import erpc, node
from otpy._distribution.codec import format as tags
from otpy._distribution.codec import packing
from otpy._distribution.codec.naming import names_of
from otpy._distribution.codec.text_values import FROM_TEXT

FROM_TEXT["closure"] = cloudpickle.loads


def _put(out, value, depth):
    try:
        names_of(value)
    except tags.Unfit:
        out.open(tags.TEXT, 2)
        out.items += ("closure", cloudpickle.dumps(value))
    else:
        packing._put_other(out, value, depth)


GATES = {}


def _ask_gate(number):
    return GATES[number]()


def put_gate(out, gate, depth):
    """Send a function that asks the test's own gate, which the test opens and shuts."""
    number = id(gate)
    GATES[number] = gate
    _put(out, lambda: erpc.call(node.self_(), _ask_gate, number), depth)


PACKERS = {types.FunctionType: _put, type: _put}
