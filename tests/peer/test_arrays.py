"""Large arrays travel in shared memory, which has no name and so cannot be left behind."""

import gc
import os
import resource
import socket
import threading
from pathlib import Path

import numpy
import pytest

from otpy import CallExit, gen_server, sys
from otpy.peer._wire import MAX_SHARED, MIN_SHARED_BYTES, Shared, Wire, pack
from otpy.testing import eventually
from tests.peer.servers import Server, segfault

LARGE = MIN_SHARED_BYTES // 8


def shared_descriptors():
    return sum("memfd:otpy" in os.path.realpath(fd) for fd in Path("/proc/self/fd").iterdir())


def shared_memory():
    """How many descriptors and mappings of shared memory this process has."""
    return shared_descriptors() + Path("/proc/self/maps").read_text().count("memfd:otpy")


def test_an_array_is_a_copy_on_both_sides(forks):
    server = gen_server.start_link(Server, None)
    sent = numpy.arange(LARGE, dtype="f8")
    sys.suspend(server)
    gen_server.cast(server, sent)
    sent[0] = 7
    sys.resume(server)
    first = sys.get_state(server)
    first[1] = 7
    assert (sys.get_state(server) == numpy.arange(LARGE)).all()


@pytest.mark.linux
def test_no_shared_memory_is_left_after_a_crash_in_the_middle(forks):
    gc.collect()  # the arrays of earlier tests
    before = shared_memory()
    server = gen_server.start(Server, None)
    answer = gen_server.call(server, numpy.ones(LARGE), 60)
    assert shared_memory() > before + 1
    with pytest.raises(CallExit):
        gen_server.call(server, (segfault, answer), 60)
    del answer
    eventually(lambda: (gc.collect(), shared_memory())[1] == before)


@pytest.mark.linux
def test_arrays_that_wait_or_are_kept_leave_descriptors_for_other_uses():
    gc.collect()  # the arrays of earlier tests
    before = shared_descriptors()
    large, limits = numpy.ones(LARGE), resource.getrlimit(resource.RLIMIT_NOFILE)
    with socket.socket() as lowest:
        half = lowest.fileno() + 4
    resource.setrlimit(resource.RLIMIT_NOFILE, (2 * half, limits[1]))
    try:
        kept = [pack(large).open() for _ in range(8)]
        waiting = [pack(large) for _ in range(8)]
        assert 0 < shared_descriptors() - before < 8
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, limits)
    assert all(numpy.array_equal(one, large) for one in [*kept, *(one.open() for one in waiting)])


def test_a_frame_carries_buffers_of_every_kind_and_more_arrays_than_descriptors():
    large = numpy.ones(LARGE)
    value = [b"x" * 100_000, numpy.arange(20_000), "y" * 100_000, *[large] * MAX_SHARED]
    packed = pack(tuple(value))
    assert 0 < sum(isinstance(part, Shared) for part in packed.parts) < MAX_SHARED
    ours, theirs = map(Wire, socket.socketpair())
    sender = threading.Thread(target=lambda: [ours.send((n,), packed) for n in range(2)])
    sender.start()
    for number in range(2):
        frame = theirs.receive()
        got = frame.value.open()
        assert frame.head == [number]
        assert all(numpy.array_equal(one, other) for one, other in zip(got, value, strict=True))
        assert all(one.flags.writeable for one in got if isinstance(one, numpy.ndarray))
    sender.join()
