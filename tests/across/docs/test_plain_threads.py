"""A thread that a library starts is on the node of its program."""

import signal
from concurrent.futures import ThreadPoolExecutor

from otpy import self_pid
from tests.across.docs.terminal import OtpyRun

PROGRAM = """
import threading

from otpy import GenServer, Ok, gen_server


def listen():
    print(gen_server.call("meter", Meter.read(), 60), flush=True)
    threading.Event().wait()


class Meter(GenServer, name="meter"):
    def init(self, arg):
        threading.Thread(target=listen, daemon=True).start()
        return Ok("42 kWh")

    @gen_server.request
    def read(self, reading):
        return reading


children = [Meter]
"""


def test_under_otpy_run_it_reaches_the_tree_and_does_not_delay_the_stop(tmp_path, own_cluster):
    (tmp_path / "meter.py").write_text(PROGRAM)
    with OtpyRun(tmp_path, "meter:children", "a", own_cluster) as terminal:
        terminal.prints("42 kWh")
        terminal.prints("runs meter:children")
        terminal.process.send_signal(signal.SIGTERM)
        assert terminal.process.wait(60) == 0


def node_of_a_thread():
    with ThreadPoolExecutor() as threads:
        return threads.submit(self_pid).result().node


def test_in_a_test_cluster_it_is_on_that_node(cluster):
    assert cluster(1).call("a", node_of_a_thread) == "a@127.0.0.1"
