"""A key with saved tasks in the horde of ``mixed_keys``. otpy 0.4 can import this module."""

import threading

from mixed_keys import TIMEOUT

from otpy import GenServer, Ok, OtpyError, gen_server, horde, process, self_pid

PROVIDER_IS_UP = threading.Event()
HANDLED = threading.Event()
READ_ONLY = {"read_only": True} if hasattr(horde, "tell") else {}  # otpy 0.4 has neither


def charge():
    while not PROVIDER_IS_UP.is_set():
        process.sleep(0.01)
    return "paid"


class Order(GenServer, green=True):
    def init(self, key):
        return Ok([])

    @gen_server.request
    def place(self, log):
        log.append("placed")
        horde.start_task(charge, then=Order.note)
        HANDLED.set()

    @gen_server.request
    def tell(self, log, key):
        horde.tell("lists", (Order, key), Order.note("told"))

    @gen_server.request
    def note(self, log, word):
        log.append(word)

    @gen_server.request(**READ_ONLY)
    def log(self, log):
        return log

    @gen_server.request
    def node(self, log):
        return self_pid().node


def ask(key, method, args=(), options=None):
    """Return the reply, or the error as text."""
    request = getattr(Order, method)(*args)
    try:
        return horde.call("lists", (Order, key), request, **{"timeout": TIMEOUT, **(options or {})})
    except OtpyError as error:
        return f"{type(error).__name__}: {error}"


def place_without_waiting(key):
    horde.cast("lists", (Order, key), Order.place())
    assert HANDLED.wait(TIMEOUT)


def let_charges_pass():
    PROVIDER_IS_UP.set()
