"""A Pykka actor that has an attribute of every kind, and knows nothing of otpy."""

import asyncio
import threading

import pykka

WAIT = 10.0  # seconds


class Overdue(Exception):
    pass


@pykka.traversable
class Row:
    def __init__(self):
        self.width = 80

    def first(self):
        return "Emma"


@pykka.traversable
class Shelf:
    """Some of its methods have the names of a future's methods."""

    def __init__(self):
        self.label = "novels"
        self.row = Row()

    def titles(self):
        return ["Emma", "Ulysses"]

    def get(self, number):
        return self.titles()[number]

    def filter(self, letter):
        return [title for title in self.titles() if title.startswith(letter)]


class Cellar:
    pykka_traversable = True

    def thread(self):
        return threading.current_thread()


class Library(pykka.ThreadingActor):
    """It runs each function that it is sent, and notes every other message."""

    shelf = None  # ``__init__`` replaces it with a traversable object
    town = "Bath"

    def __init__(self, before=None):
        super().__init__()
        self.heard = []
        self.actor_ref.tell("opened")
        if before is not None:
            before()
        self.books = 3
        self.shelf = Shelf()
        self.cellar = Cellar()
        self.stamp = lambda title: f"{title}, stamped"
        self._key = "private"

    @property
    def is_empty(self):
        return self.books == 0

    def add(self, number=1, *, times=1):
        self.books += number * times
        return self.books

    def lend(self, title):
        raise Overdue(title)

    def hold(self, released):
        assert released.wait(WAIT)
        return [1, 2, 3]

    def on_receive(self, message):
        if callable(message):
            return message(self)
        self.heard.append(message)
        return list(self.heard)


def crash(_actor):
    raise RuntimeError("a crash")


def awaited(make_future, released):
    """Await a future that is set only if the event loop goes on, and return its value."""

    async def main():
        future = make_future()
        loop = asyncio.get_running_loop()
        # The second turn comes after the one ``yield`` of Pykka's own ``__await__``.
        loop.call_soon(loop.call_soon, loop.call_soon, released.set)
        return await future

    return asyncio.run(main())
