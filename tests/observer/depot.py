"""What the nodes run on which an operator works in the browser."""

import threading
from datetime import timedelta

from tenacity import wait_fixed

from otpy import GenServer, Ok, Supervisor, gen_server, horde, process, supervisor
from otpy._runtime._current import current
from otpy.cron import Cron
from tests.observer.shop import Leader, idle
from tests.tools import mail_shop

IS_BUSY, MAY_RETURN = threading.Event(), threading.Event()


class Worker(GenServer):
    @classmethod
    def start_link(cls, name):
        return gen_server.start_link(cls, name, name=name)

    def init(self, name):
        return Ok(f"the state of {name}")

    def handle_cast(self, message, state):
        if message == "work":
            IS_BUSY.set()
            MAY_RETURN.wait()
            return
        try:
            {}["sku"]
        except KeyError as error:
            raise ValueError("no price") from error


class Line(Supervisor):
    @classmethod
    def start_link(cls, names):
        return supervisor.start_link(cls, names)

    def init(self, names):
        return supervisor.init(workers(*names), strategy="rest_for_one", max_restarts=100)


class Cart(GenServer, green=True):
    def init(self, key):
        return Ok(f"the cart of {key}")

    @gen_server.request
    def order(self, state, task):
        return horde.start_task(globals()[task])


@horde.task_options(wait=wait_fixed(9000))
def book_courier():
    raise ConnectionError("the courier is away")


charge = mail_shop.charge


def synchronize():
    raise ConnectionError("the supplier is away")


def workers(*names):
    return [supervisor.child_spec((Worker, name), id=name) for name in names]


def children(url):
    crontab = [(timedelta(seconds=1), synchronize, {"name": "prices"})]
    return [
        *workers("packer", "labeller", "weigher"),
        (Line, ("feeder", "sorter")),
        (Leader, "report"),
        horde.child_spec(name="users", store=url),
        (Cron, {"crontab": crontab, "ledger": url}),
    ]


def order(key, task):
    return horde.call("users", (Cart, key), Cart.order(task), 60)


def rest(key):
    horde.stop("users", (Cart, key))


def begin_work(name):
    gen_server.cast(name, "work")
    IS_BUSY.wait()


def end_work():
    MAY_RETURN.set()


def cause_events(count):
    for number in range(count):
        current().node.events.emit("depot.scanned", number=number)


def spawn_up_to(pid):
    """Spawn processes until one has the number of an old pid, and return them."""
    pids = [process.spawn(idle, green=True)]
    assert pids[0].number <= int(pid.rpartition(".")[2])
    while pids[-1].number < int(pid.rpartition(".")[2]):
        pids.append(process.spawn(idle, green=True))
    return pids


def are_alive(pids):
    return all(map(process.alive, pids))
