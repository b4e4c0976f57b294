"""The sends and receives that keep the interpreter's lock, and the mesh without them."""

import sys
import threading

import pytest
import zmq

from otpy import erpc, node, start_node
from otpy._distribution import libzmq, zeromq

needs_library = pytest.mark.skipif(not sys._is_gil_enabled(), reason="the interpreter has no lock")


@pytest.fixture
def pair():
    """A function that sends and one that receives, on connected sockets."""
    with zmq.Context() as context, context.socket(zmq.PAIR) as a, context.socket(zmq.PAIR) as b:
        a.bind("inproc://pair")
        b.connect("inproc://pair")
        receiver = libzmq.Receiver(zeromq._libzmq(), b, zeromq._error)
        yield zeromq._sender(a), receiver.receive
        receiver.close()


@needs_library
def test_frames_arrive_whole_and_an_empty_socket_says_so(pair):
    send, receive = pair
    for frame in (b"", b"\0a\0", bytes(range(256)) * 4096):
        send(frame)
        assert receive() == frame
    with pytest.raises(zmq.Again):
        receive()


@needs_library
def test_no_other_thread_runs_during_a_send_or_a_receive(pair):
    send, receive = pair
    may_run, ran = threading.Lock(), []
    may_run.acquire()
    other = threading.Thread(target=lambda: (may_run.acquire(), ran.append(True)))
    other.start()
    before = sys.getswitchinterval()
    sys.setswitchinterval(100.0)
    try:
        threading.Event().wait(0.05)  # threads that wait for the lock adopt the new interval
        may_run.release()
        for _ in range(20_000):
            send(b"frame")
            receive()
        assert not ran
    finally:
        sys.setswitchinterval(before)
        other.join()


def test_nodes_connect_where_libzmq_is_hidden(monkeypatch, tmp_path):
    assert libzmq.library(__file__) is None
    monkeypatch.setattr(zeromq, "_libzmq", lambda: None)
    options = {"cookie": "x" * 40, "directory": tmp_path, "sync_nodes_timeout": 30}
    with start_node("a@127.0.0.1", **options) as a, start_node("b@127.0.0.1", **options) as b:
        assert a.run(erpc.call, b.name, node.self_) == b.name
