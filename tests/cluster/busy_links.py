"""What the nodes of ``test_busy_links.py`` do. As a program, it sends while Ctrl-C is pressed."""

import itertools
import os
import signal
import sys
import threading
import time
from contextlib import suppress
from pathlib import Path

from otpy import At, GenServer, Reply, gen_server, process, start_node
from otpy._runtime._current import current
from otpy.testing import eventually

PATIENCE = 60.0  # seconds
INTERRUPTS = 50


class Numbers(GenServer):
    """Keeps the numbers of the messages, and crashes on a damaged one."""

    def handle_cast(self, request, numbers):
        number, size, data = request
        assert data == message(number, size)[2]
        numbers.append(number)

    def handle_call(self, request, from_, numbers):
        if request == "numbers":
            return Reply([*numbers])
        if request != "ping":
            self.handle_cast(request, numbers)
        return Reply(None)


def message(number, size):
    return number, size, bytes([number % 256]) * size


def start():
    gen_server.start(Numbers, [], name="numbers")


def numbers(node):
    return gen_server.call(At("numbers", node), "numbers", PATIENCE)


def ping(node, times):
    for _ in range(times):
        gen_server.call(At("numbers", node), "ping", PATIENCE)


def link_to(node):
    return current().node.router.routing.up[node]


def directions(node):
    """Return whether the link to a node has switched, and whether the one from it has."""
    mesh = current().node.router
    return link_to(node).is_direct, mesh.connected[
        node
    ].in_id in mesh.wire.readers.switched.values()


def has_offered(node):
    return link_to(node).listener is not None


def make_busy(node):
    eventually(lambda: ping(node, 100) or all(directions(node)), PATIENCE)


def send_across_the_switch(node):
    """Send small and large messages until well after the switch; return how many."""
    counter = itertools.count()

    def burst():
        for size in (0, 10, 30_000, 0, 300_000) * 20:
            gen_server.cast(At("numbers", node), message(next(counter), size))

    while not all(directions(node)):
        burst()
    burst()
    ping(node, 1)
    return next(counter)


def call_until_it_fails(node):
    def body():
        for number in itertools.count():
            gen_server.call(At("numbers", node), message(number, 100_000 * (number % 2)), PATIENCE)

    return process.spawn(body)


def packet_sockets_of(pid):
    """Return how many Unix sockets for packets an OS process has open."""
    rows = [line.split() for line in Path("/proc/net/unix").read_bytes().splitlines()]
    known = {f"socket:[{row[6].decode()}]" for row in rows if row[4:5] == [b"0005"]}
    count = 0
    for descriptor in Path(f"/proc/{pid}/fd").iterdir():
        with suppress(FileNotFoundError):
            count += os.readlink(descriptor) in known
    return count


def use_up_descriptors():
    import resource  # Windows does not have it

    resource.setrlimit(resource.RLIMIT_NOFILE, (16, 16))
    with suppress(OSError):
        while True:
            os.open(os.devnull, os.O_RDONLY)


def fork():
    if (pid := os.fork()) == 0:
        threading.Event().wait(5 * PATIENCE)
        os._exit(0)
    return pid


def send_under_ctrl_c(node):
    """Interrupt calls at many points. Those that arrive must be whole, single and in order."""
    make_busy(node)
    link, counter, answered = link_to(node), itertools.count(), set()
    armed = threading.Lock()
    armed.acquire()

    def press():
        for turn in range(INTERRUPTS):
            armed.acquire()
            time.sleep(turn / 10_000)  # this only varies the point that the signal hits
            signal.pthread_kill(threading.main_thread().ident, signal.SIGINT)

    threading.Thread(target=press, daemon=True).start()
    for _ in range(INTERRUPTS):
        with suppress(KeyboardInterrupt):
            armed.release()
            for number in counter:
                request = message(number, 60_000 if number % 4 else 1_000_000)
                gen_server.call(At("numbers", node), request, PATIENCE)
                answered.add(number)
    arrived = numbers(node)
    assert arrived == sorted(answered.union(arrived))
    assert link_to(node) is link


if __name__ == "__main__":
    peer, cookie, directory = sys.argv[1:]
    with start_node("main@127.0.0.1", cookie=cookie, directory=directory) as here, here.attached():
        send_under_ctrl_c(peer)
