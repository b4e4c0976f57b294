"""A process that is killed while it packs a large message holds up nobody but itself."""

import threading

import pytest

from otpy import At, Down, gen_server, process, self_pid, start_node
from otpy.testing import eventually

pytestmark = pytest.mark.usefixtures("both_ways")

A, B = "a@127.0.0.1", "b@127.0.0.1"


def test_green_processes_go_on_while_a_killed_sender_packs(tmp_path, monkeypatch):
    options = {"cookie": "c" * 32, "directory": tmp_path}
    with start_node(A, **options) as a, start_node(B, **options):
        eventually(lambda: B in a.peers)
        packing, go_on = threading.Event(), threading.Event()
        stream = a.router.stream_from_thread

        def slow(*args):  # as for a list of some million rows
            packing.set()
            assert go_on.wait(20)
            stream(*args)

        with a.attached():
            monkeypatch.setattr(a.router, "stream_from_thread", slow)
            sender, ref = process.spawn_monitor(gen_server.cast, At("nobody", B), "rows")
            assert packing.wait(10)
            main = self_pid()

            def kills():
                process.exit(sender, "kill")
                process.send(main, "killed")

            process.spawn(kills, green=True)
            assert process.receive(str, timeout=10) == "killed"
            process.spawn(process.send, main, "another", green=True)
            assert process.receive(str, timeout=10) == "another"
            go_on.set()
            assert process.receive(Down, timeout=10).ref == ref
