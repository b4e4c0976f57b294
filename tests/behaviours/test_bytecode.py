"""``Flow`` agrees with the compiler on the code of the standard library."""

import argparse
import asyncio.base_events
import contextlib
import dataclasses
import inspect
import sys
from pathlib import Path

import pytest

from otpy._behaviours._bytecode import IS_KNOWN_PYTHON, Flow, codes_in


def test_this_python_is_known():
    assert IS_KNOWN_PYTHON, f"run this file and test_rebinding.py, and then admit {sys.version}"


@pytest.mark.parametrize(
    "module", [argparse, asyncio.base_events, contextlib, dataclasses, inspect]
)
def test_the_stack_has_the_depth_that_the_compiler_expects(module):
    for code in codes_in(compile(Path(module.__file__).read_bytes(), "module", "exec")):
        flow = Flow(code, code.co_varnames)
        assert max(map(len, flow.stacks.values())) <= code.co_stacksize, code
        for offset in flow.returns():
            assert len(flow.stacks[offset]) == (flow.instructions[offset].opname == "RETURN_VALUE")
