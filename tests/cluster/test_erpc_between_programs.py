"""``erpc`` between OS processes: what comes back, and what a killed one leaves."""
# ruff: noqa: F811 - fixtures

import os
import subprocess

import pytest

from otpy import Crash, Down, RemoteError, RemoteTimeout, erpc, process, rpc, self_pid, start_node
from otpy import node as nodes
from otpy.testing import Cluster
from tests.across.conformance.remote import add, fails, for_ever, until_told, where
from tests.cluster.far_node import (  # noqa: F401 - pytest finds them here
    FAR,
    HERE,
    far,
)
from tests.helpers import programs
from tests.helpers.programs import PYTHON


def test_values_and_exceptions_come_from_another_program(far: Cluster) -> None:
    assert erpc.call(FAR, add, 1, 2, timeout=5) == 3
    assert erpc.multicall([FAR, nodes.self_()], where, timeout=5) == [
        ("ok", FAR),
        ("ok", HERE),
    ]
    with pytest.raises(RemoteError) as failed:
        erpc.call(FAR, fails, "oops", timeout=5)
    assert failed.value.reason == Crash("ValueError", "oops")
    assert "raise ValueError(text)" in failed.value.reason.traceback_text


PROGRAM = """
import sys
from otpy import start_node
with start_node("plain@127.0.0.1", cookie=sys.argv[1], directory=sys.argv[2]):
    print("there", flush=True)
    sys.stdin.read()
"""


def test_a_program_that_only_starts_a_node_runs_what_others_ask_for(tmp_path):
    cookie = "cookie of the tests"
    command = [PYTHON, "-c", PROGRAM, cookie, str(tmp_path)]
    with (
        programs.running(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as program,
        start_node(HERE, cookie=cookie, directory=tmp_path) as node,
        node.attached(),
    ):
        assert program.stdout.readline() == "there\n"
        for call in (erpc.call, rpc.call, rpc.block_call):
            assert call("plain@127.0.0.1", os.getpid, timeout=60) == program.pid


def test_calls_keep_their_order_and_time_outs_leave_nothing(far: Cluster) -> None:
    reqids = erpc.reqids_new()
    for number in range(200):
        erpc.send_request(FAR, add, number, 0, label=number, reqids=reqids, green=True)
    got: dict[int, int] = {}
    while (answer := erpc.receive_response(reqids, 10)) != "no_request":
        got[answer[1]] = answer[0]
    assert got == {number: number for number in range(200)}
    for number in range(50):
        with pytest.raises(RemoteTimeout):
            erpc.call(FAR, until_told, self_pid(), timeout=0.0001 * number)
    for _ in range(50):
        _, pid = process.receive(tuple, timeout=5)
        fence = process.monitor(pid)
        process.send(pid, "told")
        assert process.receive(Down, timeout=5).ref == fence
    assert erpc.call(FAR, add, 1, 2, timeout=5) == 3


@pytest.mark.always
def test_a_program_that_is_killed_ends_every_call(far: Cluster) -> None:
    for _ in range(10):
        erpc.cast(FAR, for_ever, self_pid())
    requests = [erpc.send_request(FAR, for_ever, self_pid()) for _ in range(10)]
    for _ in range(20):
        assert process.receive(tuple, timeout=5)[0] == "runs"
    far.kill("a")
    for request in requests:
        with pytest.raises(RemoteError) as lost:
            erpc.receive_response(request, 10)
        assert lost.value.reason == ("erpc", "noconnection")
