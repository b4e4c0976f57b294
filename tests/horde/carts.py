"""Classes for the tests of keys, and a store in memory that all simulated nodes share."""

import asyncio
import threading
from typing import ClassVar

from otpy import IGNORE, GenServer, NoReply, Ok, Reply, Stop, horde, process, self_pid, supervisor


class Cart(GenServer[list], green=True):
    """A list of items. A str is a command, and any other request is an item."""

    def init(self, key):
        if key == "broken":
            raise RuntimeError("broken")
        return IGNORE if key == "ignored" else Ok([])

    def handle_call(self, request, from_, items):
        match request:
            case "items":
                return Reply(list(items))
            case "pid":
                return Reply(self_pid())
            case "crash":
                raise RuntimeError("crash")
            case "later":
                return NoReply()
            case "itself":
                return Reply(horde.call("carts", (type(self), "ann"), "items"))
            case ("last", item):
                return Stop("normal", [*items, item], reply="bye")
        self.handle_cast(request, items)
        return Reply(list(items))

    def handle_cast(self, request, items):
        match request:
            case "crash":
                raise RuntimeError("crash")
            case ("slow", seconds, item):
                process.sleep(seconds)
                items.append(item)
            case _:
                items.append(request)


class ThreadCart(Cart, green=False):
    pass


class AsyncCart(Cart):
    async def handle_call(self, request, from_, items):
        await asyncio.sleep(0)
        return super().handle_call(request, from_, items)


class Store:
    """The rows, each ``(items, version)``. It can be away, or lose its answer to a save."""

    rows: ClassVar[dict] = {}
    is_away = False
    lost_answers = 0

    @classmethod
    def reset(cls):
        cls.rows, cls.is_away, cls.lost_answers = {}, False, 0

    def load_state(self, key):
        if Store.is_away:
            raise ConnectionError("the store is away")
        row = Store.rows.get(key)
        return row and (list(row[0]), row[1])

    def save_state(self, key, items, version):
        if Store.is_away:
            raise ConnectionError("the store is away")
        if Store.rows.get(key, ([], 0))[1] != version - 1:
            return False
        Store.rows[key] = (list(items), version)
        if Store.lost_answers:
            Store.lost_answers -= 1
            raise ConnectionError("the answer is lost")
        return True


class SavedCart(Store, Cart):
    pass


class SavedThreadCart(Store, ThreadCart):
    pass


class SavedAsyncCart(Store, AsyncCart):
    pass


class AwaitingCart(SavedCart):
    async def load_state(self, key):
        return super().load_state(key)

    async def save_state(self, key, items, version):
        return super().save_state(key, items, version)


class Locked(Cart):
    """A cart whose state cannot be sent."""

    def init(self, key):
        return Ok((threading.Lock(), horde.handed_over([])))

    def handle_call(self, request, from_, state):
        return super().handle_call(request, from_, state[1])


class Unlocked(Locked):
    def hand_off(self, state):
        return state[1]


def horde_spec(name, store=None, **options):
    """Return the specification of a horde, which has no database if ``store`` is None."""
    return horde.child_spec(name=name, **({} if store is None else {"store": store}), **options)


def start(hosts=None, **options):
    """Start the horde, on all nodes or on those whose names begin with one of these letters."""
    if hosts is None or self_pid().node[0] in hosts:
        child = horde_spec("carts", **options)
        process.unlink(supervisor.start_link([child], strategy="one_for_one"))


def processes(sim):
    """Return the key and the node of each cart that runs."""
    return [
        (proc.server.child[1], node.name)
        for node in sim.nodes.values()
        for proc in list(node.procs.values())
        if isinstance(getattr(proc.server, "module", None), Cart)
    ]
